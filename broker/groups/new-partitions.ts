/**
 * Partitions that are created after a group has started are read from their start, regardless of the members' start position, because no
 * member can have read them yet. The coordinator commits offset 0 in the same batch that assigns the partition, so every later owner finds
 * that offset, even after a failover. Pure.
 */
import { missedTopicIds } from './former-subscriptions.ts'
import { type GroupRecord, type GroupState, type Member, offsetRecord } from './group-state.ts'
import { partitionOf, topicIdOf } from './partition-keys.ts'
import { subscriptionResolver, type TopicView } from './topic-view.ts'

/** Returns records that commit offset 0 for newly created partitions. `after` has the group's members after the change. */
export function initialOffsetRecords(before: GroupState, after: readonly Member[], nowMs: number, topics: TopicView): GroupRecord[] {
  const members = [...before.members.values()]
  const known = new Set(members.flatMap(({ target, held }) => [...target, ...held.keys()]))
  const unknown = after.flatMap(({ target }) => [...target]).filter((key) => !known.has(key) && !before.offsets.has(key))
  if (unknown.length === 0) return []
  const subscriptions = new Set(members.map(subscriptionResolver(topics)))
  const subscribed = new Set([...subscriptions].flat().map(({ topicId }) => topicId))
  for (const topicId of missedTopicIds(before, after, topics)) subscribed.add(topicId)
  const counts = committedPartitionCounts(before)
  return unknown.flatMap((key) => {
    const topic = topics.byId(topicIdOf(key))
    if (topic === undefined) return []
    const { name, topicId, partitionCount } = topic
    // A newly subscribed topic may have existed for a long time. Only the partitions added since the group's last commit are new.
    if (!subscribed.has(topicId) && partitionOf(key) < (counts.get(topicId) ?? partitionCount)) return []
    return [offsetRecord(before.group, key, { topic: name, offset: 0, partitionCount }, nowMs, topics.version)]
  })
}

/** The partition count of each topic when the group last committed to it, by topic id. */
export function committedPartitionCounts({ offsets }: GroupState): Map<string, number> {
  const counts = new Map<string, number>()
  for (const [key, { partitionCount = 0 }] of offsets)
    if (partitionCount > (counts.get(topicIdOf(key)) ?? 0)) counts.set(topicIdOf(key), partitionCount)
  return counts
}
