/**
 * Metadata and DescribeCluster: topics, partition leaders and brokers.
 *
 * Each live broker reports itself as the controller, and forwards controller requests to the active controller.
 */
import type { NodeMetadata, TopicMetadata } from '../../../../controller/metadata/image.ts'
import { ERRORS, TidemarkError } from '../../../../protocol/errors.ts'
import { validateTopicName } from '../../../../protocol/naming/names.ts'
import { CLUSTER_NAME } from '../../../access/access.ts'
import { type DescribedTopic, describeCluster, describeTopics } from '../../../topics/operations/topics.ts'
import { authorizedOperations } from '../access-numbers.ts'
import type { KafkaCall } from '../call.ts'
import { errorFieldsOf, KAFKA_CODE, kafkaCodeOf } from '../errors.ts'
import { type Draft, type Message, NO_ID } from '../schema.ts'
import type { DESCRIBE_CLUSTER, METADATA } from '../schemas/metadata.ts'
import { CREATED_WITH } from '../topic-configs.ts'
import { isStillListed } from './lost-brokers.ts'

type Request = Message<typeof METADATA.request>
type Response = Draft<typeof METADATA.response>
type Topic = Response['topics'][number]

/** The first version in which null means all topics. In version 0, an empty list does. */
const NULL_TOPICS_SINCE = 1

/**
 * How long a Metadata request waits while all brokers are fenced, as a single node briefly is at startup and after a stall. kafkajs does
 * not retry an admin request after a response without brokers.
 */
const NO_BROKER_WAIT_MS = 3000

export async function handleMetadata(call: KafkaCall, request: Request): Promise<Response> {
  const { broker, context, version } = call
  const isAll = request.topics === null || (request.topics.length === 0 && version < NULL_TOPICS_SINCE)
  const { topicNamesById } = broker.view.image
  const visibleName = (topicId: string): string | undefined => {
    const name = topicNamesById.get(topicId)
    return name !== undefined && context.access.refusal('describe', 'topic', name) === undefined ? name : undefined
  }
  const codeOfUnnamed = (topicId: string): number =>
    topicNamesById.has(topicId) ? ERRORS.TOPIC_AUTHORIZATION_FAILED.number : KAFKA_CODE.unknownTopicId
  // A topic id takes precedence over a name in the same entry.
  const requested = (request.topics ?? []).map(({ name, topicId }) => ({
    name: topicId === NO_ID ? (name ?? undefined) : visibleName(topicId),
    topicId,
  }))
  const names = [...new Set(requested.flatMap(({ name }) => name ?? []))]
  const topics = await describe(call, names, isAll, request.allowAutoTopicCreation)
  const { clusterId, controllerId, nodes, live } = await liveNodes(call)
  const isLive = (nodeId: number): boolean => live.some((node) => node.nodeId === nodeId)
  const listed = nodes.filter((node) => isLiveBroker(node) || (names.length > 0 && isStillListed(call, node.nodeId)))
  return {
    brokers: listed.map(({ nodeId, host, port, rack }) => ({ nodeId, host, port, rack: rack || null })),
    clusterId,
    controllerId,
    clusterAuthorizedOperations: request.includeClusterAuthorizedOperations ? clusterOperations(call) : undefined,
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
      ...requested.flatMap(({ name, topicId }) =>
        name === undefined ? { ...EMPTY_TOPIC, errorCode: codeOfUnnamed(topicId), name: null, topicId } : [],
      ),
    ],
  }
}

function clusterOperations({ context }: KafkaCall): number {
  return authorizedOperations(context.access, 'cluster', CLUSTER_NAME)
}

function isLiveBroker({ fenced, roles }: NodeMetadata): boolean {
  return !fenced && roles.includes('broker')
}

interface ClusterNodes {
  readonly clusterId: string
  readonly controllerId: number
  readonly nodes: readonly NodeMetadata[]
  readonly live: readonly NodeMetadata[]
}

/** The brokers that are not fenced. The reported controller is one of them, because clients look up its address in that list. */
async function liveNodes({ broker, context }: KafkaCall): Promise<ClusterNodes> {
  const { clusterId, nodes } = await describeCluster(context, broker)
  const live = nodes.filter(isLiveBroker)
  const controller = live.find(({ nodeId }) => nodeId === broker.config.nodeId) ?? live[0]
  return { clusterId, controllerId: controller?.nodeId ?? -1, nodes, live }
}

/** Endpoint types of DescribeCluster. Kafka clients cannot connect to the controllers, so only brokers are supported. */
const BROKERS = 1
const CONTROLLERS = 2

export async function handleDescribeCluster(
  call: KafkaCall,
  { endpointType, includeClusterAuthorizedOperations }: Message<typeof DESCRIBE_CLUSTER.request>,
): Promise<Draft<typeof DESCRIBE_CLUSTER.response>> {
  if (endpointType !== BROKERS) {
    const errorCode = endpointType === CONTROLLERS ? KAFKA_CODE.mismatchedEndpointType : KAFKA_CODE.unsupportedEndpointType
    return { errorCode, errorMessage: 'only the broker endpoint type is supported', clusterId: '', brokers: [] }
  }
  try {
    const { clusterId, controllerId, live } = await liveNodes(call)
    return {
      errorCode: KAFKA_CODE.none,
      clusterId,
      controllerId,
      brokers: live.map(({ nodeId, host, port, rack }) => ({ brokerId: nodeId, host, port, rack: rack || null })),
      clusterAuthorizedOperations: includeClusterAuthorizedOperations ? clusterOperations(call) : undefined,
    }
  } catch (error) {
    return { ...errorFieldsOf(TidemarkError.from(error)), clusterId: '', brokers: [] }
  }
}

const EMPTY_TOPIC = { topicId: NO_ID, isInternal: false, partitions: [] } as const

async function describe(
  { broker, context }: KafkaCall,
  names: readonly string[],
  all: boolean,
  mayCreate: boolean,
): Promise<readonly DescribedTopic[]> {
  const { version, nodes } = broker.view.image
  const requested = {
    topics: names,
    all,
    create: mayCreate ? names : [],
    configs: CREATED_WITH,
    afterVersion: version,
    maxWaitMs: [...nodes.values()].some(isLiveBroker) ? 0 : NO_BROKER_WAIT_MS,
    current: false,
    retriesUnknown: true,
  }
  try {
    return (await describeTopics(context, broker, requested)).topics
  } catch (caught) {
    // The whole request failed, for example because no controller is available to create the topics. The error is repeated for each topic,
    // because the response has no top-level error code.
    const error = TidemarkError.from(caught)
    return names.map((name) => ({ name, error, topic: undefined }))
  }
}

function missingTopic(name: string, error: TidemarkError | undefined): Topic {
  return { ...EMPTY_TOPIC, name, errorCode: codeOfMissing(name, error) }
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
