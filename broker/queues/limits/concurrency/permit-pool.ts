/**
 * Divides the permits of `limits.concurrency` among the partitions of a queue, or of the queues that share the limit. A partition needs one
 * permit for each lease. Pure.
 *
 * The holdings are part of the queue's shared state. The order of the waiting partitions is only in memory, and losing it affects only
 * fairness.
 */
import type { PermitRequest, PermitResponse } from '../../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type { PermitHolding } from '../../state/queue-state.ts'
import { QueueRanks, sharingKey } from '../queue-ranks.ts'

/** How often a waiting partition repeats its request, in case the notification of its turn is lost. */
export const PERMIT_POLL_MS = 1000

/** A partition that has not repeated its request for this long loses its place. */
const ABSENT_MS = 2.5 * PERMIT_POLL_MS

/** While partitions are waiting, a holding that has not changed for this long is verified. */
const VERIFY_MS = 2000

type Holder = Pick<PermitRequest, 'member' | 'partition'>

interface Waiter extends Holder, Pick<PermitRequest, 'limit' | 'wantedCount'> {
  readonly requestedMs: number
  isNotified: boolean
}

export class PermitPool {
  /** By `keyOf`, in order of arrival. */
  readonly #waiters = new Map<string, Waiter>()
  readonly #ranks = new QueueRanks()
  readonly #verifiedMs = new WeakMap<PermitHolding, number>()

  /** Returns the same `holdings` if they have not changed. */
  request(
    holdings: readonly PermitHolding[],
    { member, partition, limit, leasedCount, wantedCount, token, nextToken }: PermitRequest,
    nowMs: number,
  ): { readonly holdings: readonly PermitHolding[]; readonly response: PermitResponse } {
    const key = keyOf({ member, partition })
    const held = holdings.find((one) => one.partition === partition && keyOf(one) === key) ?? { count: 0, token: 0 }
    if (held.token !== token) return { holdings, response: { token: held.token } }
    for (const [other, { requestedMs }] of this.#waiters) if (other !== key && nowMs - requestedMs > ABSENT_MS) this.#waiters.delete(other)
    const others = holdings.filter((one) => one !== held)
    const waiter = { member, partition, limit, wantedCount, requestedMs: nowMs, isNotified: false }
    this.#waiters.set(key, waiter)
    const line = this.#line()
    const wantedBefore = line.slice(0, line.indexOf(waiter)).reduce((sum, one) => sum + one.wantedCount, 0)
    const grantedCount = Math.max(0, Math.min(wantedCount, limit - totalOf(others) - leasedCount - wantedBefore))
    if (grantedCount > 0 || wantedCount === 0) this.#waiters.delete(key)
    // Otherwise, a permit that is freed before the partition's next request would go to a queue of lower priority.
    if (member !== undefined && grantedCount > 0 && grantedCount < wantedCount)
      this.#waiters.set(key, { ...waiter, wantedCount: wantedCount - grantedCount })
    const waiting = line.map((one) => one.member)
    this.#ranks.charge(member, grantedCount, waiting)
    // Every grant changes the token, so that a delayed request cannot return the permits.
    if (grantedCount === 0 && leasedCount === held.count) return { holdings, response: { token, grantedCount } }
    const count = leasedCount + grantedCount
    if (count === 0) return { holdings: others, response: { token: 0, grantedCount } }
    const holding = { member, partition, count, token: nextToken }
    this.#verifiedMs.set(holding, nowMs)
    return { holdings: [...others, holding], response: { token: nextToken, grantedCount } }
  }

  /** Returns the waiting partitions whose turn has come, each of them once. */
  takeTurns(holdings: readonly PermitHolding[]): Holder[] {
    const partitions: Holder[] = []
    let takenCount = totalOf(holdings)
    for (const waiter of this.#line()) {
      if (takenCount < waiter.limit && !waiter.isNotified) {
        waiter.isNotified = true
        partitions.push(waiter)
      }
      takenCount += waiter.wantedCount
    }
    return partitions
  }

  /** Returns the holdings to verify now. A partition's coordinator forgets its holding in a failover, and would never return it. */
  takeUnverified(holdings: readonly PermitHolding[], nowMs: number): PermitHolding[] {
    if (this.#waiters.size === 0) return []
    const due = holdings.filter((holding) => nowMs - (this.#verifiedMs.get(holding) ?? 0) >= VERIFY_MS)
    for (const holding of due) this.#verifiedMs.set(holding, nowMs)
    return due
  }

  /** The waiting partitions, by the turn of their queue and then in order of arrival. */
  #line(): Waiter[] {
    return [...this.#waiters.values()].sort((a, b) => this.#ranks.compare(a.member, b.member))
  }
}

function keyOf({ member, partition }: Holder): string {
  return `${partition} ${sharingKey(member)}`
}

function totalOf(holdings: readonly PermitHolding[]): number {
  return holdings.reduce((sum, { count }) => sum + count, 0)
}
