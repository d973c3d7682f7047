/** Finds the topics that the members of a group read with different filters, so that each commits past records that another would process. */
import type { Member } from './group-state.ts'
import type { LiveGroup } from './live-group.ts'
import { subscriptionResolver, type TopicView } from './topic-view.ts'

/** Returns sorted topic names. A member that has not reported its filter to this coordinator is ignored. */
export function filterMismatchTopics({ state, sessions }: LiveGroup, topics: TopicView): string[] {
  const byFilter = Map.groupBy(state.members.values(), ({ kafka, memberId }) => (kafka ? 0 : sessions.filterHash(memberId)))
  byFilter.delete(undefined)
  if (byFilter.size < 2) return []
  const resolve = subscriptionResolver(topics)
  const namesOf = (members: Member[]): Set<string> => new Set([...new Set(members.map(resolve))].flat().map(({ name }) => name))
  const [seen, mismatched] = [new Set<string>(), new Set<string>()]
  for (const name of byFilter.values().flatMap(namesOf)) (seen.has(name) ? mismatched : seen).add(name)
  return [...mismatched].sort()
}
