/**
 * The order in which the partitions of a queue get the time slots of its rate limit. Only slots that begin soon are reserved, because a
 * reserved slot is wasted if its leader fails. The other partitions wait here in order of arrival, and request a slot again when told to.
 *
 * The order is in the coordinator's memory. Losing it affects only fairness. Pure.
 */

/** A slot is reserved at most this long before it begins. */
const HORIZON_MS = 500

/** A partition is told to return this long before its turn. */
const LEAD_MS = 400

/** A partition may overtake others whose slots are shorter than this in total, so that their network delays do not lower a high rate. */
const OVERTAKE_MS = 100

/** Every waiting partition returns within this time after the next slot is free, in case the partitions before it do not. */
const RETURN_MAX_MS = 2000

/** A partition that is found to be overdue keeps its place for this long, because a worker that was busy returns to all partitions at once. */
const GRACE_MS = 1000

/** How soon a partition returns if it waits only for the requests of the partitions before it. */
const RETURN_MIN_MS = 50

interface Waiter {
  readonly count: number
  returnAtMs: number
  /** When it loses its place. Undefined unless it is overdue. */
  dropAtMs: number | undefined
}

export interface TurnRequest {
  /** Undefined if the leader runs an earlier version, which cannot wait for a turn. */
  readonly partition?: number | undefined
  readonly count: number
  readonly intervalMs: number
}

export class RateTurns {
  /** By partition, in order of arrival. */
  readonly #waiters = new Map<number, Waiter>()
  /** The end of the last slot of a leader with an earlier version. Until then no partition waits, because such leaders would starve it. */
  #unorderedUntilMs = 0

  /** Returns 0 if the partition may reserve the next slot, which begins in `freeInMs`. Otherwise returns the time until it should return. */
  request({ partition, count, intervalMs }: TurnRequest, freeInMs: number, nowMs: number): number {
    if (partition === undefined) {
      this.#unorderedUntilMs = nowMs + freeInMs + count * intervalMs
      return 0
    }
    this.#dropAbsent(partition, freeInMs, nowMs)
    let aheadMs = 0
    for (const [other, waiter] of this.#waiters) {
      if (other === partition) break
      aheadMs += waiter.count * intervalMs
    }
    if ((freeInMs <= HORIZON_MS && aheadMs < OVERTAKE_MS) || nowMs < this.#unorderedUntilMs) {
      this.#waiters.delete(partition)
      return 0
    }
    const returnInMs = Math.max(RETURN_MIN_MS, Math.min(freeInMs + aheadMs - LEAD_MS, freeInMs + RETURN_MAX_MS))
    this.#waiters.set(partition, { count, returnAtMs: nowMs + returnInMs, dropAtMs: undefined })
    return returnInMs
  }

  #dropAbsent(present: number, freeInMs: number, nowMs: number): void {
    for (const [partition, waiter] of this.#waiters) {
      // The next slot begins earlier than expected after the rate was raised.
      waiter.returnAtMs = Math.min(waiter.returnAtMs, nowMs + freeInMs + RETURN_MAX_MS)
      if (partition === present || freeInMs > HORIZON_MS || nowMs <= waiter.returnAtMs) continue
      waiter.dropAtMs ??= nowMs + GRACE_MS
      if (nowMs >= waiter.dropAtMs) this.#waiters.delete(partition)
    }
  }
}
