/** The health of a machine's additional nodes, which its first node reports from the cluster metadata. */
import { machineNodeIds } from '../../../controller/metadata/machines.ts'
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import { hasRoom, isAvailable } from '../../../controller/metadata/lookup.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import type { HealthReason } from '../../telemetry/warnings.ts'

export function machineReasons({ config, view: { image } }: Pick<PartitionServices, 'config' | 'view'>): HealthReason[] {
  const { nodeCount, firstNodeId } = config.machine
  if (nodeCount === 1 || firstNodeId !== undefined) return []
  const partitions = image.topics.values().flatMap((topic) => topic.partitions)
  const underReplicated = new Set(partitions.filter(({ isr, replicas }) => isr.length < replicas.length).map(({ leader }) => leader))
  return machineNodeIds(config.nodeId, nodeCount)
    .slice(1)
    .flatMap((nodeId) => reasonsOf(image, nodeId, underReplicated))
}

function reasonsOf({ nodes }: MetadataImage, nodeId: number, underReplicated: ReadonlySet<number>): HealthReason[] {
  const reason = (problem: string, code = 'MACHINE_DEGRADED'): HealthReason[] => [
    { code, message: `node ${nodeId} of this machine ${problem}` },
  ]
  const node = nodes.get(nodeId)
  if (node?.firstNodeId === undefined) return reason('has not joined the cluster')
  if (!isAvailable(node)) return reason('is down')
  if (!hasRoom(node)) return reason('has a full disk')
  return underReplicated.has(nodeId) ? reason('leads under-replicated partitions', 'UNDER_REPLICATED') : []
}
