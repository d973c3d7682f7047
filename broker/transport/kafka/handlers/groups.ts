/** Members of consumer groups: JoinGroup, SyncGroup, Heartbeat and LeaveGroup. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import { heartbeatGroup, joinGroup, type JoinGroupResult, leaveGroup, syncGroup } from '../../../groups/operations/classic-groups.ts'
import type { Call } from '../connection.ts'
import { KAFKA_CODE, kafkaCodeOf } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { HEARTBEAT, JOIN_GROUP, LEAVE_GROUP, SYNC_GROUP } from '../schemas/groups.ts'

/** From here on a new member is given an id first, and joins with it. */
const COMES_BACK = 4

/** From here on a leader can be told that there is nothing for it to divide. */
const KNOWS_SKIPPING = 9

/** From here on there may be no protocol, as beside an error. */
const KNOWS_NO_PROTOCOL = 7

/** From here on a member has to say which protocol it divides the work by. */
const NAMES_PROTOCOL = 5

/** From here on several members can leave at once, as when an operator removes them. */
const LEAVES_TOGETHER = 3

export async function handleJoinGroup(call: Call, request: Message<typeof JOIN_GROUP.request>): Promise<Draft<typeof JOIN_GROUP.response>> {
  const { broker, context, version } = call
  const { groupId, memberId, groupInstanceId, sessionTimeoutMs, rebalanceTimeoutMs, protocolType, protocols } = request
  const nothing = { protocolName: version < KNOWS_NO_PROTOCOL ? '' : null, leader: '', memberId, members: [] }
  try {
    await broker.lazyGroups.load()
    const result = await joinGroup(context, broker, {
      group: groupId,
      memberId,
      instanceId: groupInstanceId ?? '',
      comesBack: version >= COMES_BACK,
      sessionTimeoutMs,
      // The first version has one timeout for both. Some clients say 0 where they mean nothing: it would leave the others no time to come.
      rebalanceTimeoutMs: rebalanceTimeoutMs > 0 ? rebalanceTimeoutMs : sessionTimeoutMs,
      protocolType,
      protocols: protocols.map(({ name, metadata }) => ({ name, metadata: Buffer.from(metadata) })),
    })
    return result.joined === undefined
      ? { ...nothing, errorCode: KAFKA_CODE.memberIdRequired, memberId: result.memberId }
      : joinedAs(result, result.joined, version)
  } catch (error) {
    return { ...nothing, errorCode: groupCodeOf(error) }
  }
}

function joinedAs(
  { memberId, replacedId = '' }: JoinGroupResult,
  { generation, protocolType, protocol, leaderId, isAssigned, members }: NonNullable<JoinGroupResult['joined']>,
  version: number,
): Draft<typeof JOIN_GROUP.response> {
  const hasNothingToDivide = isAssigned && leaderId === memberId
  // Who does not take itself for the leader divides nothing.
  const isLedByFormer = hasNothingToDivide && version < KNOWS_SKIPPING
  return {
    errorCode: KAFKA_CODE.none,
    generationId: generation,
    protocolType,
    protocolName: protocol,
    leader: isLedByFormer ? replacedId : leaderId,
    skipAssignment: hasNothingToDivide,
    memberId,
    members: isLedByFormer ? [] : members.map((member) => ({ ...member, groupInstanceId: member.instanceId || null })),
  }
}

export async function handleSyncGroup(
  { broker, context, version }: Call,
  { groupId, generationId, memberId, groupInstanceId, protocolType, protocolName, assignments }: Message<typeof SYNC_GROUP.request>,
): Promise<Draft<typeof SYNC_GROUP.response>> {
  try {
    if (version >= NAMES_PROTOCOL && (protocolType === null || protocolName === null))
      throw new TidemarkError('INCONSISTENT_GROUP_PROTOCOL', 'the member does not say which protocol it follows')
    await broker.lazyGroups.load()
    const answer = await syncGroup(context, broker, {
      group: groupId,
      generation: generationId,
      memberId,
      instanceId: groupInstanceId ?? '',
      protocolType: protocolType ?? undefined,
      protocol: protocolName ?? undefined,
      assignments: new Map(assignments.map((one) => [one.memberId, Buffer.from(one.assignment)])),
    })
    return { errorCode: KAFKA_CODE.none, protocolType: answer.protocolType, protocolName: answer.protocol, assignment: answer.assignment }
  } catch (error) {
    return { errorCode: groupCodeOf(error), assignment: Buffer.alloc(0) }
  }
}

export async function handleHeartbeat(
  { broker, context }: Call,
  { groupId, generationId, memberId, groupInstanceId }: Message<typeof HEARTBEAT.request>,
): Promise<Draft<typeof HEARTBEAT.response>> {
  try {
    await broker.lazyGroups.load()
    await heartbeatGroup(context, broker, { group: groupId, generation: generationId, memberId, instanceId: groupInstanceId ?? '' })
    return { errorCode: KAFKA_CODE.none }
  } catch (error) {
    return { errorCode: groupCodeOf(error) }
  }
}

export async function handleLeaveGroup(
  { broker, context, version }: Call,
  { groupId, memberId, members }: Message<typeof LEAVE_GROUP.request>,
): Promise<Draft<typeof LEAVE_GROUP.response>> {
  const leaving = version < LEAVES_TOGETHER ? [{ memberId, groupInstanceId: null }] : members
  try {
    await broker.lazyGroups.load()
    const errors = await leaveGroup(context, broker, {
      group: groupId,
      members: leaving.map((one) => ({ memberId: one.memberId, instanceId: one.groupInstanceId ?? '' })),
    })
    const codes = errors.map((error) => (error === undefined ? KAFKA_CODE.none : groupCodeOf(error)))
    return {
      errorCode: version < LEAVES_TOGETHER ? (codes[0] ?? KAFKA_CODE.none) : KAFKA_CODE.none,
      members: leaving.map((one, at) => ({ ...one, errorCode: codes[at] ?? KAFKA_CODE.none })),
    }
  } catch (error) {
    return { errorCode: groupCodeOf(error) }
  }
}

export function groupCodeOf(error: unknown): number {
  return kafkaCodeOf(TidemarkError.from(error), 'group')
}
