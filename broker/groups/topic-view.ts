/** The topic metadata that the group coordinator needs, at one metadata version. */
import type { GroupState, Member, MemberIdentity, StoredOffset } from './group-state.ts'
import { type PartitionKey, topicIdOf } from './partition-keys.ts'

export interface KnownTopic {
  readonly name: string
  readonly topicId: string
  readonly partitionCount: number
  /** The metadata version that has created the topic. Undefined if it is unknown, or if the topic was restored with its records. */
  readonly createdVersion?: number | undefined
}

export interface TopicView {
  readonly version: number
  byName(name: string): KnownTopic | undefined
  byId(topicId: string): KnownTopic | undefined
  /** For a deleted topic: the time until which it can be undeleted. Its offsets are kept until then, but are not shown. */
  restorableUntilMs(topicId: string): number | undefined
  /**
   * Returns the topics whose whole name matches the pattern. Omits internal topics, and topics that the member is not authorized to
   * consume.
   */
  matching(pattern: string, member: MemberIdentity): readonly KnownTopic[]
}

/** The view without the topics that `isIncluded` rejects. */
export function filteredTopics(view: TopicView, isIncluded: (topic: string) => boolean): TopicView {
  const included = (topic: KnownTopic | undefined): KnownTopic | undefined => (topic && isIncluded(topic.name) ? topic : undefined)
  return {
    version: view.version,
    byName: (name) => included(view.byName(name)),
    byId: (topicId) => included(view.byId(topicId)),
    restorableUntilMs: (topicId) => view.restorableUntilMs(topicId),
    matching: (pattern, member) => view.matching(pattern, member).filter(included),
  }
}

/** The existing topics that the member subscribes to by name or by pattern, without duplicates. */
export function subscribedTopics(member: Pick<Member, 'topics' | 'topicPattern'> & MemberIdentity, view: TopicView): KnownTopic[] {
  const { topics, topicPattern } = member
  const found = new Map<string, KnownTopic>()
  for (const name of topics) {
    const topic = view.byName(name)
    if (topic !== undefined) found.set(name, topic)
  }
  if (topicPattern !== '') for (const topic of view.matching(topicPattern, member)) found.set(topic.name, topic)
  return [...found.values()]
}

/** Like `subscribedTopics`, but returns the same array for equal subscriptions. Most members of a group have the same one. */
export function subscriptionResolver(view: TopicView): (member: Parameters<typeof subscribedTopics>[0]) => readonly KnownTopic[] {
  const resolved = new Map<string, readonly KnownTopic[]>()
  return (member) => {
    const key = JSON.stringify([member.topics, member.topicPattern, member.principal, member.host])
    const topics = resolved.get(key) ?? subscribedTopics(member, view)
    resolved.set(key, topics)
    return topics
  }
}

/** The group's committed offsets, without those that are only kept for the undeletion of their topic. */
export function liveOffsets({ offsets }: GroupState, view: TopicView): [PartitionKey, StoredOffset][] {
  return [...offsets].filter(([key]) => view.restorableUntilMs(topicIdOf(key)) === undefined)
}
