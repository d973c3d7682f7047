/**
 * Keeps members with different filters from sharing a topic, because each would commit past records that another would process. Pure.
 *
 * A topic is assigned only to the subscribers with its active filter. The others wait until all of those have left, so a deployment that
 * changes the filter needs no downtime. A member that does not report its filter never waits, and makes no other member wait.
 */
import type { Member } from './group-state.ts'
import { topicIdOf } from './partition-keys.ts'
import { type KnownTopic, subscriptionResolver, type TopicView } from './topic-view.ts'

/** The hash of each topic's active filter, by topic id. Empty if the members agree. */
export type ActiveFilters = ReadonlyMap<string, number>

type Members = ReadonlyMap<string, Member>

export function filterOf({ kafka, filterHash }: Pick<Member, 'kafka' | 'filterHash'>): number | undefined {
  return kafka ? 0 : filterHash
}

/**
 * A topic keeps the filter with which it was assigned `before` the change while one of its subscribers has that filter. Otherwise it gets
 * the filter of the member that has waited longest.
 */
export function activeFilters(before: Members, after: Members, topics: TopicView): ActiveFilters {
  const active = new Map<string, number>()
  const hashes = new Set(after.values().map(filterOf))
  hashes.delete(undefined)
  if (hashes.size < 2) return active
  const resolve = subscriptionResolver(topics)
  const subscribed = new Map<string, Set<number>>()
  for (const [member, hash] of oldestFirst(after))
    for (const { topicId } of resolve(member)) subscribed.getOrInsertComputed(topicId, () => new Set()).add(hash)
  for (const [{ target }, hash] of oldestFirst(before))
    for (const topicId of target.values().map(topicIdOf)) if (subscribed.get(topicId)?.has(hash)) active.getOrInsert(topicId, hash)
  for (const [topicId, [oldest]] of subscribed) active.getOrInsert(topicId, oldest as number)
  return active
}

export function mustWait(member: Member, { topicId }: KnownTopic, active: ActiveFilters): boolean {
  const hash = filterOf(member)
  return hash !== undefined && hash !== (active.get(topicId) ?? hash)
}

/** The sorted names of the topics for which one of `candidates` waits. */
export function filterMismatchTopics(members: Members, topics: TopicView, candidates: Iterable<Member> = members.values()): string[] {
  const active = activeFilters(members, members, topics)
  if (active.size === 0) return []
  const resolve = subscriptionResolver(topics)
  const awaited = Iterator.from(candidates).flatMap((member) => resolve(member).filter((topic) => mustWait(member, topic, active)))
  return [...new Set(awaited.map(({ name }) => name))].sort()
}

/** The members that report a filter. The epoch of a waiting member is the one in which it joined. */
function oldestFirst(members: Members): (readonly [Member, number])[] {
  return [...members.values()]
    .sort((a, b) => a.epoch - b.epoch)
    .flatMap((member) => {
      const hash = filterOf(member)
      return hash === undefined ? [] : [[member, hash] as const]
    })
}
