/** Runs one request at a time: soon after something is wanted, and again as long as anything is left. */
import type { Timer, Timers } from '../../../runtime/runtime.ts'

export class OneAtATime {
  readonly #timers: Pick<Timers, 'after'>
  readonly #ask: () => Promise<number | undefined>
  #isAsking = false
  #later: Timer | undefined
  #isClosed = false

  /** `ask` resolves with the milliseconds after which it is to be called again; undefined: nothing is left. It must not reject. */
  constructor(timers: Pick<Timers, 'after'>, ask: () => Promise<number | undefined>) {
    this.#timers = timers
    this.#ask = ask
  }

  get isClosed(): boolean {
    return this.#isClosed
  }

  /** Something is wanted. If `ask` is under way, it is called again afterwards. */
  soon(delayMs = 0): void {
    if (this.#isClosed || this.#isAsking || this.#later !== undefined) return
    this.#later = this.#timers.after(delayMs, () => {
      this.#later = undefined
      void this.#run()
    })
  }

  close(): void {
    this.#isClosed = true
    this.#later?.cancel()
  }

  async #run(): Promise<void> {
    if (this.#isClosed) return
    this.#isAsking = true
    const againMs = await this.#ask()
    this.#isAsking = false
    if (againMs !== undefined) this.soon(againMs)
  }
}
