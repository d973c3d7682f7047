/** Local moves: reassignments between two nodes of one machine, whose disk holds both copies until the move completes. Pure. */
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { MetadataImage, PartitionMetadata } from './image.ts'
import { changeEach } from './node-states.ts'
import { type NodeStates, nodeStates } from './partition-change.ts'
import { originalReplicas, reassignmentTo } from './reassign.ts'

/** Maximum concurrent automatic local moves per machine, not counting those waiting for a node that is down. */
export const LOCAL_MOVES_MAX = 2

/** Limits the local moves that one balancing step starts. */
export class LocalMoveSlots {
  readonly #nodes: NodeStates
  readonly #used = new Map<number, number>()
  /** The machines on which a move had to be postponed. */
  readonly busy = new Set<number>()

  constructor(image: MetadataImage, nodes: NodeStates) {
    this.#nodes = nodes
    for (const { partitions } of image.topics.values()) {
      for (const state of partitions)
        if (state.addingReplicas.length > 0) this.#use(localReceivers(state, nodes).filter(nodes.isAlive).map(nodes.machineOf))
    }
  }

  /** Takes the slots that a reassignment to `target` needs. Returns false if one of them is not free. */
  take({ replicas }: PartitionMetadata, target: readonly number[]): boolean {
    const { machineOf } = this.#nodes
    const machines = target.filter((id) => !replicas.includes(id) && sharesMachine(id, replicas, this.#nodes)).map(machineOf)
    const busy = machines.find((machine) => (this.#used.get(machine) ?? 0) >= LOCAL_MOVES_MAX)
    if (busy === undefined) this.#use(machines)
    else this.busy.add(busy)
    return busy === undefined
  }

  #use(machines: readonly number[]): void {
    for (const machine of machines) this.#used.set(machine, (this.#used.get(machine) ?? 0) + 1)
  }
}

/**
 * Cancels the local moves on full disks. They cannot complete, and their partial copies would keep the machine from accepting writes. The
 * moves of a drain are kept, because the drain would start them again.
 */
export function cancelMovesOnFullDisks(image: MetadataImage): { records: MetadataRecord[]; machines: Set<number> } {
  const nodes = nodeStates(image)
  const machines = new Set<number>()
  if (image.nodes.keys().every(nodes.hasRoom)) return { records: [], machines }
  const records = changeEach(image, nodes, (state) => {
    const full = localReceivers(state, nodes).filter((id) => !nodes.hasRoom(id))
    if (full.length === 0 || state.removingReplicas.some((id) => image.nodes.get(id)?.draining)) return undefined
    for (const id of full) machines.add(nodes.machineOf(id))
    return reassignmentTo(state, originalReplicas(state))
  })
  return { records, machines }
}

/** The nodes that are receiving a replica which their machine already has. */
function localReceivers({ replicas, addingReplicas, removingReplicas }: PartitionMetadata, nodes: NodeStates): number[] {
  return addingReplicas.filter((id) => !removingReplicas.includes(id) && sharesMachine(id, replicas, nodes))
}

function sharesMachine(nodeId: number, replicas: readonly number[], { machineOf }: NodeStates): boolean {
  return replicas.some((id) => id !== nodeId && machineOf(id) === machineOf(nodeId))
}
