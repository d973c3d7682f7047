/**
 * Metadata: topics, where they are led, and the nodes of the cluster.
 *
 * The answering node calls itself the controller: it passes on what only the controller can do.
 */
import type { NodeMetadata, TopicMetadata } from '../../../../controller/metadata/image.ts'
import { ERRORS, TidemarkError } from '../../../../protocol/errors.ts'
import { validateTopicName } from '../../../../protocol/names.ts'
import { CLUSTER_NAME } from '../../../access/access.ts'
import { type DescribedTopic, describeCluster, describeTopics } from '../../../topics/operations/topics.ts'
import { authorizedOperations } from '../access-numbers.ts'
import type { Call } from '../connection.ts'
import { KAFKA_CODE, kafkaCodeOf, outcomeOf } from '../errors.ts'
import { type Draft, type Message, NO_ID } from '../schema.ts'
import type { DESCRIBE_CLUSTER, METADATA } from '../schemas/metadata.ts'
import { CREATED_WITH } from '../topic-configs.ts'

type Request = Message<typeof METADATA.request>
type Response = Draft<typeof METADATA.response>
type Topic = Response['topics'][number]

/** In the first version no names stand for all topics; later null does. */
const KNOWS_NULL = 1

export async function handleMetadata(call: Call, request: Request): Promise<Response> {
  const { broker, context, version } = call
  const isAll = request.topics === null || (request.topics.length === 0 && version < KNOWS_NULL)
  const { topicNamesById } = broker.view.image
  const visibleName = (topicId: string): string | undefined => {
    const name = topicNamesById.get(topicId)
    return name !== undefined && context.access.refusal('describe', 'topic', name) === undefined ? name : undefined
  }
  const codeOfUnnamed = (topicId: string): number =>
    topicNamesById.has(topicId) ? ERRORS.TOPIC_AUTHORIZATION_FAILED.number : KAFKA_CODE.unknownTopicId
  // An id counts, whatever name stands beside it.
  const asked = (request.topics ?? []).map(({ name, topicId }) => ({
    name: topicId === NO_ID ? (name ?? undefined) : visibleName(topicId),
    topicId,
  }))
  const names = [...new Set(asked.flatMap(({ name }) => name ?? []))]
  const topics = await describe(call, names, isAll, request.allowAutoTopicCreation)
  const { clusterId, live } = await liveNodes(call)
  const isLive = (nodeId: number): boolean => live.some((node) => node.nodeId === nodeId)
  return {
    brokers: live.map(({ nodeId, host, port, rack }) => ({ nodeId, host, port, rack: rack || null })),
    clusterId,
    controllerId: broker.config.nodeId,
    clusterAuthorizedOperations: request.includeClusterAuthorizedOperations ? onCluster(call) : undefined,
    topics: [
      ...topics.map(({ name, topic, error }) =>
        topic === undefined
          ? missingTopic(name, error)
          : {
              ...describeTopic(topic, isLive),
              topicAuthorizedOperations: request.includeTopicAuthorizedOperations
                ? authorizedOperations(call.context.access, 'topic', name)
                : undefined,
            },
      ),
      ...asked.flatMap(({ name, topicId }) =>
        name === undefined ? { ...NOTHING, errorCode: codeOfUnnamed(topicId), name: null, topicId } : [],
      ),
    ],
  }
}

function onCluster({ context }: Call): number {
  return authorizedOperations(context.access, 'cluster', CLUSTER_NAME)
}

/** Those that serve clients. */
async function liveNodes({ broker, context }: Call): Promise<{ readonly clusterId: string; readonly live: readonly NodeMetadata[] }> {
  const { clusterId, nodes } = await describeCluster(context, broker)
  return { clusterId, live: nodes.filter(({ fenced, roles }) => !fenced && roles.includes('broker')) }
}

/** What a client may ask about: the nodes that serve clients, or the controllers, which none can speak to here. */
const BROKERS = 1
const CONTROLLERS = 2

export async function handleDescribeCluster(
  call: Call,
  { endpointType, includeClusterAuthorizedOperations }: Message<typeof DESCRIBE_CLUSTER.request>,
): Promise<Draft<typeof DESCRIBE_CLUSTER.response>> {
  if (endpointType !== BROKERS) {
    const errorCode = endpointType === CONTROLLERS ? KAFKA_CODE.mismatchedEndpointType : KAFKA_CODE.unsupportedEndpointType
    return { errorCode, errorMessage: 'only the nodes that serve clients can be described here', clusterId: '', brokers: [] }
  }
  try {
    const { clusterId, live } = await liveNodes(call)
    return {
      errorCode: KAFKA_CODE.none,
      clusterId,
      controllerId: call.broker.config.nodeId,
      brokers: live.map(({ nodeId, host, port, rack }) => ({ brokerId: nodeId, host, port, rack: rack || null })),
      clusterAuthorizedOperations: includeClusterAuthorizedOperations ? onCluster(call) : undefined,
    }
  } catch (error) {
    return { ...outcomeOf(TidemarkError.from(error)), clusterId: '', brokers: [] }
  }
}

const NOTHING = { topicId: NO_ID, isInternal: false, partitions: [] } as const

async function describe(
  { broker, context }: Call,
  names: readonly string[],
  all: boolean,
  mayCreate: boolean,
): Promise<readonly DescribedTopic[]> {
  const asked = { topics: names, all, create: mayCreate ? names : [], configs: CREATED_WITH, afterVersion: 0, maxWaitMs: 0, current: false }
  try {
    return (await describeTopics(context, broker, asked)).topics
  } catch (caught) {
    // As when there is no controller that could create them. The answer has no other place for it.
    const error = TidemarkError.from(caught)
    return names.map((name) => ({ name, error, topic: undefined }))
  }
}

function missingTopic(name: string, error: TidemarkError | undefined): Topic {
  return { ...NOTHING, name, errorCode: codeOfMissing(name, error) }
}

function codeOfMissing(name: string, error: TidemarkError | undefined): number {
  if (error?.retriable === true) return KAFKA_CODE.leaderNotAvailable
  try {
    validateTopicName(name)
    return error === undefined ? KAFKA_CODE.unknownTopicOrPartition : kafkaCodeOf(error)
  } catch (invalid) {
    return kafkaCodeOf(TidemarkError.from(invalid))
  }
}

function describeTopic({ name, topicId, internal, partitions }: TopicMetadata, isLive: (nodeId: number) => boolean): Topic {
  return {
    errorCode: KAFKA_CODE.none,
    name,
    topicId,
    isInternal: internal,
    partitions: partitions.map(({ leader, leaderEpoch, replicas, isr }, number) => ({
      errorCode: leader < 0 ? KAFKA_CODE.leaderNotAvailable : KAFKA_CODE.none,
      partitionIndex: number,
      leaderId: leader,
      leaderEpoch,
      replicaNodes: replicas,
      isrNodes: isr,
      offlineReplicas: replicas.filter((nodeId) => !isLive(nodeId)),
    })),
  }
}
