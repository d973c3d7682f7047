/** The consumer group protocol (KIP-848): ConsumerGroupHeartbeat and ConsumerGroupDescribe. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import type { AssignedPartitions } from '../../../../protocol/gen/tidemark/v1/groups.ts'
import { fromErrorDetail } from '../../../../protocol/grpc/error-wire.ts'
import { describeGroups, type GroupDescription, type MemberDescription } from '../../../groups/operations/describe-groups.ts'
import { type KafkaHeartbeatRequest, kafkaHeartbeat } from '../../../groups/operations/kafka-heartbeat.ts'
import { authorizedOperations } from '../access-numbers.ts'
import type { KafkaCall } from '../call.ts'
import { errorFieldsOf, KAFKA_CODE } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { CONSUMER_GROUP_DESCRIBE, CONSUMER_GROUP_HEARTBEAT } from '../schemas/groups.ts'
import { clientHostOf, STATES } from './group-admin.ts'

/** Member epochs that signal leaving the group. A static member uses -2 and may rejoin. */
const LEAVE_EPOCH = -1
const STATIC_LEAVE_EPOCH = -2

/** The first version in which the client generates its own member id. */
const CLIENT_MEMBER_ID_SINCE = 1

/** The `memberType` of a member that uses the consumer protocol. */
const CONSUMER = 1

type HeartbeatMessage = Message<typeof CONSUMER_GROUP_HEARTBEAT.request>

export async function handleConsumerGroupHeartbeat(
  { broker, context, version }: KafkaCall,
  request: HeartbeatMessage,
): Promise<Draft<typeof CONSUMER_GROUP_HEARTBEAT.response>> {
  const { memberEpoch } = request
  try {
    const result = await kafkaHeartbeat(context, broker, {
      group: request.groupId,
      memberId: version < CLIENT_MEMBER_ID_SINCE && memberEpoch === 0 && request.memberId === '' ? undefined : request.memberId,
      memberEpoch: Math.max(0, memberEpoch),
      intent: intentOf(memberEpoch),
      instanceId: request.instanceId ?? undefined,
      rackId: request.rackId ?? undefined,
      topics: request.subscribedTopicNames ?? undefined,
      topicPattern: request.subscribedTopicRegex ?? undefined,
      assignor: request.serverAssignor ?? undefined,
      rebalanceTimeoutMs: request.rebalanceTimeoutMs < 0 ? undefined : request.rebalanceTimeoutMs,
      owned: request.topicPartitions ?? undefined,
    })
    const { memberId, heartbeatIntervalMs, assignment } = result
    if (memberEpoch < 0) return { errorCode: KAFKA_CODE.none, memberId, memberEpoch }
    return {
      errorCode: KAFKA_CODE.none,
      memberId,
      memberEpoch: result.memberEpoch,
      heartbeatIntervalMs,
      assignment: assignment && { topicPartitions: byTopic(assignment) },
    }
  } catch (error) {
    return errorFieldsOf(TidemarkError.from(error), 'group')
  }
}

function intentOf(memberEpoch: number): KafkaHeartbeatRequest['intent'] {
  if (memberEpoch < STATIC_LEAVE_EPOCH) throw new TidemarkError('INVALID_REQUEST', `invalid MemberEpoch ${memberEpoch}`)
  return memberEpoch >= 0 ? 'stay' : memberEpoch === LEAVE_EPOCH ? 'leave' : 'leave-for-a-while'
}

/** Merges the entries of each topic, because clients keep only the last entry of a topic. */
function byTopic(assignment: readonly AssignedPartitions[]) {
  return [...Map.groupBy(assignment, ({ topicId }) => topicId.toString('base64url'))].map(([topicId, bundles]) => ({
    topicId,
    topicName: bundles[0]?.topic ?? '',
    partitions: bundles.flatMap(({ partitions }) => partitions).sort((a, b) => a - b),
  }))
}

type Described = Draft<typeof CONSUMER_GROUP_DESCRIBE.response>['groups'][number]

export async function handleConsumerGroupDescribe(
  { broker, context }: KafkaCall,
  { groupIds, includeAuthorizedOperations }: Message<typeof CONSUMER_GROUP_DESCRIBE.request>,
): Promise<Draft<typeof CONSUMER_GROUP_DESCRIBE.response>> {
  try {
    const { groups: described } = await describeGroups(context, broker, { groups: groupIds, withoutLag: true })
    const operationsOn = (group: string) => (includeAuthorizedOperations ? authorizedOperations(context.access, 'group', group) : undefined)
    return { groups: described.map((one) => ({ ...toDescribedGroup(one), authorizedOperations: operationsOn(one.group) })) }
  } catch (error) {
    return { groups: groupIds.map((groupId) => failedGroup(groupId, TidemarkError.from(error))) }
  }
}

function failedGroup(groupId: string, error: TidemarkError): Described {
  return { ...errorFieldsOf(error, 'group'), groupId, groupState: '', groupEpoch: 0, assignmentEpoch: 0, assignorName: '', members: [] }
}

/**
 * Converts a group for the ConsumerGroupDescribe response. A group with the classic protocol gets GROUP_ID_NOT_FOUND, which makes the
 * client fall back to DescribeGroups.
 */
function toDescribedGroup({ group, error, phase, type, groupEpoch, assignor, members }: GroupDescription): Described {
  if (error !== undefined) return failedGroup(group, fromErrorDetail(error))
  if (type === 'classic') return failedGroup(group, new TidemarkError('GROUP_ID_NOT_FOUND', `group ${group} uses the classic protocol`))
  return {
    errorCode: KAFKA_CODE.none,
    groupId: group,
    groupState: STATES[phase],
    groupEpoch,
    // The two epochs are equal, because the target assignment is recomputed with every group epoch.
    assignmentEpoch: groupEpoch,
    assignorName: assignor || 'uniform',
    members: members.map(toDescribedMember),
  }
}

function toDescribedMember(member: MemberDescription): Described['members'][number] {
  const { memberId, instanceId, rackId, memberEpoch, clientId, topics, topicPattern, assignment, target } = member
  return {
    memberId,
    instanceId: instanceId || null,
    rackId: rackId || null,
    memberEpoch,
    clientId,
    clientHost: clientHostOf(member),
    subscribedTopicNames: topics,
    subscribedTopicRegex: topicPattern || null,
    assignment: { topicPartitions: byTopic(assignment) },
    targetAssignment: { topicPartitions: byTopic(target) },
    memberType: CONSUMER,
  }
}
