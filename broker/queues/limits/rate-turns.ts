/**
 * The order in which the partitions of a queue get the time slots of its rate limit. Only slots that begin soon are reserved, because a
 * reserved slot is wasted if its leader fails. The other partitions wait here in order of arrival, and request a slot again when told to.
 *
 * The order is in the coordinator's memory. Losing it affects only fairness. Pure.
 */
import type { JobStarts } from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type { RankedQueue } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import { QueueRanks, sharingKey } from './queue-ranks.ts'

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

/** A partition holds back other queues for this long after it was due to return. It exceeds `PERMIT_POLL_MS`. */
const DEMAND_MS = 1500

interface Waiter {
  readonly count: number
  returnAtMs: number
  /** When it loses its place. Undefined unless it is overdue. */
  dropAtMs: number | undefined
}

/** Chooses among the queues that share the limit, and then among the partitions of that queue. */
export class RateTurns {
  readonly #ranks = new QueueRanks()
  readonly #own = new PartitionTurns()
  /** The sharing queues that have jobs, with the time until which each of their partitions is expected to request a slot. */
  readonly #demands = new Map<string, { member: RankedQueue; readonly turns: PartitionTurns; readonly untilMs: Map<number, number> }>()

  /** Returns 0 if the partition may reserve the next slot, which begins in `freeInMs`. Otherwise returns the time until it should return. */
  request(request: JobStarts, freeInMs: number, nowMs: number): number {
    const { member, partition = 0, intervalMs, usedCount = 0 } = request
    if (member === undefined) return this.#own.request(request, freeInMs, nowMs, false)
    this.#expire(nowMs)
    const key = sharingKey(member)
    const demand = this.#demands.get(key) ?? {
      member,
      turns: key === '' ? this.#own : new PartitionTurns(),
      untilMs: new Map<number, number>(),
    }
    demand.member = member
    this.#demands.set(key, demand)
    const waiting = Array.from(this.#demands.values(), (one) => one.member)
    this.#ranks.charge(member, usedCount, waiting)
    const isOutranked = waiting.some((other) => this.#ranks.compare(other, member, Math.floor(OVERTAKE_MS / intervalMs)) < 0)
    const returnInMs = demand.turns.request(request, freeInMs, nowMs, isOutranked)
    demand.untilMs.set(partition, nowMs + (returnInMs || freeInMs) + DEMAND_MS)
    return returnInMs
  }

  /** Ends the demand of a partition that has no more jobs. */
  withdraw({ member, partition = 0 }: JobStarts): void {
    this.#demands.get(sharingKey(member))?.untilMs.delete(partition)
  }

  #expire(nowMs: number): void {
    for (const [key, { untilMs }] of this.#demands) {
      for (const [partition, ms] of untilMs) if (ms <= nowMs) untilMs.delete(partition)
      if (untilMs.size === 0) this.#demands.delete(key)
    }
  }
}

class PartitionTurns {
  /** By partition, in order of arrival. */
  readonly #waiters = new Map<number, Waiter>()

  /** See `RateTurns.request`. `isOutranked` is true if it is the turn of another queue. */
  request({ partition = 0, count, intervalMs }: JobStarts, freeInMs: number, nowMs: number, isOutranked: boolean): number {
    this.#dropAbsent(partition, freeInMs, nowMs)
    let aheadMs = 0
    for (const [other, waiter] of this.#waiters) {
      if (other === partition) break
      aheadMs += waiter.count * intervalMs
    }
    if (!isOutranked && freeInMs <= HORIZON_MS && aheadMs < OVERTAKE_MS) {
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
