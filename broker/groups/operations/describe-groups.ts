/** DescribeGroups: the members, assignments, committed offsets and lag of groups. */
import { TidemarkError } from '../../../protocol/errors.ts'
import * as wire from '../../../protocol/gen/tidemark/v1/groups.ts'
import { toErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { validateGroupId } from '../../../protocol/naming/names.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { type TopicFilter, visibleTo } from '../../access/topic-visibility.ts'
import { checkCount } from '../../limits/request-checks.ts'
import type { Sent } from '../../records/method.ts'
import { assignmentOf, encodeAssignment } from '../assigned-partitions.ts'
import { type JoinedMember, metadataOf } from '../classic-state.ts'
import { CONSUMER_PROTOCOL, readAssignment, readSubscription } from '../consumer-protocol.ts'
import { filterMismatchTopics } from '../active-filters.ts'
import { groupConfigOf } from '../group-config.ts'
import { type Member, nameOf, pendingOf } from '../group-state.ts'
import type { GroupLag } from '../lag.ts'
import type { LiveGroup } from '../live-group.ts'
import { decodeTopicId, encodeTopicId, partitionKey, partitionOf, topicIdOf } from '../partition-keys.ts'
import { holdersOf } from '../readers.ts'
import { groupAssignor } from '../reconcile.ts'
import { subscribedTopics, type TopicView } from '../topic-view.ts'
import { type GroupLagDeps, partitionsOf, recentLags } from './group-lag.ts'
import { byTopicAndPartition, checkKnown, GROUPS_PER_REQUEST_MAX, type KafkaGroupFields, statusOf } from './groups.ts'

/** A member, with the fields that only the Kafka protocol reports. */
export interface MemberDescription extends wire.MemberDescription {
  /** The target assignment. Other members may still own some of these partitions. */
  readonly target: readonly wire.AssignedPartitions[]
  /** The rack that a Kafka consumer reported, or empty. */
  readonly rackId: string
  /** The opaque protocol metadata and assignment of a classic member. */
  readonly classic?: { readonly metadata: Buffer; readonly assignment: Buffer }
}

export interface GroupDescription extends wire.GroupDescription, KafkaGroupFields {
  readonly members: MemberDescription[]
}

/**
 * Returns one description per group, in order, omitting topics that the caller may not describe. `withoutLag` skips the requests to
 * partition leaders.
 */
export async function describeGroups(
  context: RequestContext,
  broker: GroupLagDeps,
  { groups, withoutLag }: Sent<wire.DescribeGroupsRequest>,
): Promise<{ readonly groups: GroupDescription[] }> {
  broker.checkServing()
  checkCount('groups', groups.length, GROUPS_PER_REQUEST_MAX)
  const described = await Promise.all(groups.map((group) => describeGroup(context, broker, group)))
  if (withoutLag) return { groups: described.map(({ description }) => description) }
  const lags = await recentLags(
    broker,
    described.flatMap(({ live }) => live ?? []),
  )
  return { groups: described.map(({ description }) => withLag(description, lags.get(description.group))) }
}

interface Described {
  /** The loaded group. Undefined if `description` has an error. */
  readonly live: LiveGroup | undefined
  readonly description: GroupDescription
}

async function describeGroup({ access }: RequestContext, broker: GroupLagDeps, group: string): Promise<Described> {
  try {
    access.check('describe', 'group', group)
    validateGroupId(group)
    const shard = broker.groups.existingShardOf(group)
    return await shard.change(group, (live) => {
      checkKnown(live, group)
      return { records: [], respond: () => ({ live, description: redacted(descriptionOf(broker, live), live, broker, visibleTo(access)) }) }
    })
  } catch (error) {
    return { live: undefined, description: failedDescription(group, TidemarkError.from(error), broker.config.nodeId) }
  }
}

function failedDescription(group: string, error: TidemarkError, coordinatorId: number): GroupDescription {
  return {
    group,
    error: toErrorDetail(error),
    state: wire.GroupState.EMPTY,
    phase: 'empty',
    type: 'classic',
    protocolType: undefined,
    assignor: '',
    groupEpoch: 0,
    members: [],
    partitions: [],
    emptySinceMs: 0,
    coordinatorId,
    paused: false,
    filterMismatchTopics: [],
  }
}

function descriptionOf(broker: GroupLagDeps, live: LiveGroup): GroupDescription {
  const { state, classic } = live
  const isClassic = classic.members.size > 0
  const members = [...state.members.values()].sort(byName)
  return {
    group: state.group,
    error: undefined,
    ...statusOf(live),
    assignor: isClassic ? classic.state.protocol : members.length === 0 ? '' : groupAssignor(members),
    groupEpoch: Math.max(state.epoch, classic.state.generation),
    members: isClassic
      ? [...classic.members.values()].sort(byName).map((member) => classicDescription(member, live, broker))
      : members.map((member) => memberDescription(member, live, broker)),
    partitions: groupPartitions(live, broker.groups.topics),
    emptySinceMs: state.emptySinceMs,
    coordinatorId: broker.config.nodeId,
    paused: groupConfigOf(broker.view.image, state.group).paused,
    filterMismatchTopics: filterMismatchTopics(live.state.members, broker.groups.topics),
  }
}

function redacted(description: GroupDescription, { state }: LiveGroup, { groups }: GroupLagDeps, isVisible: TopicFilter): GroupDescription {
  const { topics } = groups
  const isShown = ({ topic }: { readonly topic: string }): boolean => topic === '' || isVisible(topic)
  const isAllVisible = description.partitions.every(isShown) && description.members.every((member) => member.topics.every(isVisible))
  const members = description.members.map(({ classic, ...member }): MemberDescription => {
    const stored = state.members.get(member.memberId)
    const isPatternShown = stored === undefined || subscribedTopics({ ...stored, topics: [] }, topics).every(({ name }) => isVisible(name))
    return {
      ...member,
      topics: member.topics.filter(isVisible),
      // Hide the pattern if it matches a topic that the caller may not see, because the pattern can reveal that topic's name.
      topicPattern: isPatternShown ? member.topicPattern : '',
      assignment: member.assignment.filter(isShown),
      target: member.target.filter(isShown),
      revoking: member.revoking.filter(isShown),
      // Include a classic member's opaque data only if the caller may see all topics of the group, because the data can name any of them.
      ...(classic !== undefined && isAllVisible && { classic }),
    }
  })
  return {
    ...description,
    members,
    partitions: description.partitions.filter(isShown),
    filterMismatchTopics: description.filterMismatchTopics.filter(isVisible),
  }
}

function byName(a: Named, b: Named): number {
  return nameOf(a) < nameOf(b) ? -1 : 1
}

type Named = Parameters<typeof nameOf>[0]

function classicDescription(member: JoinedMember, { classic }: LiveGroup, { groups, runtime }: GroupLagDeps): MemberDescription {
  const { memberId, instanceId, clientId, peer, sessionTimeoutMs, rebalanceTimeoutMs, assignment } = member
  const { generation, protocolType, protocol } = classic.state
  const metadata = metadataOf(member, protocol)
  const isConsumer = protocolType === CONSUMER_PROTOCOL
  const assigned = (isConsumer ? readAssignment(assignment) : []).flatMap(({ topic, partitions }) => {
    const topicId = groups.topics.byName(topic)?.topicId
    return topicId === undefined ? [] : [{ topic, topicId: encodeTopicId(topicId), assignedEpoch: generation, partitions: [...partitions] }]
  })
  return {
    memberId,
    instanceId,
    clientId,
    peer,
    memberEpoch: generation,
    topics: isConsumer ? readSubscription(metadata).sort() : [],
    topicPattern: '',
    assignor: protocol,
    assignment: assigned,
    target: assigned,
    revoking: [],
    pendingPartitions: 0,
    idle: isConsumer && assigned.length === 0,
    away: false,
    rackId: '',
    silentMs: Math.round(classic.silentMs(memberId, runtime.clock.monotonic())),
    sessionTimeoutMs,
    rebalanceTimeoutMs,
    kafka: true,
    classic: { metadata, assignment },
  }
}

function memberDescription(member: Member, { sessions }: LiveGroup, { groups, runtime }: GroupLagDeps): MemberDescription {
  const { memberId, instanceId, clientId, epoch, topics, topicPattern, assignor, away, rackId, target } = member
  const { sessionTimeoutMs, rebalanceTimeoutMs } = member
  return {
    memberId,
    instanceId,
    clientId,
    peer: sessions.peer(memberId),
    memberEpoch: epoch,
    topics: [...topics],
    topicPattern,
    assignor,
    assignment: assignmentOf(member, groups.topics),
    target: encodeAssignment(
      [...target].map((key) => [key, 0]),
      groups.topics,
    ),
    revoking: assignmentOf(member, groups.topics, true),
    pendingPartitions: pendingOf(member).length,
    idle: target.size === 0,
    away,
    rackId,
    silentMs: Math.round(sessions.silentMs(memberId, runtime.clock.monotonic())),
    sessionTimeoutMs,
    rebalanceTimeoutMs,
    kafka: member.kafka,
  }
}

/** The topic name is empty if the topic was deleted and the partition has no committed offset. */
function groupPartitions({ state }: LiveGroup, topics: TopicView): wire.GroupPartition[] {
  const owners = holdersOf(state, topics)
  const partitions = partitionsOf(state, topics).map((key): wire.GroupPartition => {
    const committed = state.offsets.get(key)
    return {
      topic: topics.byId(topicIdOf(key))?.name ?? committed?.topic ?? '',
      topicId: encodeTopicId(topicIdOf(key)),
      partition: partitionOf(key),
      memberId: owners.get(key) ?? '',
      committedOffset: committed?.offset,
      leaderEpochPlusOne: (committed?.leaderEpoch ?? -1) + 1,
      metadata: committed?.metadata ?? '',
      commitTimeMs: committed?.commitTimeMs ?? 0,
      lastProgressMs: committed?.progressTimeMs ?? 0,
      error: undefined,
    }
  })
  return partitions.sort(byTopicAndPartition)
}

function withLag(description: GroupDescription, lags: GroupLag | undefined): GroupDescription {
  const partitions = description.partitions.map((partition) => {
    const lag = lags?.get(partitionKey(decodeTopicId(partition.topicId), partition.partition))
    if (TidemarkError.is(lag)) return { ...partition, error: toErrorDetail(lag) }
    return { ...partition, ...lag, blockedRecords: lag?.blockedRecords || undefined }
  })
  return { ...description, partitions }
}
