/**
 * Remembers the topic names and patterns whose last subscriber has left, so that a topic that is created during a restart counts as new.
 * The subscriptions of Kafka consumers are not remembered, because they expect `auto.offset.reset` to apply. Pure.
 */
import type { FormerSubscription, GroupRecord, GroupState, Member } from './group-state.ts'
import { partitionKey } from './partition-keys.ts'
import { subscriptionResolver, type TopicView } from './topic-view.ts'

/** Bounds the group's record. Each entry counts with its name and `ENTRY_BYTES`, and the oldest are dropped. */
const BYTES_MAX = 300_000
const ENTRY_BYTES = 32

/** The former subscriptions after a change. `after` has the remaining members. */
export function formerSubscriptions(
  before: GroupState,
  after: ReadonlyMap<string, Member>,
  nowMs: number,
  topics: TopicView,
): GroupState['former'] {
  const removed = [...before.members.values().filter(({ memberId, kafka }) => !kafka && !after.has(memberId))]
  const ended = withoutSubscribers(removed.flatMap(namesOf), after)
  const metadataVersion = ended.length === 0 ? 0 : assignedVersion(before, topics)
  const all = [...withoutSubscribers(before.former ?? [], after), ...ended.map((one) => ({ ...one, metadataVersion, sinceMs: nowMs }))]
  let bytes = 0
  return all.length === 0 ? undefined : all.slice(all.findLastIndex(({ name }) => (bytes += ENTRY_BYTES + name.length) > BYTES_MAX) + 1)
}

/** The ids of the topics that a former subscription includes, and that were created after it had ended. */
export function missedTopicIds({ former = [] }: GroupState, after: readonly Member[], topics: TopicView): string[] {
  // The pattern engine may not be loaded unless a member has a pattern.
  const hasPatterns = after.some(({ topicPattern }) => topicPattern !== '')
  return former
    .filter(({ isPattern }) => hasPatterns || !isPattern)
    .flatMap(({ name, isPattern, metadataVersion }) => {
      const included = isPattern ? topics.matching(name, {}) : [topics.byName(name)]
      return included.flatMap((topic) => (topic !== undefined && (topic.createdVersion ?? 0) > metadataVersion ? [topic.topicId] : []))
    })
}

/** Drops the subscriptions that ended at or before `cutoffMs`. Those of an empty group expire with the group. */
export function expireFormerSubscriptions({ group, epoch, members, former = [] }: GroupState, cutoffMs: number): GroupRecord[] {
  const kept = former.filter(({ sinceMs }) => sinceMs > cutoffMs)
  return members.size === 0 || kept.length === former.length
    ? []
    : [{ kind: 'group', group, value: { epoch, emptySinceMs: 0, former: kept } }]
}

type Name = Pick<FormerSubscription, 'name' | 'isPattern'>

function namesOf({ topics, topicPattern }: Member): Name[] {
  const names = topics.map((name) => ({ name, isPattern: false }))
  return topicPattern === '' ? names : [...names, { name: topicPattern, isPattern: true }]
}

/** The distinct entries to which none of the members subscribes. */
function withoutSubscribers<Entry extends Name>(entries: readonly Entry[], members: ReadonlyMap<string, Member>): Entry[] {
  const [names, patterns] = [new Map<string, Entry>(), new Map<string, Entry>()]
  for (const entry of entries) (entry.isPattern ? patterns : names).set(entry.name, entry)
  for (const { topics, topicPattern } of members.values()) {
    if (names.size + patterns.size === 0) break
    for (const name of topics) names.delete(name)
    patterns.delete(topicPattern)
  }
  return entries.filter((entry) => (entry.isPattern ? patterns : names).get(entry.name) === entry)
}

/** The metadata version up to which the subscribed topics are assigned. The rebalance for a new topic may still be pending. */
function assignedVersion({ members, offsets }: GroupState, topics: TopicView): number {
  const targets = new Set(members.values().flatMap(({ target }) => target))
  return [...new Set(members.values().map(subscriptionResolver(topics)))].flat().reduce((version, { topicId, createdVersion }) => {
    const key = partitionKey(topicId, 0)
    return createdVersion === undefined || targets.has(key) || offsets.has(key) ? version : Math.min(version, createdVersion - 1)
  }, topics.version)
}
