/**
 * The uniform assignor: balanced and sticky. A member keeps its partitions unless another member has too few. Pure.
 *
 * 1. Each member keeps the partitions of its previous target that it still subscribes to.
 * 2. Each remaining partition goes to the subscriber with the fewest partitions.
 * 3. While a member has at least two more partitions than a member that it can reach, one partition moves. The move may be a chain: A gives
 *    B a partition of a topic that C does not subscribe to, and B gives C a partition of another topic. When no such chain is left, the
 *    assignment is optimally balanced (a semi-matching without a cost-reducing path is optimal).
 *
 * If all members subscribe to the same topics, their partition counts differ by at most one, and no equally balanced assignment moves fewer
 * partitions.
 */
import { invariant } from '../../runtime/invariant.ts'
import type { Assignment, Subscriber } from './assignor-types.ts'
import { type PartitionKey, partitionKey, partitionOf, topicIdOf } from './partition-keys.ts'

/** The partitions assigned to one member so far. */
class Share {
  readonly memberId: string
  /** The member's partitions, by topic id. A topic without partitions has no entry. */
  readonly byTopic: Map<string, PartitionKey[]> = new Map()
  count = 0

  constructor(memberId: string) {
    this.memberId = memberId
  }

  add(key: PartitionKey): void {
    const topicId = topicIdOf(key)
    const present = this.byTopic.get(topicId)
    if (present === undefined) this.byTopic.set(topicId, [key])
    else present.push(key)
    this.count++
  }

  /** Removes and returns the last added partition of a topic. The member must have one. */
  take(topicId: string): PartitionKey {
    const present = this.byTopic.get(topicId) ?? []
    const key = present.pop()
    invariant(key !== undefined, 'each member on a rebalancing path has a partition of the topic that it passes on')
    if (present.length === 0) this.byTopic.delete(topicId)
    this.count--
    return key
  }
}

type SharesByTopic = ReadonlyMap<string, readonly Share[]>

/** Computes a balanced, sticky assignment. Ties between members are broken by the order of `subscribers`. */
export function assignUniformly(subscribers: readonly Subscriber[], partitionCounts: ReadonlyMap<string, number>): Assignment {
  const shares = subscribers.map(({ memberId }) => new Share(memberId))
  const kept = keep(subscribers, shares, partitionCounts)
  const subscribersByTopic = sharesByTopic(subscribers, shares, partitionCounts)
  distribute(subscribersByTopic, partitionCounts, kept)
  balance(shares, subscribersByTopic)
  return new Map(shares.map(({ memberId, byTopic }) => [memberId, new Set([...byTopic.values()].flat())]))
}

function keep(
  subscribers: readonly Subscriber[],
  shares: readonly Share[],
  partitionCounts: ReadonlyMap<string, number>,
): ReadonlySet<PartitionKey> {
  const kept = new Set<PartitionKey>()
  subscribers.forEach(({ topicIds, target }, index) => {
    for (const key of target) {
      const topicId = topicIdOf(key)
      // Check only that the topic exists: partition counts never shrink, so the partition then exists too.
      if (!partitionCounts.has(topicId) || !topicIds.has(topicId) || kept.has(key)) continue
      kept.add(key)
      shares[index]?.add(key)
    }
  })
  // Sort so that, as in Kafka, a member loses its highest-numbered partitions first, regardless of the order in which it received them.
  for (const { byTopic } of shares) for (const keys of byTopic.values()) keys.sort((a, b) => partitionOf(a) - partitionOf(b))
  return kept
}

function sharesByTopic(
  subscribers: readonly Subscriber[],
  shares: readonly Share[],
  partitionCounts: ReadonlyMap<string, number>,
): SharesByTopic {
  const byTopic = new Map<string, Share[]>()
  subscribers.forEach(({ topicIds }, index) => {
    for (const topicId of topicIds) {
      if (!partitionCounts.has(topicId)) continue
      const present = byTopic.get(topicId)
      const share = shares[index] as Share
      if (present === undefined) byTopic.set(topicId, [share])
      else present.push(share)
    }
  })
  return byTopic
}

/** Assigns the remaining partitions. Topics with the fewest subscribers go first, because they are the most constrained. */
function distribute(
  subscribersByTopic: SharesByTopic,
  partitionCounts: ReadonlyMap<string, number>,
  kept: ReadonlySet<PartitionKey>,
): void {
  const topics = [...subscribersByTopic].sort(([a, sharesA], [b, sharesB]) => sharesA.length - sharesB.length || (a < b ? -1 : 1))
  for (const [topicId, shares] of topics) {
    const partitionCount = partitionCounts.get(topicId) ?? 0
    for (let partition = 0; partition < partitionCount; partition++) {
      const key = partitionKey(topicId, partition)
      if (!kept.has(key)) leastLoaded(shares).add(key)
    }
  }
}

function leastLoaded(shares: readonly Share[]): Share {
  return shares.reduce((least, share) => (share.count < least.count ? share : least))
}

function balance(shares: readonly Share[], subscribersByTopic: SharesByTopic): void {
  /** Members for which `shiftLoad` found no move in the current assignment. */
  const stuck = new Set<Share>()
  for (;;) {
    let most: Share | undefined
    for (const share of shares) if (share.count > (most?.count ?? -1) && !stuck.has(share)) most = share
    if (most === undefined) return
    const leastCount = leastLoaded(shares).count
    if (most.count - leastCount <= 1) return
    if (moveDirectly(most, leastCount, subscribersByTopic) || shiftLoad(most, subscribersByTopic)) stuck.clear()
    else stuck.add(most)
  }
}

/** Makes the move that `shiftLoad` would find first, if the member's first topic has a subscriber with the fewest partitions of all. */
function moveDirectly(share: Share, leastCount: number, subscribersByTopic: SharesByTopic): boolean {
  const [topicId = ''] = share.byTopic.keys()
  const taker = subscribersByTopic.get(topicId)?.find(({ count }) => count === leastCount)
  taker?.add(share.take(topicId))
  return taker !== undefined
}

interface Step {
  readonly giver: Share
  readonly topicId: string
}

/**
 * Takes one partition from `share` and gives one to the least loaded member that is reachable directly or through a chain of moves. Returns
 * false, and moves nothing, unless that member has at least two partitions fewer.
 */
function shiftLoad(share: Share, subscribersByTopic: SharesByTopic): boolean {
  const steps = new Map<Share, Step | undefined>([[share, undefined]])
  const expanded = new Set<string>()
  let taker = share
  // Breadth-first search for the reachable members. Entries that are added to `steps` during the loop are visited too.
  for (const [giver] of steps) {
    if (giver.count < taker.count) taker = giver
    for (const topicId of giver.byTopic.keys()) {
      if (expanded.has(topicId)) continue
      expanded.add(topicId)
      for (const next of subscribersByTopic.get(topicId) ?? []) if (!steps.has(next)) steps.set(next, { giver, topicId })
    }
  }
  if (share.count - taker.count <= 1) return false
  for (let step = steps.get(taker); step !== undefined; step = steps.get(step.giver)) {
    taker.add(step.giver.take(step.topicId))
    taker = step.giver
  }
  return true
}
