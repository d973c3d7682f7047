/** The health of a machine's additional nodes, which its first node reports from the cluster metadata. */
import { machineNodeIds } from '../../../controller/metadata/machines.ts'
import { allNodesSupport } from '../../../controller/metadata/feature-levels.ts'
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import { hasRoom, isAvailable } from '../../../controller/metadata/lookup.ts'
import type { PartitionServices } from '../../partitions/services.ts'

type Findings = { readonly code: string; readonly message: string }[]

export function machineHealth({ config, view: { image } }: Pick<PartitionServices, 'config' | 'view'>): {
  reasons: Findings
  warnings: Findings
} {
  const { nodeCount, firstNodeId } = config.machine
  if (nodeCount === 1 || firstNodeId !== undefined) return { reasons: [], warnings: [] }
  // This is only a warning, because a rolling upgrade waits for each machine to become healthy.
  if (!allNodesSupport(image, 'machines')) {
    const message = 'the additional nodes of this machine cannot join until every node of the cluster is upgraded'
    return { reasons: [], warnings: [{ code: 'MACHINE_AWAITS_UPGRADE', message }] }
  }
  const partitions = image.topics.values().flatMap((topic) => topic.partitions)
  const underReplicated = new Set(partitions.filter(({ isr, replicas }) => isr.length < replicas.length).map(({ leader }) => leader))
  const reasons = machineNodeIds(config.nodeId, nodeCount)
    .slice(1)
    .flatMap((nodeId) => reasonsOf(image, nodeId, underReplicated))
  return { reasons, warnings: [] }
}

function reasonsOf({ nodes }: MetadataImage, nodeId: number, underReplicated: ReadonlySet<number>): Findings {
  const reason = (problem: string, code = 'MACHINE_DEGRADED'): Findings => [{ code, message: `node ${nodeId} of this machine ${problem}` }]
  const node = nodes.get(nodeId)
  if (node?.firstNodeId === undefined) return reason('has not joined the cluster')
  if (!isAvailable(node)) return reason('is down')
  if (!hasRoom(node)) return reason('has a full disk')
  return underReplicated.has(nodeId) ? reason('leads under-replicated partitions', 'UNDER_REPLICATED') : []
}
