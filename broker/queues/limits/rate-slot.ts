/**
 * A partition leader's share of the rate limit of a queue: the time slot that it has reserved. Jobs are leased only within the slot. A slot
 * that passes unused is lost, so an idle period or a failover never builds up a burst.
 */
import type { JobStarts } from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type { Clock } from '../../../runtime/runtime.ts'

/** At high rates, one slot covers the starts of this much time. No slot is shorter, so that a round fits into it. */
const SLOT_MS = 100

/** Jobs whose leases are confirmed this long after the end of their slot, as in a coordinator failover, are released. */
const LATE_MS = 1000

export function startsPerSlot(intervalMs: number): number {
  return Math.max(1, Math.floor(SLOT_MS / intervalMs))
}

export class RateSlot {
  readonly #clock: Clock
  #intervalMs = 0
  #fromMs = 0
  #untilMs = 0
  #count = 0
  #usedCount = 0
  /** Until this time, the partition waits for its turn to reserve a slot (see `rate-turns.ts`). */
  #turnAtMs = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** When the reserved slot begins, or else when a slot may be requested again (monotonic). Undefined unless that is in the future. */
  get beginsAtMs(): number | undefined {
    const atMs = this.#count > 0 ? this.#fromMs : this.#turnAtMs
    return this.#clock.monotonic() < atMs ? atMs : undefined
  }

  /** Whether a slot with unused starts has begun or will begin. */
  get isReserved(): boolean {
    return this.#count > 0 && this.#clock.monotonic() < this.#untilMs
  }

  /** The number of jobs that may be leased now. */
  get allowedCount(): number {
    return this.isReserved && this.beginsAtMs === undefined ? this.#count : 0
  }

  /** Sets the rate. A slot that was reserved at another rate is dropped. */
  setInterval(intervalMs: number): void {
    if (intervalMs === this.#intervalMs) return
    this.#count = 0
    this.#turnAtMs = 0
    this.#intervalMs = intervalMs
  }

  /** Reserves a slot for at most `wantedCount` starts. `call` resolves with `SharedResponse.waitMs`. */
  async reserve(wantedCount: number, call: (starts: JobStarts) => Promise<number>): Promise<void> {
    const intervalMs = this.#intervalMs
    const count = Math.max(1, Math.min(wantedCount, startsPerSlot(intervalMs)))
    const waitMs = await call({ count, intervalMs, usedCount: this.#usedCount })
    this.#usedCount = 0
    if (intervalMs !== this.#intervalMs) return
    if (waitMs < 0) {
      this.#count = 0
      this.#turnAtMs = this.#clock.monotonic() - waitMs
      return
    }
    this.#fromMs = this.#clock.monotonic() + waitMs
    this.#untilMs = this.#fromMs + Math.max(SLOT_MS, count * intervalMs)
    this.#count = count
  }

  /** Makes the slot begin and end `ms` earlier, for the test clock. */
  skip(ms: number): void {
    this.#fromMs -= ms
    this.#untilMs -= ms
    this.#turnAtMs -= ms
  }

  /** Counts leased jobs. Returns false if it is too late to deliver them. */
  use(count: number): boolean {
    this.#count -= count
    this.#usedCount += count
    return count === 0 || this.#clock.monotonic() < this.#untilMs + LATE_MS
  }
}
