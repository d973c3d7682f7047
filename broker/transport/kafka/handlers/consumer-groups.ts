/** Groups of the newer protocol of Kafka's consumers: ConsumerGroupHeartbeat and ConsumerGroupDescribe. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import { describeGroups, type GroupDescription, type MemberDescription } from '../../../groups/operations/describe-groups.ts'
import type { AssignedPartitions } from '../../../groups/operations/heartbeat.ts'
import { kafkaHeartbeat, type KafkaHeartbeatRequest } from '../../../groups/operations/kafka-heartbeat.ts'
import { authorizedOperations } from '../access-numbers.ts'
import type { Call } from '../connection.ts'
import { KAFKA_CODE, outcomeOf } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { CONSUMER_GROUP_DESCRIBE, CONSUMER_GROUP_HEARTBEAT } from '../schemas/groups.ts'
import { clientHostOf, STATES } from './group-admin.ts'

/** Member epochs of those that leave. A static member may come back. */
const LEAVES = -1
const LEAVES_FOR_A_WHILE = -2

/** From here on members make their ids themselves. */
const HAS_ID = 1

/** The member speaks this protocol. */
const CONSUMER = 1

type HeartbeatMessage = Message<typeof CONSUMER_GROUP_HEARTBEAT.request>

export async function handleConsumerGroupHeartbeat(
  { broker, context, version }: Call,
  request: HeartbeatMessage,
): Promise<Draft<typeof CONSUMER_GROUP_HEARTBEAT.response>> {
  const { memberEpoch } = request
  try {
    await broker.lazyGroups.load()
    const told = await kafkaHeartbeat(context, broker, {
      group: request.groupId,
      memberId: version < HAS_ID && memberEpoch === 0 && request.memberId === '' ? undefined : request.memberId,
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
    const { memberId, heartbeatIntervalMs, assignment } = told
    if (memberEpoch < 0) return { errorCode: KAFKA_CODE.none, memberId, memberEpoch }
    return {
      errorCode: KAFKA_CODE.none,
      memberId,
      memberEpoch: told.memberEpoch,
      heartbeatIntervalMs,
      assignment: assignment && { topicPartitions: byTopic(assignment) },
    }
  } catch (error) {
    return outcomeOf(TidemarkError.from(error), 'group')
  }
}

function intentOf(memberEpoch: number): KafkaHeartbeatRequest['intent'] {
  if (memberEpoch < LEAVES_FOR_A_WHILE) throw new TidemarkError('INVALID_REQUEST', `MemberEpoch is ${memberEpoch}`)
  return memberEpoch >= 0 ? 'stay' : memberEpoch === LEAVES ? 'leave' : 'leave-for-a-while'
}

/** Each topic once: clients take the last entry for the only one. */
function byTopic(assignment: readonly AssignedPartitions[]) {
  return [...Map.groupBy(assignment, ({ topicId }) => topicId)].map(([topicId, bundles]) => ({
    topicId,
    topicName: bundles[0]?.topic ?? '',
    partitions: bundles.flatMap(({ partitions }) => partitions).sort((a, b) => a - b),
  }))
}

type Described = Draft<typeof CONSUMER_GROUP_DESCRIBE.response>['groups'][number]

export async function handleConsumerGroupDescribe(
  { broker, context }: Call,
  { groupIds, includeAuthorizedOperations }: Message<typeof CONSUMER_GROUP_DESCRIBE.request>,
): Promise<Draft<typeof CONSUMER_GROUP_DESCRIBE.response>> {
  try {
    await broker.lazyGroups.load()
    const described = await describeGroups(context, broker, { groups: groupIds, withoutLag: true })
    const mayDo = (group: string) => (includeAuthorizedOperations ? authorizedOperations(context.access, 'group', group) : undefined)
    return { groups: described.map((one) => ({ ...describedAs(one), authorizedOperations: mayDo(one.group) })) }
  } catch (error) {
    return { groups: groupIds.map((groupId) => refused(groupId, TidemarkError.from(error))) }
  }
}

function refused(groupId: string, error: TidemarkError): Described {
  return { ...outcomeOf(error, 'group'), groupId, groupState: '', groupEpoch: 0, assignmentEpoch: 0, assignorName: '', members: [] }
}

/** Clients that are told that there is no such group ask again with DescribeGroups, which knows the others. */
function describedAs({ group, error, state, type, groupEpoch, assignor = 'uniform', members }: GroupDescription): Described {
  if (error !== undefined) return refused(group, error)
  if (type === 'classic') return refused(group, new TidemarkError('GROUP_ID_NOT_FOUND', `group ${group} uses the classic protocol`))
  return {
    errorCode: KAFKA_CODE.none,
    groupId: group,
    groupState: STATES[state],
    groupEpoch,
    // Who is to have what is decided with every change.
    assignmentEpoch: groupEpoch,
    assignorName: assignor,
    members: members.map(memberAs),
  }
}

function memberAs(member: MemberDescription): Described['members'][number] {
  const { memberId, instanceId, rackId, memberEpoch, clientId, topics, topicPattern, assignment, target } = member
  return {
    memberId,
    instanceId: instanceId ?? null,
    rackId: rackId ?? null,
    memberEpoch,
    clientId,
    clientHost: clientHostOf(member),
    subscribedTopicNames: topics,
    subscribedTopicRegex: topicPattern ?? null,
    assignment: { topicPartitions: byTopic(assignment) },
    targetAssignment: { topicPartitions: byTopic(target) },
    memberType: CONSUMER,
  }
}
