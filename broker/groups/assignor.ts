/**
 * Computes the target assignment of a group. Pure and deterministic: the same members, topics and previous targets give the same result.
 *
 * Every partition of a subscribed topic is assigned to exactly one of that topic's subscribers.
 */
import type { Assignment, Subscriber } from './assignor-types.ts'
import { type PartitionKey, partitionKey } from './partition-keys.ts'
import { assignUniformly } from './uniform-assignor.ts'

export type AssignorName = 'uniform' | 'range'

export const ASSIGNOR_NAMES: readonly AssignorName[] = ['uniform', 'range']

/**
 * Computes the target assignment with the given assignor. `partitionCounts` has the partition count of every subscribed topic, by topic id.
 */
export function assign(
  assignor: AssignorName,
  subscribers: readonly Subscriber[],
  partitionCounts: ReadonlyMap<string, number>,
): Assignment {
  const ordered = [...subscribers].sort(byName)
  return assignor === 'uniform' ? assignUniformly(ordered, partitionCounts) : assignRanges(ordered, partitionCounts)
}

/** The assignor that most members request. A tie selects the default, `uniform`. */
export function mostRequested(names: Iterable<AssignorName>): AssignorName {
  const counts = { uniform: 0, range: 0 }
  for (const name of names) counts[name]++
  return counts.range > counts.uniform ? 'range' : 'uniform'
}

/**
 * Assigns each member a range of consecutive partitions of each topic. If the partitions do not divide evenly, the first members get one
 * extra. Topics with the same subscribers and partition count are co-partitioned: a member gets the same partition numbers in each.
 */
function assignRanges(subscribers: readonly Subscriber[], partitionCounts: ReadonlyMap<string, number>): Assignment {
  const assignment = new Map(subscribers.map(({ memberId }) => [memberId, new Set<PartitionKey>()]))
  for (const [topicId, partitionCount] of partitionCounts) {
    const topicSubscribers = subscribers.filter(({ topicIds }) => topicIds.has(topicId))
    const each = Math.floor(partitionCount / topicSubscribers.length)
    const withOneMore = partitionCount % topicSubscribers.length
    let next = 0
    topicSubscribers.forEach(({ memberId }, index) => {
      const end = next + each + (index < withOneMore ? 1 : 0)
      for (; next < end; next++) assignment.get(memberId)?.add(partitionKey(topicId, next))
    })
  }
  return assignment
}

function byName(a: Subscriber, b: Subscriber): number {
  if (a.name !== b.name) return a.name < b.name ? -1 : 1
  return a.memberId < b.memberId ? -1 : 1
}
