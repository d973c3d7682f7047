/** Membership and offsets of share groups: ShareGroupHeartbeat, ShareGroupDescribe, and Describe-, Alter- and DeleteShareGroupOffsets. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import type { AssignedPartitions } from '../../../groups/assigned-partitions.ts'
import { describeQueues, type QueueDescription } from '../../../queues/operations/describe-queues.ts'
import { alterShareOffsets, deleteShareOffsets } from '../../../queues/operations/share-admin.ts'
import { describeShareGroups, type ShareGroupDescription, shareHeartbeat } from '../../../queues/operations/share-groups.ts'
import { authorizedOperations } from '../access-numbers.ts'
import type { KafkaCall } from '../call.ts'
import { errorFieldsOf, KAFKA_CODE } from '../errors.ts'
import { type Draft, type Message, NO_ID } from '../schema.ts'
import type {
  ALTER_SHARE_GROUP_OFFSETS,
  DELETE_SHARE_GROUP_OFFSETS,
  DESCRIBE_SHARE_GROUP_OFFSETS,
  SHARE_GROUP_DESCRIBE,
  SHARE_GROUP_HEARTBEAT,
} from '../schemas/share.ts'
import { clientHostOf, STATES } from './group-admin.ts'

/** The member epoch that signals leaving the group. */
const LEAVE_EPOCH = -1

const ASSIGNOR = 'simple'

export async function handleShareGroupHeartbeat(
  { broker, context }: KafkaCall,
  { groupId, memberId, memberEpoch, rackId, subscribedTopicNames }: Message<typeof SHARE_GROUP_HEARTBEAT.request>,
): Promise<Draft<typeof SHARE_GROUP_HEARTBEAT.response>> {
  try {
    if (memberEpoch < LEAVE_EPOCH) throw new TidemarkError('INVALID_REQUEST', `invalid MemberEpoch ${memberEpoch}`)
    const result = await shareHeartbeat(context, broker, {
      group: groupId,
      memberId,
      memberEpoch: Math.max(0, memberEpoch),
      isLeaving: memberEpoch === LEAVE_EPOCH,
      rackId: rackId ?? undefined,
      topics: subscribedTopicNames ?? undefined,
    })
    if (memberEpoch === LEAVE_EPOCH) return { errorCode: KAFKA_CODE.none, memberId, memberEpoch }
    const { heartbeatIntervalMs, assignment } = result
    return {
      errorCode: KAFKA_CODE.none,
      memberId,
      memberEpoch: result.memberEpoch,
      heartbeatIntervalMs,
      assignment: assignment && { topicPartitions: assignment },
    }
  } catch (error) {
    return errorFieldsOf(TidemarkError.from(error), 'group')
  }
}

type Described = Draft<typeof SHARE_GROUP_DESCRIBE.response>['groups'][number]

export async function handleShareGroupDescribe(
  { broker, context }: KafkaCall,
  { groupIds, includeAuthorizedOperations }: Message<typeof SHARE_GROUP_DESCRIBE.request>,
): Promise<Draft<typeof SHARE_GROUP_DESCRIBE.response>> {
  const operationsOn = (group: string) => (includeAuthorizedOperations ? authorizedOperations(context.access, 'group', group) : undefined)
  try {
    const described = await describeShareGroups(context, broker, groupIds)
    return { groups: described.map((one) => ({ ...toDescribedGroup(one), authorizedOperations: operationsOn(one.group) })) }
  } catch (caught) {
    const error = TidemarkError.from(caught)
    return { groups: groupIds.map((group) => toDescribedGroup({ group, error, groupEpoch: 0, members: [] })) }
  }
}

function toDescribedGroup({ group, error, groupEpoch, members }: ShareGroupDescription): Described {
  return {
    ...errorFieldsOf(error, 'group'),
    groupId: group,
    groupState: error !== undefined ? '' : members.length === 0 ? STATES.empty : STATES.stable,
    groupEpoch,
    // The two epochs are equal, because the target assignment is recomputed with every group epoch.
    assignmentEpoch: groupEpoch,
    assignorName: error === undefined ? ASSIGNOR : '',
    members: members.map((member) => ({
      memberId: member.memberId,
      rackId: member.rackId ?? null,
      memberEpoch: member.memberEpoch,
      clientId: member.clientId,
      clientHost: clientHostOf(member),
      subscribedTopicNames: member.topics,
      assignment: { topicPartitions: member.assignment.map(topicOf) },
    })),
  }
}

type OffsetsRequest = Message<typeof DESCRIBE_SHARE_GROUP_OFFSETS.request>
type OffsetsOfGroup = Draft<typeof DESCRIBE_SHARE_GROUP_OFFSETS.response>['groups'][number]

export async function handleDescribeShareGroupOffsets(
  call: KafkaCall,
  { groups }: OffsetsRequest,
): Promise<Draft<typeof DESCRIBE_SHARE_GROUP_OFFSETS.response>> {
  return { groups: await Promise.all(groups.map((group) => offsetsOf(call, group))) }
}

async function offsetsOf({ broker, context }: KafkaCall, { groupId, topics }: OffsetsRequest['groups'][number]): Promise<OffsetsOfGroup> {
  try {
    const queues = await describeQueues(context, broker, { group: groupId, topic: '' })
    const known = Map.groupBy(
      queues.filter(({ isStarted }) => isStarted),
      ({ topic }) => topic,
    )
    const requested =
      topics ?? [...known].map(([topicName, ofTopic]) => ({ topicName, partitions: ofTopic.map(({ partition }) => partition) }))
    return {
      groupId,
      ...errorFieldsOf(undefined),
      topics: requested.map(({ topicName, partitions }) => {
        const refusal = context.access.refusal('describe', 'topic', topicName)
        return {
          topicName,
          topicId: (refusal === undefined ? broker.view.image.topics.get(topicName)?.topicId : undefined) ?? NO_ID,
          partitions: partitions.map((partitionIndex) => {
            const queue = known.get(topicName)?.find(({ partition }) => partition === partitionIndex)
            return { partitionIndex, leaderEpoch: 0, ...errorFieldsOf(refusal), ...positionOf(queue) }
          }),
        }
      }),
    }
  } catch (error) {
    return { groupId, topics: [], ...errorFieldsOf(TidemarkError.from(error), 'group') }
  }
}

/**
 * Returns the start offset and the lag of a share group in a partition. Both are -1 if the group has not started the partition. The lag is
 * also -1 if it could not be determined.
 */
function positionOf(queue: QueueDescription | undefined): { readonly startOffset: number; readonly lag: number } {
  if (queue === undefined) return { startOffset: -1, lag: -1 }
  const { startOffset, ready, delayed, leased, dead, error } = queue
  return { startOffset, lag: error === undefined ? ready + delayed + leased + dead : -1 }
}

export async function handleAlterShareGroupOffsets(
  { broker, context }: KafkaCall,
  { groupId, topics }: Message<typeof ALTER_SHARE_GROUP_OFFSETS.request>,
): Promise<Draft<typeof ALTER_SHARE_GROUP_OFFSETS.response>> {
  try {
    const requested = topics.map(({ topicName, partitions }) => ({
      topic: topicName,
      positions: partitions.map(({ partitionIndex, startOffset }) => ({ partition: partitionIndex, offset: startOffset })),
    }))
    const results = await alterShareOffsets(context, broker, { group: groupId, topics: requested })
    return {
      ...errorFieldsOf(undefined),
      responses: results.map(({ topic, topicId = NO_ID, partitions }) => ({
        topicName: topic,
        topicId,
        partitions: partitions.map(({ partition, error }) => ({ partitionIndex: partition, ...errorFieldsOf(error, 'group') })),
      })),
    }
  } catch (error) {
    return { ...errorFieldsOf(TidemarkError.from(error), 'group'), responses: [] }
  }
}

export async function handleDeleteShareGroupOffsets(
  { broker, context }: KafkaCall,
  { groupId, topics }: Message<typeof DELETE_SHARE_GROUP_OFFSETS.request>,
): Promise<Draft<typeof DELETE_SHARE_GROUP_OFFSETS.response>> {
  try {
    const results = await deleteShareOffsets(context, broker, { group: groupId, topics: topics.map(({ topicName }) => topicName) })
    return {
      ...errorFieldsOf(undefined),
      responses: results.map(({ topic, topicId = NO_ID, error }) => ({ topicName: topic, topicId, ...errorFieldsOf(error, 'group') })),
    }
  } catch (error) {
    return { ...errorFieldsOf(TidemarkError.from(error), 'group'), responses: [] }
  }
}

function topicOf({ topic, topicId, partitions }: AssignedPartitions) {
  return { topicId, topicName: topic, partitions }
}
