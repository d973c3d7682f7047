/** ElectLeaders, AlterPartitionReassignments and ListPartitionReassignments. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import { electLeaders, listReassignments, reassign } from '../../../topics/operations/reassignments.ts'
import type { KafkaCall } from '../call.ts'
import { type ErrorFields, errorFieldsOf, KAFKA_CODE } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { ALTER_PARTITION_REASSIGNMENTS, ELECT_LEADERS, LIST_PARTITION_REASSIGNMENTS } from '../schemas/admin.ts'

const ELECTION_TYPES = ['preferred', 'unclean'] as const

export async function handleElectLeaders(
  { broker, context }: KafkaCall,
  { electionType, topicPartitions }: Message<typeof ELECT_LEADERS.request>,
): Promise<Draft<typeof ELECT_LEADERS.response>> {
  const type = ELECTION_TYPES[electionType]
  // Topics with an empty partition list are dropped, because `electLeaders` treats an empty list as all partitions.
  const topics = topicPartitions?.filter(({ partitions }) => partitions.length > 0)
  if (topics?.length === 0) return { errorCode: KAFKA_CODE.none, replicaElectionResults: [] }
  try {
    const { partitions } = await electLeaders(context, broker, { type, topics: topics ?? [] })
    const results = partitions.map(({ topic, partition, error }) => ({ topic, partitionId: partition, ...electionOutcome(error, type) }))
    return {
      errorCode: KAFKA_CODE.none,
      replicaElectionResults: [...Map.groupBy(results, ({ topic }) => topic)].map(([topic, partitionResult]) => ({
        topic,
        partitionResult,
      })),
    }
  } catch (caught) {
    const outcome = errorFieldsOf(TidemarkError.from(caught))
    const replicaElectionResults = (topics ?? []).map(({ topic, partitions }) => ({
      topic,
      partitionResult: partitions.map((partitionId) => ({ partitionId, ...outcome })),
    }))
    return { errorCode: outcome.errorCode, replicaElectionResults }
  }
}

/**
 * Returns the error fields for the election in one partition. Kafka has a separate error code for a preferred replica that cannot become
 * leader.
 */
function electionOutcome(error: TidemarkError | undefined, type: (typeof ELECTION_TYPES)[number] | undefined): ErrorFields {
  const outcome = errorFieldsOf(error)
  const isPreferred = type === 'preferred' && error?.code === 'ELIGIBLE_LEADERS_NOT_AVAILABLE'
  return isPreferred ? { ...outcome, errorCode: KAFKA_CODE.preferredLeaderNotAvailable } : outcome
}

export async function handleAlterPartitionReassignments(
  { broker, context }: KafkaCall,
  { topics }: Message<typeof ALTER_PARTITION_REASSIGNMENTS.request>,
): Promise<Draft<typeof ALTER_PARTITION_REASSIGNMENTS.response>> {
  const all = topics.flatMap(({ name, partitions }) =>
    partitions.map(({ partitionIndex, replicas }) => ({ topic: name, partition: partitionIndex, replicas })),
  )
  // A null replica list cancels a reassignment, which `reassign` expresses as an empty list. An empty list in the request is an error.
  const valid = all.filter(({ replicas }) => replicas?.length !== 0).map((one) => ({ ...one, replicas: one.replicas ?? [] }))
  try {
    const results = valid.length === 0 ? [] : (await reassign(context, broker, { partitions: valid })).partitions
    const outcomes = results.values()
    const noReplicas = new TidemarkError('INVALID_REPLICA_ASSIGNMENT', 'a partition must have at least 1 replica')
    return {
      ...errorFieldsOf(undefined),
      responses: topics.map(({ name, partitions }) => ({
        name,
        partitions: partitions.map(({ partitionIndex, replicas }) => {
          const error = replicas?.length === 0 ? noReplicas : outcomes.next().value?.error
          return { partitionIndex, ...errorFieldsOf(error) }
        }),
      })),
    }
  } catch (error) {
    return { ...errorFieldsOf(TidemarkError.from(error)), responses: [] }
  }
}

export async function handleListPartitionReassignments(
  { broker, context }: KafkaCall,
  { topics }: Message<typeof LIST_PARTITION_REASSIGNMENTS.request>,
): Promise<Draft<typeof LIST_PARTITION_REASSIGNMENTS.response>> {
  try {
    const requested = topics === null ? undefined : new Map(topics.map(({ name, partitionIndexes }) => [name, partitionIndexes]))
    const { partitions } = await listReassignments(context, broker)
    const moving = partitions.filter(({ topic, partition }) => requested === undefined || requested.get(topic)?.includes(partition))
    return {
      ...errorFieldsOf(undefined),
      topics: [...Map.groupBy(moving, ({ topic }) => topic)].map(([name, moves]) => ({
        name,
        partitions: moves.map(({ partition, replicas, adding, removing }) => ({
          partitionIndex: partition,
          replicas,
          addingReplicas: adding,
          removingReplicas: removing,
        })),
      })),
    }
  } catch (error) {
    return { ...errorFieldsOf(TidemarkError.from(error)), topics: [] }
  }
}
