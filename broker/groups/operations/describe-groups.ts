/** DescribeGroups: the members, assignments, committed offsets and lag of groups. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { validateGroupId } from '../../../protocol/naming/names.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { type TopicFilter, visibleTo } from '../../access/topic-visibility.ts'
import { checkCount } from '../../limits/request-checks.ts'
import { type AssignedPartitions, assignmentOf, bundlesOf } from '../assigned-partitions.ts'
import { type JoinedMember, metadataOf } from '../classic-state.ts'
import { CONSUMER_PROTOCOL, readAssignment, readSubscription } from '../consumer-protocol.ts'
import { filterMismatchTopics } from '../active-filters.ts'
import { groupConfigOf } from '../group-config.ts'
import { type Member, nameOf, pendingOf, type StoredOffset } from '../group-state.ts'
import type { GroupLag, PartitionLag } from '../lag.ts'
import type { GroupType, LiveGroup } from '../live-group.ts'
import { partitionKey, partitionOf, topicIdOf } from '../partition-keys.ts'
import { holdersOf } from '../readers.ts'
import { groupAssignor } from '../reconcile.ts'
import { subscribedTopics, type TopicView } from '../topic-view.ts'
import type { GroupLagDeps } from './group-lag.ts'
import { partitionsOf, recentLags } from './group-lag.ts'
import { checkKnown, GROUPS_PER_REQUEST_MAX, type GroupStateName, stateNameOf } from './groups.ts'

export interface MemberDescription {
  readonly memberId: string
  /** The instance id of a static member. Undefined for a dynamic member. */
  readonly instanceId: string | undefined
  readonly clientId: string
  /** The remote address of the member's connection. Undefined if this coordinator has not received a heartbeat from it yet. */
  readonly peer: string | undefined
  readonly memberEpoch: number
  readonly topics: readonly string[]
  readonly topicPattern: string | undefined
  readonly assignor: string
  readonly assignment: readonly AssignedPartitions[]
  /** The target assignment. Other members may still own some of these partitions. */
  readonly target: readonly AssignedPartitions[]
  /** Revoked partitions that the member has not released yet. */
  readonly revoking: readonly AssignedPartitions[]
  /** The number of target partitions that other members have not released yet. */
  readonly pendingCount: number
  /** True if the member's target assignment is empty. */
  readonly isIdle: boolean
  /** True for a static member that has left temporarily. */
  readonly isAway: boolean
  /** The rack that a Kafka consumer reported. */
  readonly rackId: string | undefined
  /** The time since the member's last heartbeat. */
  readonly silentMs: number
  readonly sessionTimeoutMs: number
  readonly rebalanceTimeoutMs: number
  /** True if the member is a Kafka consumer. Kafka consumers keep consuming while the group is paused. */
  readonly isKafka: boolean
  /** The opaque protocol metadata and assignment of a classic member. */
  readonly classic?: { readonly metadata: Buffer; readonly assignment: Buffer }
}

/** The committed offset and lag of a group in one partition. */
export interface GroupPartition {
  /** The topic name. Undefined if the topic was deleted and the partition has no committed offset. */
  readonly topic: string | undefined
  readonly topicId: string
  readonly partition: number
  /** The partition's owner. */
  readonly memberId: string | undefined
  readonly committed: StoredOffset | undefined
  /** The group's lag in this partition, or the error if the request to the partition leader failed. Undefined if lag was not requested. */
  readonly lag: PartitionLag | TidemarkError | undefined
}

export interface GroupDescription {
  readonly group: string
  readonly error: TidemarkError | undefined
  readonly state: GroupStateName
  readonly type: GroupType
  /** The protocol type of a classic group. Undefined if the group has no classic members. */
  readonly protocolType: string | undefined
  /** The group's assignor or, for a classic group, the protocol that its members selected. Undefined for an empty group. */
  readonly assignor: string | undefined
  readonly groupEpoch: number
  /** The members, sorted by instance id (static members) or member id (dynamic members). */
  readonly members: readonly MemberDescription[]
  /** Partitions that are assigned or have a committed offset, sorted by topic and partition. */
  readonly partitions: readonly GroupPartition[]
  /** When the group became empty, in milliseconds since the Unix epoch. Undefined if the group has members. */
  readonly emptySinceMs: number | undefined
  /** The id of this node. */
  readonly coordinatorId: number
  /** Whether delivery to the group is paused. Kafka consumers keep consuming regardless. */
  readonly isPaused: boolean
  /** The topics for which members wait, because others read them with a different filter. */
  readonly filterMismatchTopics: string[]
}

/**
 * Returns one description per group, in order, omitting topics that the caller may not describe. `withoutLag` skips the requests to
 * partition leaders.
 */
export async function describeGroups(
  context: RequestContext,
  broker: GroupLagDeps,
  { groups, withoutLag }: { readonly groups: readonly string[]; readonly withoutLag: boolean },
): Promise<GroupDescription[]> {
  broker.checkServing()
  checkCount('groups', groups.length, GROUPS_PER_REQUEST_MAX)
  const described = await Promise.all(groups.map((group) => describeGroup(context, broker, group)))
  if (withoutLag) return described.map(({ description }) => description)
  const lags = await recentLags(
    broker,
    described.flatMap(({ live }) => live ?? []),
  )
  return described.map(({ description }) => withLag(description, lags.get(description.group)))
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
    error,
    state: 'empty',
    type: 'classic',
    protocolType: undefined,
    assignor: undefined,
    groupEpoch: 0,
    members: [],
    partitions: [],
    emptySinceMs: undefined,
    coordinatorId,
    isPaused: false,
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
    state: stateNameOf(live),
    type: live.type,
    protocolType: isClassic ? classic.state.protocolType : undefined,
    assignor: isClassic ? classic.state.protocol : members.length === 0 ? undefined : groupAssignor(members),
    groupEpoch: Math.max(state.epoch, classic.state.generation),
    members: isClassic
      ? [...classic.members.values()].sort(byName).map((member) => classicDescription(member, live, broker))
      : members.map((member) => memberDescription(member, live, broker)),
    partitions: groupPartitions(live, broker.groups.topics),
    emptySinceMs: state.emptySinceMs || undefined,
    coordinatorId: broker.config.nodeId,
    isPaused: groupConfigOf(broker.view.image, state.group).paused,
    filterMismatchTopics: filterMismatchTopics(live.state.members, broker.groups.topics),
  }
}

function redacted(description: GroupDescription, { state }: LiveGroup, { groups }: GroupLagDeps, isVisible: TopicFilter): GroupDescription {
  const { topics } = groups
  const isShown = ({ topic }: { readonly topic: string | undefined }): boolean => topic === undefined || isVisible(topic)
  const isAllVisible = description.partitions.every(isShown) && description.members.every((member) => member.topics.every(isVisible))
  const members = description.members.map(({ classic, ...member }): MemberDescription => {
    const stored = state.members.get(member.memberId)
    const isPatternShown = stored === undefined || subscribedTopics({ ...stored, topics: [] }, topics).every(({ name }) => isVisible(name))
    return {
      ...member,
      topics: member.topics.filter(isVisible),
      // Hide the pattern if it matches a topic that the caller may not see, because the pattern can reveal that topic's name.
      topicPattern: isPatternShown ? member.topicPattern : undefined,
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
    return topicId === undefined ? [] : [{ topic, topicId, assignedEpoch: generation, partitions }]
  })
  return {
    memberId,
    instanceId: instanceId || undefined,
    clientId,
    peer: peer || undefined,
    memberEpoch: generation,
    topics: isConsumer ? readSubscription(metadata).sort() : [],
    topicPattern: undefined,
    assignor: protocol,
    assignment: assigned,
    target: assigned,
    revoking: [],
    pendingCount: 0,
    isIdle: isConsumer && assigned.length === 0,
    isAway: false,
    rackId: undefined,
    silentMs: Math.round(classic.silentMs(memberId, runtime.clock.monotonic())),
    sessionTimeoutMs,
    rebalanceTimeoutMs,
    isKafka: true,
    classic: { metadata, assignment },
  }
}

function memberDescription(member: Member, { sessions }: LiveGroup, { groups, runtime }: GroupLagDeps): MemberDescription {
  const { memberId, instanceId, clientId, epoch, topics, topicPattern, assignor, away, rackId, target } = member
  const { sessionTimeoutMs, rebalanceTimeoutMs } = member
  return {
    memberId,
    instanceId: instanceId || undefined,
    clientId,
    peer: sessions.peer(memberId) || undefined,
    memberEpoch: epoch,
    topics,
    topicPattern: topicPattern || undefined,
    assignor,
    assignment: assignmentOf(member, groups.topics),
    target: bundlesOf(
      [...target].map((key) => [key, 0]),
      groups.topics,
    ),
    revoking: assignmentOf(member, groups.topics, true),
    pendingCount: pendingOf(member).length,
    isIdle: target.size === 0,
    isAway: away,
    rackId: rackId || undefined,
    silentMs: Math.round(sessions.silentMs(memberId, runtime.clock.monotonic())),
    sessionTimeoutMs,
    rebalanceTimeoutMs,
    isKafka: member.kafka,
  }
}

function groupPartitions({ state }: LiveGroup, topics: TopicView): GroupPartition[] {
  const owners = holdersOf(state, topics)
  const partitions = partitionsOf(state, topics).map((key): GroupPartition => {
    const topicId = topicIdOf(key)
    const committed = state.offsets.get(key)
    const topic = topics.byId(topicId)?.name ?? committed?.topic
    return { topic, topicId, partition: partitionOf(key), memberId: owners.get(key), committed, lag: undefined }
  })
  return partitions.sort((a, b) => (a.topic === b.topic ? a.partition - b.partition : (a.topic ?? '') < (b.topic ?? '') ? -1 : 1))
}

function withLag(description: GroupDescription, lags: GroupLag | undefined): GroupDescription {
  const partitions = description.partitions.map((partition) => ({
    ...partition,
    lag: lags?.get(partitionKey(partition.topicId, partition.partition)),
  }))
  return { ...description, partitions }
}
