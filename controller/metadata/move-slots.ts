/** Limits the automatic reassignments that run at a time, because each copies a whole partition. Pure. */
import { machineCount } from './machines.ts'
import type { MetadataImage, NodeMetadata, PartitionMetadata } from './image.ts'
import { allBrokers, isReassigning } from './lookup.ts'
import type { NodeStates } from './partition-change.ts'

/** Maximum concurrent reassignments to one node, and in a small cluster. Those that wait for a node that is down do not count. */
export const REASSIGNMENTS_MAX = 16

/** The limits of balancing apply to each group of this many machines. */
const MACHINES_PER_LIMIT = 4

/** The factor by which the size of the cluster raises the limits of balancing. */
export function balancingScale(image: MetadataImage): number {
  return Math.max(1, Math.floor(machineCount(allBrokers(image)) / MACHINES_PER_LIMIT))
}

/** The reassignments that one balancing step may start. */
export class MoveSlots {
  /** The number of replicas that each node is receiving. */
  readonly #incoming = new Map<number, number>()
  #freeCount: number

  constructor(image: MetadataImage, { isAlive }: NodeStates) {
    this.#freeCount = REASSIGNMENTS_MAX * balancingScale(image)
    for (const { partitions } of image.topics.values()) {
      for (const state of partitions) {
        if (!isReassigning(state)) continue
        const receivers = state.addingReplicas.filter((id) => !state.removingReplicas.includes(id))
        if (receivers.every(isAlive)) this.#use(receivers)
      }
    }
  }

  get isFull(): boolean {
    return this.#freeCount <= 0
  }

  mayReceive(nodeId: number): boolean {
    return !this.isFull && (this.#incoming.get(nodeId) ?? 0) < REASSIGNMENTS_MAX
  }

  receivers(nodes: readonly NodeMetadata[]): NodeMetadata[] {
    return nodes.filter(({ nodeId }) => this.mayReceive(nodeId))
  }

  /** Counts a reassignment to `target`. */
  take({ replicas }: PartitionMetadata, target: readonly number[]): void {
    this.#use(target.filter((id) => !replicas.includes(id)))
  }

  #use(receivers: readonly number[]): void {
    this.#freeCount--
    for (const id of receivers) this.#incoming.set(id, (this.#incoming.get(id) ?? 0) + 1)
  }
}
