/** Detects that the workers of a queue disagree on the ordering of jobs. */
import type { Ordering } from '../../../protocol/jobs/queue-policy.ts'
import type { Clock } from '../../../runtime/runtime.ts'
import { MIXED_ORDERING_WINDOW_MS } from '../warnings.ts'

export class OrderingMonitor {
  readonly #clock: Clock
  readonly #lastRequestMs = { none: Number.NEGATIVE_INFINITY, key: Number.NEGATIVE_INFINITY, latest: Number.NEGATIVE_INFINITY }

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get isMixed(): boolean {
    const { none, key, latest } = this.#lastRequestMs
    const sinceMs = this.#clock.monotonic() - MIXED_ORDERING_WINDOW_MS
    return Number(none > sinceMs) + Number(key > sinceMs) + Number(latest > sinceMs) > 1
  }

  /**
   * Records the ordering of a request that was received at `nowMs` (monotonic). Returns true if the workers disagree on ordering
   * now, but did not before this request.
   */
  record(ordering: Ordering, nowMs: number): boolean {
    const wasMixed = this.isMixed
    this.#lastRequestMs[ordering] = nowMs
    return !wasMixed && this.isMixed
  }
}
