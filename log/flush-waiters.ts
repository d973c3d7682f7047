/** Promises that resolve when a log's data is durable up to their offsets. */

interface Waiter extends PromiseWithResolvers<void> {
  readonly offset: number
}

export class FlushWaiters {
  #waiters: Waiter[] = []

  get isEmpty(): boolean {
    return this.#waiters.length === 0
  }

  add(offset: number): Promise<void> {
    const waiter = { ...Promise.withResolvers<void>(), offset }
    this.#waiters.push(waiter)
    return waiter.promise
  }

  /** Resolves the promises that wait for `offset` or less. */
  reached(offset: number): void {
    if (this.isEmpty) return
    for (const waiter of this.#take((one) => one.offset <= offset)) waiter.resolve()
  }

  /** Rejects the promises that wait for more than `offset`. */
  rejectAbove(offset: number, error: Error): void {
    for (const waiter of this.#take((one) => one.offset > offset)) waiter.reject(error)
  }

  #take(matches: (waiter: Waiter) => boolean): Waiter[] {
    const taken = this.#waiters.filter(matches)
    this.#waiters = this.#waiters.filter((waiter) => !matches(waiter))
    return taken
  }
}
