/** The classic group protocol: JoinGroup, SyncGroup, Heartbeat and LeaveGroup. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import { withRetries } from '../../../../protocol/retry.ts'
import { heartbeatGroup, type JoinGroupResult, joinGroup, leaveGroup, syncGroup } from '../../../groups/operations/classic-groups.ts'
import type { KafkaCall } from '../call.ts'
import { KAFKA_CODE, kafkaCodeOf } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { HEARTBEAT, JOIN_GROUP, LEAVE_GROUP, SYNC_GROUP } from '../schemas/groups.ts'

/** The first JoinGroup version in which a new member gets MEMBER_ID_REQUIRED and joins again with the assigned id. */
const MEMBER_ID_REQUIRED_SINCE = 4

/** The first JoinGroup version with `skipAssignment` for the group leader. */
const SKIP_ASSIGNMENT_SINCE = 9

/** The first JoinGroup version in which the protocol name may be null, as in an error response. */
const NULL_PROTOCOL_SINCE = 7

/** The first SyncGroup version in which the member must send its protocol type and name. */
const SYNC_PROTOCOL_SINCE = 5

/** The first LeaveGroup version that can remove several members, as admin tools do. */
const BATCHED_LEAVE_SINCE = 3

/** How long JoinGroup waits for a coordinator that is loading, as on a new cluster. kafkajs reports that error as a consumer crash. */
const LOAD_WAIT_MS = 2000

export async function handleJoinGroup(
  call: KafkaCall,
  request: Message<typeof JOIN_GROUP.request>,
): Promise<Draft<typeof JOIN_GROUP.response>> {
  const { broker, context, version } = call
  const { groupId, memberId, groupInstanceId, sessionTimeoutMs, rebalanceTimeoutMs, protocolType, protocols } = request
  const empty = { protocolName: version < NULL_PROTOCOL_SINCE ? '' : null, leader: '', memberId, members: [] }
  try {
    const joining = {
      group: groupId,
      memberId,
      instanceId: groupInstanceId ?? '',
      requiresKnownMemberId: version >= MEMBER_ID_REQUIRED_SINCE,
      sessionTimeoutMs,
      // Version 0 has no rebalance timeout, and some clients send 0 for unset. A timeout of 0 would leave other members no time to rejoin.
      rebalanceTimeoutMs: rebalanceTimeoutMs > 0 ? rebalanceTimeoutMs : sessionTimeoutMs,
      protocolType,
      protocols: protocols.map(({ name, metadata }) => ({ name, metadata: Buffer.from(metadata) })),
    }
    const deadlineMs = broker.runtime.clock.monotonic() + LOAD_WAIT_MS
    const result = await withRetries(broker.runtime, deadlineMs, context.signal, () => joinGroup(context, broker, joining), {
      shouldRetry: ({ code }) => code === 'COORDINATOR_LOAD_IN_PROGRESS',
    })
    return result.joined === undefined
      ? { ...empty, errorCode: KAFKA_CODE.memberIdRequired, memberId: result.memberId }
      : toJoinResponse(result, result.joined, version)
  } catch (error) {
    return { ...empty, errorCode: groupCodeOf(error) }
  }
}

function toJoinResponse(
  { memberId, replacedId = '' }: JoinGroupResult,
  { generation, protocolType, protocol, leaderId, isAssigned, members }: NonNullable<JoinGroupResult['joined']>,
  version: number,
): Draft<typeof JOIN_GROUP.response> {
  const skipAssignment = isAssigned && leaderId === memberId
  // A static member that rejoins as the leader of an already assigned group must not compute a new assignment. Older versions have no
  // `skipAssignment` field, so the member's previous id is reported as the leader instead.
  const hidesLeadership = skipAssignment && version < SKIP_ASSIGNMENT_SINCE
  return {
    errorCode: KAFKA_CODE.none,
    generationId: generation,
    protocolType,
    protocolName: protocol,
    leader: hidesLeadership ? replacedId : leaderId,
    skipAssignment,
    memberId,
    members: hidesLeadership ? [] : members.map((member) => ({ ...member, groupInstanceId: member.instanceId || null })),
  }
}

export async function handleSyncGroup(
  { broker, context, version }: KafkaCall,
  { groupId, generationId, memberId, groupInstanceId, protocolType, protocolName, assignments }: Message<typeof SYNC_GROUP.request>,
): Promise<Draft<typeof SYNC_GROUP.response>> {
  try {
    if (version >= SYNC_PROTOCOL_SINCE && (protocolType === null || protocolName === null))
      throw new TidemarkError('INCONSISTENT_GROUP_PROTOCOL', 'the SyncGroup request has no protocol type or protocol name')
    const result = await syncGroup(context, broker, {
      group: groupId,
      generation: generationId,
      memberId,
      instanceId: groupInstanceId ?? '',
      protocolType: protocolType ?? undefined,
      protocol: protocolName ?? undefined,
      assignments: new Map(assignments.map((one) => [one.memberId, Buffer.from(one.assignment)])),
    })
    return { errorCode: KAFKA_CODE.none, protocolType: result.protocolType, protocolName: result.protocol, assignment: result.assignment }
  } catch (error) {
    return { errorCode: groupCodeOf(error), assignment: Buffer.alloc(0) }
  }
}

export async function handleHeartbeat(
  { broker, context }: KafkaCall,
  { groupId, generationId, memberId, groupInstanceId }: Message<typeof HEARTBEAT.request>,
): Promise<Draft<typeof HEARTBEAT.response>> {
  try {
    await heartbeatGroup(context, broker, { group: groupId, generation: generationId, memberId, instanceId: groupInstanceId ?? '' })
    return { errorCode: KAFKA_CODE.none }
  } catch (error) {
    return { errorCode: groupCodeOf(error) }
  }
}

export async function handleLeaveGroup(
  { broker, context, version }: KafkaCall,
  { groupId, memberId, members }: Message<typeof LEAVE_GROUP.request>,
): Promise<Draft<typeof LEAVE_GROUP.response>> {
  const leaving = version < BATCHED_LEAVE_SINCE ? [{ memberId, groupInstanceId: null }] : members
  try {
    const errors = await leaveGroup(context, broker, {
      group: groupId,
      members: leaving.map((one) => ({ memberId: one.memberId, instanceId: one.groupInstanceId ?? '' })),
    })
    const codes = errors.map((error) => (error === undefined ? KAFKA_CODE.none : groupCodeOf(error)))
    return {
      errorCode: version < BATCHED_LEAVE_SINCE ? (codes[0] ?? KAFKA_CODE.none) : KAFKA_CODE.none,
      members: leaving.map((one, at) => ({ ...one, errorCode: codes[at] ?? KAFKA_CODE.none })),
    }
  } catch (error) {
    return { errorCode: groupCodeOf(error) }
  }
}

export function groupCodeOf(error: unknown): number {
  return kafkaCodeOf(TidemarkError.from(error), 'group')
}
