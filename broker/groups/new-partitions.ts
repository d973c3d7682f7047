/**
 * Partitions that are created while a group has members are read from their start, regardless of the members' start position, because no
 * member can have read them yet. The coordinator commits offset 0 in the same batch that assigns the partition, so every later owner finds
 * that offset, even after a failover. Pure.
 */
import { type GroupRecord, type GroupState, type Member, offsetRecord } from './group-state.ts'
import { topicIdOf } from './partition-keys.ts'
import { subscribedTopics, type TopicView } from './topic-view.ts'

/** Returns records that commit offset 0 for newly created partitions. `after` has the group's members after the change. */
export function initialOffsetRecords(before: GroupState, after: Iterable<Member>, nowMs: number, topics: TopicView): GroupRecord[] {
  const members = [...before.members.values()]
  if (members.length === 0) return []
  const known = new Set(members.flatMap(({ target, held }) => [...target, ...held.keys()]))
  const unknown = [...after].flatMap(({ target }) => [...target]).filter((key) => !known.has(key) && !before.offsets.has(key))
  if (unknown.length === 0) return []
  // Consider only topics that the group already subscribed to. A newly subscribed topic may have existed for a long time.
  const subscribed = new Map(members.flatMap((member) => subscribedTopics(member, topics).map(({ topicId, name }) => [topicId, name])))
  return unknown.flatMap((key) => {
    const topic = subscribed.get(topicIdOf(key))
    return topic === undefined ? [] : [offsetRecord(before.group, key, { topic, offset: 0 }, nowMs, topics.version)]
  })
}
