/**
 * Checks a registration against the registered nodes of each machine. Pure.
 *
 * The first node of a machine registers before the others start, and states their number. A refusal therefore leaves the cluster unchanged.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { coresToRun, machineNodeIds, machineOf } from './machines.ts'
import type { RegisterNodeRequest } from '../requests/requests.ts'
import type { MetadataImage } from './image.ts'

/** Throws `NODE_IN_USE` if the id of the node, or of one of its additional nodes, belongs to another machine. */
export function checkMachineIds(image: MetadataImage, request: RegisterNodeRequest): void {
  for (const nodeId of machineNodeIds(request.nodeId, request.machineNodeCount ?? 1)) {
    const other = image.nodes.get(nodeId)
    if (other === undefined || machineOf(other) === machineOf(request)) continue
    const problem =
      nodeId === machineOf(request)
        ? `node id ${nodeId} belongs to an additional node that node ${machineOf(other)} runs with --cores; choose another node_id`
        : `--cores needs node id ${nodeId}, which belongs to the node on ${other.host}, port ${other.port}; drain and remove that node, or use fewer cores`
    throw new TidemarkError('NODE_IN_USE', problem)
  }
}

/** Unregisters the additional nodes that the machine no longer runs. Throws `NODE_IN_USE` unless they are drained. */
export function removeSurplusNodes(image: MetadataImage, { nodeId: first, machineNodeCount = 1 }: RegisterNodeRequest): MetadataRecord[] {
  const running = machineNodeIds(first, machineNodeCount)
  const surplus = [...image.nodes.values()].filter(({ nodeId, firstNodeId }) => firstNodeId === first && !running.includes(nodeId))
  if (surplus.length === 0) return []
  const holders = new Set(image.topics.values().flatMap(({ partitions }) => partitions.flatMap(({ replicas }) => replicas)))
  const inUse = surplus.filter(({ nodeId, draining }) => !draining || holders.has(nodeId)).map(({ nodeId }) => nodeId)
  if (inUse.length === 0) return surplus.map(({ nodeId }) => ({ record: { $case: 'removeNode', value: { nodeId } } }))
  inUse.sort((a, b) => a - b)
  throw new TidemarkError(
    'NODE_IN_USE',
    `this machine would no longer run node ${inUse.join(', ')}; start it with --cores ${Math.max(...surplus.map(coresToRun))}. To use fewer cores, then run \`tidemark cluster drain ${inUse.join(' ')} --wait 1h\` and restart it`,
  )
}
