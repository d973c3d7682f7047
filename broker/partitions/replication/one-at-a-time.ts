/** Runs an asynchronous task with at most one run in flight, and repeats it while work remains. */
import type { Timer, Timers } from '../../../runtime/runtime.ts'

export class OneAtATime {
  readonly #timers: Pick<Timers, 'after'>
  readonly #task: () => Promise<number | undefined>
  #isRunning = false
  #timer: Timer | undefined
  #isClosed = false

  /** `task` resolves with the delay in milliseconds until its next run, or undefined if no work remains. It must not reject. */
  constructor(timers: Pick<Timers, 'after'>, task: () => Promise<number | undefined>) {
    this.#timers = timers
    this.#task = task
  }

  get isClosed(): boolean {
    return this.#isClosed
  }

  /**
   * Schedules a run of the task, unless one is already scheduled or in flight. If new work arrives during a run, the task must therefore
   * request another run through its return value.
   */
  schedule(delayMs = 0): void {
    if (this.#isClosed || this.#isRunning || this.#timer !== undefined) return
    this.#timer = this.#timers.after(delayMs, () => {
      this.#timer = undefined
      void this.#run()
    })
  }

  close(): void {
    this.#isClosed = true
    this.#timer?.cancel()
  }

  async #run(): Promise<void> {
    if (this.#isClosed) return
    this.#isRunning = true
    const delayMs = await this.#task()
    this.#isRunning = false
    if (delayMs !== undefined) this.schedule(delayMs)
  }
}
