/** A node's part in raising topics to the standard replication factor: the sizes that the controller needs, and the topics that lack replicas. */
import { machineCount } from '../../controller/metadata/machines.ts'
import { hasFewReplicas, hasUnexplainedReplica } from '../../controller/metadata/default-replicas.ts'
import type { PartitionMetadata, TopicMetadata } from '../../controller/metadata/image.ts'
import { isReassigning, responsibleNode, undrainedBrokers } from '../../controller/metadata/lookup.ts'
import { topicsToRaise } from '../../controller/metadata/raise-replicas.ts'
import { REPLICAS_USUAL } from '../../controller/metadata/topic-defaults.ts'
import type { SpaceReport } from '../../protocol/gen/tidemark/v1/controller.ts'
import type { Partition } from './partition.ts'
import type { PartitionServices } from './services.ts'

type FewReplicasDeps = Pick<PartitionServices, 'config' | 'partitions' | 'view'>

/** Bounds the size of a heartbeat. The others are reported when these have been copied. */
const REPORTED_MAX = 256

/** Undefined unless a topic is due to be raised. Lists the partitions that are being copied, and then the smallest. */
export function spaceReportOf({ config, partitions, view }: FewReplicasDeps, spareBytes: number): SpaceReport | undefined {
  const topicIds = new Set(topicsToRaise(view.image).map(({ topicId }) => topicId))
  if (topicIds.size === 0) return undefined
  const led = partitions.open().filter(({ topicId, metadata }) => topicIds.has(topicId) && metadata.leader === config.nodeId)
  const sizeOf = ({ topicId, partition, log }: Partition) => ({ topicId, partition, sizeBytes: log.describe().sizeBytes })
  const copying = led.filter(({ metadata }) => isReassigning(metadata)).map(sizeOf)
  const waiting = led.filter(({ metadata }) => !isReassigning(metadata) && hasFewReplicas(metadata)).map(sizeOf)
  return { spareBytes, partitions: [...copying, ...waiting.sort((a, b) => a.sizeBytes - b.sizeBytes).slice(0, REPORTED_MAX)] }
}

/** The topics that the loss of a disk could destroy, although the cluster is large enough. Only one node lists them. */
export function topicsWithFewReplicas({ config, view: { image } }: FewReplicasDeps): TopicMetadata[] {
  if (responsibleNode(image) !== config.nodeId || machineCount(undrainedBrokers(image)) < REPLICAS_USUAL) return []
  return [
    ...image.topics
      .values()
      .filter((topic) => (topic.hasDefaultReplicas ? topic.partitions.some(lacksCopies) : hasUnexplainedReplica(topic))),
  ]
}

function lacksCopies({ replicas, addingReplicas }: PartitionMetadata): boolean {
  return replicas.length - addingReplicas.length < REPLICAS_USUAL
}

export function fewReplicasMessage({ name, hasDefaultReplicas, partitions }: TopicMetadata): string {
  if (!hasDefaultReplicas)
    return `topic ${name} has one replica, so one lost disk loses its records. Run \`tidemark cluster raise-replicas\`, or add \`${name} --keep\` if that is intended`
  return partitions.some(isReassigning)
    ? `topic ${name} is being raised to ${REPLICAS_USUAL} replicas, which needs a throttle above its write rate; see \`tidemark cluster reassign\``
    : `topic ${name} is waiting to be raised to ${REPLICAS_USUAL} replicas, which needs as many available machines with disk space for it, and the end of other reassignments`
}
