/** ElectLeaders, AlterPartitionReassignments and ListPartitionReassignments. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import { electLeaders, listReassignments, reassign } from '../../../topics/operations/reassignments.ts'
import type { Call } from '../connection.ts'
import { KAFKA_CODE, outcomeOf, type Outcome } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { ALTER_PARTITION_REASSIGNMENTS, ELECT_LEADERS, LIST_PARTITION_REASSIGNMENTS } from '../schemas/admin.ts'

const ELECTION_TYPES = ['preferred', 'unclean'] as const

export async function handleElectLeaders(
  { broker, context }: Call,
  { electionType, topicPartitions }: Message<typeof ELECT_LEADERS.request>,
): Promise<Draft<typeof ELECT_LEADERS.response>> {
  const type = ELECTION_TYPES[electionType]
  // To the operation nothing stands for everything.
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
    const outcome = outcomeOf(TidemarkError.from(caught))
    const replicaElectionResults = (topics ?? []).map(({ topic, partitions }) => ({
      topic,
      partitionResult: partitions.map((partitionId) => ({ partitionId, ...outcome })),
    }))
    return { errorCode: outcome.errorCode, replicaElectionResults }
  }
}

/** Kafka has a code of its own for a first replica that cannot lead. */
function electionOutcome(error: TidemarkError | undefined, type: (typeof ELECTION_TYPES)[number] | undefined): Outcome {
  const outcome = outcomeOf(error)
  const isPreferred = type === 'preferred' && error?.code === 'ELIGIBLE_LEADERS_NOT_AVAILABLE'
  return isPreferred ? { ...outcome, errorCode: KAFKA_CODE.preferredLeaderNotAvailable } : outcome
}

export async function handleAlterPartitionReassignments(
  { broker, context }: Call,
  { topics }: Message<typeof ALTER_PARTITION_REASSIGNMENTS.request>,
): Promise<Draft<typeof ALTER_PARTITION_REASSIGNMENTS.response>> {
  const all = topics.flatMap(({ name, partitions }) =>
    partitions.map(({ partitionIndex, replicas }) => ({ topic: name, partition: partitionIndex, replicas })),
  )
  // To the operation no replicas stand for giving up, as null does here.
  const sound = all.filter(({ replicas }) => replicas?.length !== 0).map((one) => ({ ...one, replicas: one.replicas ?? [] }))
  try {
    const results = sound.length === 0 ? [] : (await reassign(context, broker, { partitions: sound })).partitions
    const outcomes = results.values()
    const noReplicas = new TidemarkError('INVALID_REPLICA_ASSIGNMENT', 'a partition has 1 replica or more')
    return {
      ...outcomeOf(undefined),
      responses: topics.map(({ name, partitions }) => ({
        name,
        partitions: partitions.map(({ partitionIndex, replicas }) => {
          const error = replicas?.length === 0 ? noReplicas : outcomes.next().value?.error
          return { partitionIndex, ...outcomeOf(error) }
        }),
      })),
    }
  } catch (error) {
    return { ...outcomeOf(TidemarkError.from(error)), responses: [] }
  }
}

export async function handleListPartitionReassignments(
  { broker, context }: Call,
  { topics }: Message<typeof LIST_PARTITION_REASSIGNMENTS.request>,
): Promise<Draft<typeof LIST_PARTITION_REASSIGNMENTS.response>> {
  try {
    const wanted = topics === null ? undefined : new Map(topics.map(({ name, partitionIndexes }) => [name, partitionIndexes]))
    const { partitions } = await listReassignments(context, broker, {})
    const moving = partitions.filter(({ topic, partition }) => wanted === undefined || wanted.get(topic)?.includes(partition))
    return {
      ...outcomeOf(undefined),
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
    return { ...outcomeOf(TidemarkError.from(error)), topics: [] }
  }
}
