/** A protocol-independent view of each member's subscribed topics and owned partitions. Pure. */
import { CONSUMER_PROTOCOL, readAssignment, readSubscription } from './consumer-protocol.ts'
import type { ClassicGeneration, ClassicMember, GroupState } from './group-state.ts'
import { type PartitionKey, partitionKey } from './partition-keys.ts'
import { type KnownTopic, subscribedTopics, type TopicView } from './topic-view.ts'

export interface Reader {
  readonly memberId: string
  /**
   * The subscribed topics. Undefined in a classic group whose protocol type is not `consumer`, because its subscriptions cannot be decoded.
   */
  readonly topics: readonly KnownTopic[] | undefined
  /** The partitions that the member owns. */
  readonly held: readonly PartitionKey[]
}

export function readersOf({ members, classic }: GroupState, view: TopicView): Reader[] {
  if (classic !== undefined) return classic.members.map((member) => classicReader(member, classic, view))
  return [...members.values()].map((member) => ({
    memberId: member.memberId,
    topics: subscribedTopics(member, view),
    held: [...member.held.keys()],
  }))
}

/** The member id of each partition's owner. */
export function holdersOf(state: GroupState, view: TopicView): Map<PartitionKey, string> {
  return new Map(readersOf(state, view).flatMap(({ memberId, held }) => held.map((key) => [key, memberId] as const)))
}

function classicReader({ memberId, metadata, assignment }: ClassicMember, { protocolType }: ClassicGeneration, view: TopicView): Reader {
  if (protocolType !== CONSUMER_PROTOCOL) return { memberId, topics: undefined, held: [] }
  return {
    memberId,
    topics: subscribedTopics({ topics: readSubscription(metadata), topicPattern: '' }, view),
    held: assignedPartitions(assignment, view),
  }
}

/** Decodes a classic consumer assignment, omitting topics that do not exist. */
export function assignedPartitions(assignment: Buffer, view: TopicView): PartitionKey[] {
  return readAssignment(assignment).flatMap(({ topic, partitions }) => {
    const topicId = view.byName(topic)?.topicId
    return topicId === undefined ? [] : partitions.map((partition) => partitionKey(topicId, partition))
  })
}
