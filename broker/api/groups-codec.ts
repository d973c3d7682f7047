/** Converts between the messages of the `Groups` service and the types of its operations. Loaded lazily with the service. */
import { fromErrorDetail, toErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import {
  type AssignedPartitions as AssignedPartitionsMessage,
  type CommitOffsetsRequest as CommitOffsetsRequestMessage,
  type CommitOffsetsResponse,
  type DeleteGroupsRequest,
  type DeleteGroupsResponse,
  type DeleteOffsetsResponse,
  type DescribeGroupsResponse,
  type FetchOffsetsRequest as FetchOffsetsRequestMessage,
  type FetchOffsetsResponse,
  type FindCoordinatorsResponse,
  type GroupPartition as GroupPartitionMessage,
  GroupState,
  HeartbeatIntent,
  type HeartbeatRequest as HeartbeatRequestMessage,
  type HeartbeatResponse,
  type ListGroupsRequest,
  type ListGroupsResponse,
  type MemberDescription as MemberDescriptionMessage,
  type ResetOffsetsRequest as ResetOffsetsRequestMessage,
  type ResetOffsetsResponse,
} from '../../protocol/gen/tidemark/v1/groups.ts'
import { OffsetPosition } from '../../protocol/gen/tidemark/v1/log.ts'
import type { AssignedPartitions } from '../groups/assigned-partitions.ts'
import type { CommitResult } from '../groups/offsets.ts'
import type { GroupDescription, GroupPartition, MemberDescription } from '../groups/operations/describe-groups.ts'
import type {
  CommitOffsetsRequest,
  CommittedOffsets,
  DeletedOffset,
  FetchOffsetsRequest,
  GroupCoordinator,
  GroupList,
  GroupResult,
  GroupStateName,
} from '../groups/operations/groups.ts'
import type { HeartbeatRequest } from '../groups/operations/heartbeat-request.ts'
import type { HeartbeatResult } from '../groups/operations/heartbeat-response.ts'
import type { ResetOffsetsRequest, ResetOffsetsResult, ResetTarget } from '../groups/operations/reset-offsets.ts'

export function encodeCoordinators(coordinators: readonly GroupCoordinator[]): FindCoordinatorsResponse {
  return {
    coordinators: coordinators.map(({ group, error, node }) => ({
      group,
      error: toErrorDetail(error),
      ...(node ?? { partition: -1, nodeId: -1, host: '', port: 0 }),
    })),
  }
}

/** Decodes a group member's heartbeat. Throws `INVALID_REQUEST` for an unknown intent (such as stay or leave) or a malformed topic id. */
export function decodeHeartbeatRequest(message: HeartbeatRequestMessage): HeartbeatRequest {
  return {
    group: message.group,
    memberId: message.memberId,
    memberEpoch: message.memberEpoch,
    intent: decodeIntent(message.intent),
    instanceId: message.instanceId || undefined,
    clientId: message.clientId || undefined,
    topics: message.topics,
    topicPattern: message.topicPattern || undefined,
    assignor: message.assignor || undefined,
    sessionTimeoutMs: message.sessionTimeoutMs || undefined,
    rebalanceTimeoutMs: message.rebalanceTimeoutMs || undefined,
    owned: message.owned.map(({ topicId, partitions }) => ({ topicId: decodeTopicId(topicId), partitions })),
    maxWaitMs: message.maxWaitMs,
    lastPaused: message.paused,
    filterHash: message.filterHash,
  }
}

function decodeIntent(intent: HeartbeatIntent): HeartbeatRequest['intent'] {
  switch (intent) {
    case HeartbeatIntent.STAY:
      return 'stay'
    case HeartbeatIntent.LEAVE:
      return 'leave'
    case HeartbeatIntent.LEAVE_FOR_A_WHILE:
      return 'leave-for-a-while'
    default:
      throw new TidemarkError('INVALID_REQUEST', `unknown intent ${String(intent)}`)
  }
}

export function encodeHeartbeatResult(heartbeat: HeartbeatResult): HeartbeatResponse {
  const { isIdle, isPaused, hasFilterMismatch, pendingCount, assignment, unknownTopics, ...result } = heartbeat
  return {
    ...result,
    assignment: assignment.map(encodeAssignedPartitions),
    idle: isIdle,
    paused: isPaused,
    filterMismatch: hasFilterMismatch || undefined,
    pendingPartitions: pendingCount,
    unknownTopics: [...unknownTopics],
  }
}

function encodeAssignedPartitions({ topic, topicId, assignedEpoch, partitions }: AssignedPartitions): AssignedPartitionsMessage {
  return { topic, topicId: encodeTopicId(topicId), assignedEpoch, partitions: [...partitions] }
}

export function decodeCommitOffsetsRequest(
  message: CommitOffsetsRequestMessage,
): CommitOffsetsRequest & Pick<CommitOffsetsRequestMessage, 'transaction'> {
  return {
    group: message.group,
    memberId: message.memberId || undefined,
    instanceId: message.instanceId || undefined,
    partitions: message.partitions.map(({ topicId, leaderEpochPlusOne, ...partition }) => ({
      ...partition,
      topicId: decodeOptionalTopicId(topicId),
      leaderEpoch: leaderEpochPlusOne - 1,
    })),
    mayGoBack: message.rewind,
    transaction: message.transaction,
  }
}

export function encodeCommitResults(results: readonly CommitResult[]): CommitOffsetsResponse {
  return { partitions: results.map(({ error, ...result }) => ({ ...result, error: toErrorDetail(error) })) }
}

export function decodeFetchOffsetsRequest({ group, memberId, partitions }: FetchOffsetsRequestMessage): FetchOffsetsRequest {
  return {
    group,
    memberId: memberId || undefined,
    partitions: partitions.map((requested) => ({ ...requested, topicId: decodeOptionalTopicId(requested.topicId) })),
  }
}

export function encodeFetchOffsetsRequest({ group, memberId = '', partitions }: FetchOffsetsRequest): FetchOffsetsRequestMessage {
  return { group, memberId, partitions: partitions.map((requested) => ({ ...requested, topicId: encodeTopicId(requested.topicId) })) }
}

export function encodeCommittedOffsets({ partitions, version }: CommittedOffsets): FetchOffsetsResponse {
  return {
    partitions: partitions.map(({ topic, topicId, partition, error, committed }) => ({
      topic,
      topicId: encodeTopicId(topicId),
      partition,
      error: toErrorDetail(error),
      offset: committed?.offset,
      leaderEpochPlusOne: (committed?.leaderEpoch ?? -1) + 1,
      metadata: committed?.metadata ?? '',
      commitTimeMs: committed?.commitTimeMs ?? 0,
    })),
    version,
  }
}

export function decodeCommittedOffsets({ partitions, version }: FetchOffsetsResponse): CommittedOffsets {
  return {
    partitions: partitions.map(({ topic, topicId, partition, error, offset, leaderEpochPlusOne, metadata, commitTimeMs }) => ({
      topic,
      topicId: decodeOptionalTopicId(topicId),
      partition,
      error: fromErrorDetail(error),
      committed: offset === undefined ? undefined : { offset, leaderEpoch: leaderEpochPlusOne - 1, metadata, commitTimeMs },
    })),
    version,
  }
}

const STATES: Readonly<Record<GroupStateName, GroupState>> = {
  empty: GroupState.EMPTY,
  stable: GroupState.STABLE,
  reconciling: GroupState.RECONCILING,
  joining: GroupState.RECONCILING,
  syncing: GroupState.RECONCILING,
}

/**
 * Converts the group states of the request's filter to their internal names. A state from a newer version stays numeric, so it matches no
 * group.
 */
export function decodeListGroupsRequest({ states }: ListGroupsRequest): string[] {
  return states.flatMap((requested) => {
    const names = Object.entries(STATES).flatMap(([name, state]) => (state === requested ? [name] : []))
    return names.length === 0 ? [String(requested)] : names
  })
}

export function encodeGroupList({ groups, loadingPartitions }: GroupList): ListGroupsResponse {
  return {
    groups: groups.map(({ isPaused, ...group }) => ({ ...group, state: STATES[group.state], topics: [...group.topics], paused: isPaused })),
    loadingPartitions: [...loadingPartitions],
  }
}

export function encodeGroupDescriptions(groups: readonly GroupDescription[]): DescribeGroupsResponse {
  return {
    groups: groups.map(({ error, state, assignor = '', members, partitions, emptySinceMs = 0, isPaused, ...group }) => ({
      ...group,
      paused: isPaused,
      error: toErrorDetail(error),
      state: STATES[state],
      assignor,
      members: members.map(encodeMember),
      partitions: partitions.map(encodeGroupPartition),
      emptySinceMs,
    })),
  }
}

function encodeMember({
  instanceId = '',
  peer = '',
  topics,
  topicPattern = '',
  assignment,
  revoking,
  pendingCount,
  isIdle,
  isAway,
  isKafka,
  ...member
}: MemberDescription): MemberDescriptionMessage {
  return {
    ...member,
    instanceId,
    peer,
    topics: [...topics],
    topicPattern,
    assignment: assignment.map(encodeAssignedPartitions),
    revoking: revoking.map(encodeAssignedPartitions),
    pendingPartitions: pendingCount,
    idle: isIdle,
    away: isAway,
    kafka: isKafka,
  }
}

function encodeGroupPartition({ topic = '', topicId, partition, memberId = '', committed, lag }: GroupPartition): GroupPartitionMessage {
  const known = TidemarkError.is(lag) ? undefined : lag
  return {
    topic,
    topicId: encodeTopicId(topicId),
    partition,
    memberId,
    committedOffset: committed?.offset,
    leaderEpochPlusOne: (committed?.leaderEpoch ?? -1) + 1,
    metadata: committed?.metadata ?? '',
    commitTimeMs: committed?.commitTimeMs ?? 0,
    error: TidemarkError.is(lag) ? toErrorDetail(lag) : undefined,
    logStartOffset: known?.logStartOffset,
    highWatermark: known?.highWatermark,
    lagRecords: known?.lagRecords,
    blockedRecords: known?.blockedRecords || undefined,
    lagMs: known?.lagMs,
    noProgressMs: known?.noProgressMs,
    lastProgressMs: committed?.progressTimeMs ?? 0,
  }
}

/** Decodes a request to reset a group's offsets. Throws `INVALID_REQUEST` if the target position is missing or invalid. */
export function decodeResetOffsetsRequest({ group, topics, dryRun, target, asOfVersion }: ResetOffsetsRequestMessage): ResetOffsetsRequest {
  return { group, topics, target: decodeResetTarget(target), isDryRun: dryRun, asOfVersion }
}

function decodeResetTarget(target: ResetOffsetsRequestMessage['target']): ResetTarget {
  switch (target?.$case) {
    case undefined:
      throw new TidemarkError('INVALID_REQUEST', 'a reset needs a target: an offset, a time, a shift or another group')
    case 'position':
      if (target.value === OffsetPosition.EARLIEST) return { kind: 'earliest' }
      if (target.value === OffsetPosition.LATEST) return { kind: 'latest' }
      throw new TidemarkError('INVALID_REQUEST', 'the position of a reset must be earliest or latest')
    case 'timestampMs':
      return { kind: 'timestamp', timestampMs: target.value }
    case 'shift':
      return { kind: 'shift', by: target.value }
    case 'offsets':
    case 'previous':
      return { kind: 'offsets', partitions: target.value.partitions }
    case 'fromGroup':
      return { kind: 'group', group: target.value }
  }
}

export function encodeResetResults(results: readonly ResetOffsetsResult[]): ResetOffsetsResponse {
  return {
    partitions: results.map(({ topicId, error, offset = 0, isClamped, memberId = '', ...rest }) => ({
      ...rest,
      topicId: encodeTopicId(topicId),
      error: toErrorDetail(error),
      offset,
      clamped: isClamped,
      memberId,
    })),
  }
}

export function decodeDeleteGroupsRequest({ groups, asOfVersions }: DeleteGroupsRequest) {
  return groups.map((group, index) => ({ group, asOfVersion: asOfVersions[index] }))
}

export function encodeGroupResults(results: readonly GroupResult[]): DeleteGroupsResponse {
  return { groups: results.map(({ group, error }) => ({ group, error: toErrorDetail(error) })) }
}

export function encodeDeletedOffsets(offsets: readonly DeletedOffset[]): DeleteOffsetsResponse {
  return {
    partitions: offsets.map(({ topic, partition = -1, error, offset = 0 }) => ({ topic, partition, error: toErrorDetail(error), offset })),
  }
}

/** Converts a binary topic id to base64url. Throws `INVALID_REQUEST` unless the id has 16 bytes. */
function decodeTopicId(topicId: Buffer): string {
  if (topicId.length !== 16) throw new TidemarkError('INVALID_REQUEST', `a topic id must have 16 bytes, not ${topicId.length}`)
  return topicId.toString('base64url')
}

/** An empty id becomes undefined, which matches any topic with the given name. */
function decodeOptionalTopicId(topicId: Buffer): string | undefined {
  return topicId.length === 0 ? undefined : decodeTopicId(topicId)
}

function encodeTopicId(topicId = ''): Buffer {
  return Buffer.from(topicId, 'base64url')
}
