/** Runs tasks one at a time, in order, and limits their number. */
import { TidemarkError } from '../../protocol/errors.ts'
import { Semaphore } from '../../runtime/semaphore.ts'

export class SerialTasks {
  readonly #turn = new Semaphore(1)
  readonly #countMax: number
  readonly #plural: string
  #count = 0

  /** `plural` names the tasks in the error. */
  constructor(countMax: number, plural: string) {
    this.#countMax = countMax
    this.#plural = plural
  }

  /** Rejects with `BUSY` if `countMax` tasks are unfinished. */
  async run<Result>(task: () => Promise<Result>): Promise<Result> {
    if (this.#count >= this.#countMax)
      throw new TidemarkError('BUSY', `${this.#count} ${this.#plural} are waiting`, { retryAfterMs: 200, outcome: 'failed' })
    this.#count++
    await this.#turn.acquire()
    try {
      return await task()
    } finally {
      this.#count--
      this.#turn.release()
    }
  }
}
