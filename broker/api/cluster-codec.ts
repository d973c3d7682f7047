/**
 * Encodes the `Cluster` responses that a broker produces itself. `controller/requests/request-codec.ts` covers the calls that the active controller
 * handles.
 */
import { demotionReasonOf } from '../../controller/metadata/degradation.ts'
import { featureLevelOf, releaseOf } from '../../controller/metadata/feature-levels.ts'
import type { NodeMetadata, PartitionMetadata } from '../../controller/metadata/image.ts'
import { isMirrored } from '../../controller/metadata/mirror-state.ts'
import { listedConfigs } from '../../controller/metadata/topic-defaults.ts'
import { decodeResource } from '../../controller/requests/request-codec.ts'
import type { ConfigResource } from '../../controller/requests/requests.ts'
import { toErrorDetail } from '../../protocol/grpc/error-wire.ts'
import type {
  DescribeClusterResponse,
  DescribeConfigsRequest,
  DescribeConfigsResponse,
  DescribeTopicsResponse,
  NodeDescription,
  PartitionDescription,
  TopicDescription,
} from '../../protocol/gen/tidemark/v1/cluster.ts'
import type { ConfigDescription } from '../topics/operations/configs.ts'
import type { ClusterDescription, DescribedTopic, TopicDescriptions } from '../topics/operations/topics.ts'

export function encodeCluster({ nodes, ...cluster }: ClusterDescription): DescribeClusterResponse {
  return { ...cluster, nodes: nodes.map(encodeNode) }
}

export function encodeTopics({ metadataVersion, topics, nodes }: TopicDescriptions): DescribeTopicsResponse {
  return { metadataVersion, topics: topics.map(encodeTopic), nodes: nodes.map(encodeNode) }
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

export function decodeDescribeConfigsRequest({ resources }: DescribeConfigsRequest): ConfigResource[] {
  return resources.map(decodeResource)
}

/**
 * Encodes the DescribeConfigs response. Each result repeats the resource from the request, even if this version does not recognize the
 * resource's scope.
 */
export function encodeConfigs(configs: readonly ConfigDescription[], { resources }: DescribeConfigsRequest): DescribeConfigsResponse {
  return {
    resources: configs.map(({ error, entries }, index) => ({
      resource: resources[index],
      error: toErrorDetail(error),
      entries: [...entries],
    })),
  }
}
