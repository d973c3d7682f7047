/** Detects that the workers of a queue disagree on whether jobs are ordered by key. */
import type { Clock } from '../../runtime/runtime.ts'
import { MIXED_ORDERING_WINDOW_MS } from './warnings.ts'

export class OrderingMonitor {
  readonly #clock: Clock
  readonly #lastRequestMs = { ordered: Number.NEGATIVE_INFINITY, unordered: Number.NEGATIVE_INFINITY }

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get isMixed(): boolean {
    const { ordered, unordered } = this.#lastRequestMs
    return this.#clock.monotonic() - Math.min(ordered, unordered) < MIXED_ORDERING_WINDOW_MS
  }

  /**
   * Records whether a request for jobs, received at `nowMs` (monotonic), asked for ordering by key. Returns true if the workers disagree on
   * ordering now, but did not before this request.
   */
  record(isOrdered: boolean, nowMs: number): boolean {
    const wasMixed = this.isMixed
    this.#lastRequestMs[isOrdered ? 'ordered' : 'unordered'] = nowMs
    return !wasMixed && this.isMixed
  }
}
