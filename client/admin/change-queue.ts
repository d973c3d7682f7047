/** Admission control for the admin changes of one client. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/runtime.ts'
import { Semaphore } from '../../runtime/semaphore.ts'
import { cancelled, untilAborted } from '../../protocol/retry.ts'

/**
 * The maximum number of concurrent changes per client. This is enough for the controller to batch its commits. More would not increase
 * throughput, because nodes must open each created partition, and would cause timeouts on slow disks.
 */
export const CONCURRENT_CHANGES_MAX = 16

/** Limits the concurrency of a client's changes. Queued changes have not been sent, so their failure is never indeterminate. */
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

  /** Runs `work` when a slot is free. If it is cancelled or times out while queued, the outcome is `failed`. */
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
