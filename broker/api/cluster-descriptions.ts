/** Describes nodes, topics and settings to gRPC clients. Kafka's responses are built from the results of the same operations. */
import { demotionReasonOf } from '../../controller/metadata/degradation.ts'
import { featureLevelOf, releaseOf } from '../../controller/metadata/feature-levels.ts'
import type { NodeMetadata, PartitionMetadata } from '../../controller/metadata/image.ts'
import { isMirrored } from '../../controller/metadata/mirror-state.ts'
import { listedConfigs } from '../../controller/metadata/topic-defaults.ts'
import { decodeResource } from '../../controller/requests/request-codec.ts'
import { toErrorDetail } from '../../protocol/grpc/error-wire.ts'
import type { NodeDescription, PartitionDescription, TopicDescription } from '../../protocol/gen/tidemark/v1/cluster.ts'
import type { RequestContext } from '../access/request-context.ts'
import type { RequestOf, ResponseOf, Sent } from '../records/method.ts'
import { type ConfigsDeps, describeConfigs } from '../topics/operations/configs.ts'
import {
  type DescribedTopic,
  type DescribeTopicsRequest,
  describeCluster,
  describeTopics,
  type TopicsDeps,
} from '../topics/operations/topics.ts'

export async function clusterDescription(context: RequestContext, broker: TopicsDeps): Promise<ResponseOf<'Cluster/DescribeCluster'>> {
  const cluster = await describeCluster(context, broker)
  return { ...cluster, nodes: cluster.nodes.map(encodeNode) }
}

export async function topicDescriptions(
  context: RequestContext,
  broker: TopicsDeps,
  request: DescribeTopicsRequest,
): Promise<ResponseOf<'Cluster/DescribeTopics'>> {
  const { metadataVersion, topics, nodes } = await describeTopics(context, broker, request)
  return { metadataVersion, topics: topics.map(encodeTopic), nodes: nodes.map(encodeNode) }
}

/** Each result repeats the resource from the request, even if this version does not recognize its scope. */
export async function configDescriptions(
  context: RequestContext,
  broker: ConfigsDeps,
  { resources }: RequestOf<'Cluster/DescribeConfigs'>,
): Promise<Sent<ResponseOf<'Cluster/DescribeConfigs'>>> {
  const configs = await describeConfigs(context, broker, resources.map(decodeResource))
  return { resources: configs.map(({ error, entries }, at) => ({ resource: resources[at], error: toErrorDetail(error), entries })) }
}

function encodeTopic({ name, error, topic }: DescribedTopic): TopicDescription {
  return {
    name,
    error: toErrorDetail(error),
    topicId: Buffer.from(topic?.topicId ?? '', 'base64url'),
    internal: topic?.internal ?? false,
    partitions: topic?.partitions.map(encodePartition) ?? [],
    partitioner: topic?.config.partitioner ?? '',
    replicas: topic?.partitions[0]?.replicas.length ?? 0,
    maxMessageBytes: topic?.config.maxMessageBytes ?? 0,
    configs: topic === undefined ? {} : listedConfigs(topic),
    hasDefaultReplicas: topic?.hasDefaultReplicas || undefined,
    mirror: topic !== undefined && isMirrored(topic) ? topic.mirror?.name : undefined,
  }
}

function encodePartition(partition: PartitionMetadata, number: number): PartitionDescription {
  return {
    partition: number,
    leader: partition.leader,
    leaderEpoch: partition.leaderEpoch,
    replicas: [...partition.replicas],
    isr: [...partition.isr],
    partitionEpoch: partition.partitionEpoch,
    eligible: [...partition.elr],
    adding: [...partition.addingReplicas],
    removing: [...partition.removingReplicas],
  }
}

function encodeNode(node: NodeMetadata): NodeDescription {
  return {
    nodeId: node.nodeId,
    host: node.host,
    port: node.port,
    rack: node.rack,
    firstNodeId: node.firstNodeId,
    alive: !node.fenced,
    version: releaseOf(node),
    featureLevel: featureLevelOf(node),
    roles: [...node.roles],
    shuttingDown: node.shuttingDown,
    draining: node.draining,
    directoryId: node.directoryId,
    nodeEpoch: node.nodeEpoch,
    diskMissingBytes: node.diskMissingBytes,
    degraded: demotionReasonOf(node),
  }
}
