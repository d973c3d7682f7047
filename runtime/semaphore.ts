/** Limits the number of concurrent callers. The others wait in FIFO order. */
export class Semaphore {
  #free: number
  readonly #waiting: (() => void)[] = []

  constructor(count: number) {
    this.#free = count
  }

  get hasWaiters(): boolean {
    return this.#waiting.length > 0
  }

  /** Resolves when the caller holds a permit. The caller must call `release` exactly once, even if its work fails. */
  async acquire(): Promise<void> {
    if (this.#free > 0) this.#free--
    else await new Promise<void>((resolve) => this.#waiting.push(resolve))
  }

  release(): void {
    // The permit passes directly to the first waiter, so a concurrent `acquire` cannot also take it.
    const next = this.#waiting.shift()
    if (next === undefined) this.#free++
    else next()
  }
}
