/** DescribeQuorum. Raft indexes start at 1 and Kafka's offsets at 0, so the last index of a log equals its log end offset. */
import type { DescribeQuorumResponse, FollowerAges } from '../../../../controller/requests/requests.ts'
import { TidemarkError } from '../../../../protocol/errors.ts'
import { describeQuorumAtLeader } from '../../../topics/operations/reassignments.ts'
import { addressedFor } from '../../../topics/operations/topics.ts'
import type { KafkaCall } from '../call.ts'
import { errorFieldsOf } from '../errors.ts'
import { type Draft, type Message, NO_ID } from '../schema.ts'
import type { DESCRIBE_QUORUM } from '../schemas/metadata.ts'

type Response = Draft<typeof DESCRIBE_QUORUM.response>
type QuorumState = Omit<Response['topics'][number]['partitions'][number], 'partitionIndex'>

/** Kafka's name for the metadata log, whose only partition is 0. */
const METADATA_TOPIC = '__cluster_metadata'

const LISTENER_NAME = 'CONTROLLER'

export async function handleDescribeQuorum(
  { broker, context }: KafkaCall,
  { topics }: Message<typeof DESCRIBE_QUORUM.request>,
): Promise<Response> {
  try {
    const quorum = await describeQuorumAtLeader(context, broker)
    const state = stateOf(quorum, broker.time.now())
    const addressed = addressedFor(broker, context)
    return {
      ...errorFieldsOf(undefined),
      topics: topics.map(({ topicName, partitions }) => ({
        topicName,
        partitions: partitions.map(({ partitionIndex }) => ({
          partitionIndex,
          ...(topicName === METADATA_TOPIC && partitionIndex === 0 ? state : unknownPartition()),
        })),
      })),
      nodes: quorum.members.map((member) => {
        const registered = broker.view.image.nodes.get(member.nodeId)
        const { host, port } = registered === undefined ? member : addressed(registered)
        return { nodeId: member.nodeId, listeners: host === '' ? [] : [{ name: LISTENER_NAME, host, port }] }
      }),
    }
  } catch (error) {
    return { ...errorFieldsOf(TidemarkError.from(error)), topics: [] }
  }
}

function stateOf({ leaderId, term, committedIndex, members, observers }: DescribeQuorumResponse, nowMs: number): QuorumState {
  const timestampOf = (ageMs: number | undefined): number => (ageMs === undefined ? -1 : nowMs - ageMs)
  const replicaOf = (node: FollowerAges & { readonly nodeId: number; readonly directoryId: string }, logEndOffset: number) => ({
    replicaId: node.nodeId,
    replicaDirectoryId: node.directoryId || NO_ID,
    logEndOffset,
    lastFetchTimestamp: timestampOf(node.contactAgeMs),
    lastCaughtUpTimestamp: timestampOf(node.caughtUpAgeMs),
  })
  const membersOf = (isVoter: boolean) => members.filter(({ voter }) => voter === isVoter).map((one) => replicaOf(one, one.matchIndex))
  return {
    ...errorFieldsOf(undefined),
    leaderId,
    leaderEpoch: term,
    highWatermark: committedIndex,
    currentVoters: membersOf(true),
    // Kafka has no learners: a controller that does not vote yet is an observer.
    observers: [...membersOf(false), ...observers.map((one) => replicaOf(one, Math.max(0, committedIndex - one.lag)))],
  }
}

function unknownPartition(): QuorumState {
  const error = new TidemarkError('UNKNOWN_PARTITION', `only partition 0 of ${METADATA_TOPIC} has a quorum`)
  return { ...errorFieldsOf(error), leaderId: -1, leaderEpoch: -1, highWatermark: -1, currentVoters: [], observers: [] }
}
