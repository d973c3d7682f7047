/** Limits how many admin changes, such as topic creations, one client sends concurrently. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/runtime.ts'
import { Semaphore } from '../../runtime/semaphore.ts'
import { cancelled, untilAborted } from '../../protocol/retry.ts'

/**
 * The maximum number of concurrent admin changes per client. This is enough for the controller to batch its commits. A higher limit would
 * not increase throughput, because nodes must open each created partition. It would also cause timeouts on slow disks.
 */
export const CONCURRENT_CHANGES_MAX = 16

/**
 * Limits the concurrency of a client's admin changes. A change that fails while queued was never sent, so it is certain that it was not
 * applied.
 */
export class ChangeQueue {
  readonly #clock: Clock
  readonly #timeoutMs: number
  readonly #slots = new Semaphore(CONCURRENT_CHANGES_MAX)
  /** Monotonic time at which a change last completed. */
  #lastCompletedMs = Number.NEGATIVE_INFINITY

  /** Queued changes fail if no change completes for `timeoutMs`. */
  constructor(clock: Clock, timeoutMs: number) {
    this.#clock = clock
    this.#timeoutMs = timeoutMs
  }

  /**
   * Runs `work` when a concurrency slot is free. If the call is cancelled or times out while queued, rejects with an error whose `outcome`
   * is `failed`.
   */
  async run<Result>(work: () => Promise<Result>, signal: AbortSignal | undefined): Promise<Result> {
    const calledMs = this.#clock.monotonic()
    const acquired = this.#slots.acquire()
    try {
      await untilAborted(acquired, signal)
    } catch {
      void acquired.then(() => this.#slots.release())
      throw cancelled(signal, 'failed')
    }
    try {
      const stalledMs = this.#clock.monotonic() - Math.max(calledMs, this.#lastCompletedMs)
      if (stalledMs >= this.#timeoutMs)
        throw new TidemarkError(
          'REQUEST_TIMED_OUT',
          `the change was not sent, because no earlier change completed for ${Math.round(stalledMs)} ms`,
          {
            outcome: 'failed',
          },
        )
      const result = await work()
      this.#lastCompletedMs = this.#clock.monotonic()
      return result
    } finally {
      this.#slots.release()
    }
  }
}
