/** Counts each node's replicas and preferred leaderships, assuming that all reassignments complete. */
import { machinesAmong, machinesIn } from './machines.ts'
import { rackOf } from './placement.ts'
import type { MetadataImage } from './image.ts'
import { targetReplicas } from './lookup.ts'

/** A node's even share of the cluster's replicas and leaderships, and of its rack's replicas. Rounded down. */
export interface Share {
  readonly replicaCount: number
  readonly leaderCount: number
  readonly rackReplicaCount: number
}

export class ReplicaLoads {
  readonly #image: MetadataImage
  readonly #replicaCounts = new Map<number, number>()
  readonly #leaderCounts = new Map<number, number>()
  readonly #racks: ReadonlyMap<number, string>
  #replicas = 0

  constructor(image: MetadataImage) {
    this.#image = image
    this.#racks = new Map(image.nodes.values().map((node) => [node.nodeId, rackOf(node)]))
    for (const { partitions } of image.topics.values()) {
      for (const state of partitions) this.#count(state.removingReplicas.length === 0 ? state.replicas : targetReplicas(state), 1)
    }
  }

  replicaCount(nodeId: number): number {
    return this.#replicaCounts.get(nodeId) ?? 0
  }

  leaderCount(nodeId: number): number {
    return this.#leaderCounts.get(nodeId) ?? 0
  }

  /** Returns the even share of `nodeId`, which is one of `nodes`. */
  shareOf(nodes: readonly { readonly nodeId: number }[], nodeId: number): Share {
    const count = Math.max(1, nodes.length)
    const inRack = nodes.filter((node) => this.#rackOf(node.nodeId) === this.#rackOf(nodeId))
    const rackTotal = inRack.reduce((sum, node) => sum + this.replicaCount(node.nodeId), 0)
    return {
      replicaCount: Math.floor(this.#replicas / count),
      leaderCount: Math.floor(this.#image.partitionCount / count),
      rackReplicaCount: Math.floor(rackTotal / Math.max(1, inRack.length)),
    }
  }

  moved(from: readonly number[], to: readonly number[]): void {
    this.#count(from, -1)
    this.#count(to, 1)
  }

  /** The number of different racks among the nodes. */
  racks(nodeIds: readonly number[]): number {
    return new Set(nodeIds.map((id) => this.#rackOf(id))).size
  }

  /** Whether one of `nodes` is in a rack that has none of `nodeIds`. */
  hasOtherRack(nodes: readonly { readonly nodeId: number }[], nodeIds: readonly number[]): boolean {
    const used = nodeIds.map((id) => this.#rackOf(id))
    return nodes.some(({ nodeId }) => !used.includes(this.#rackOf(nodeId)))
  }

  areOnSeparateMachines(nodeIds: readonly number[]): boolean {
    return machinesAmong(nodeIds, machinesIn(this.#image)) === nodeIds.length
  }

  /**
   * Picks a node to replace `leaving` in the replica list `target`. Prefers rack diversity, then the fewest preferred leaderships (if
   * `leaving` is the preferred leader), then the fewest replicas. `staying` lists the replicas whose racks and machines count as used.
   */
  bestFor(
    nodes: readonly { readonly nodeId: number }[],
    target: readonly number[],
    leaving: number,
    staying = target.filter((id) => id !== leaving),
  ): number | undefined {
    const position = target.indexOf(leaving)
    const rank = (id: number): readonly [number, number, number] => [
      -this.racks([...staying, id]),
      position === 0 ? this.leaderCount(id) : this.replicaCount(id),
      this.replicaCount(id),
    ]
    const ranked = nodes
      .filter(({ nodeId }) => !target.includes(nodeId) && this.areOnSeparateMachines([...staying, nodeId]))
      .map(({ nodeId }) => ({ nodeId, rank: rank(nodeId) }))
      .sort((a, b) => a.rank[0] - b.rank[0] || a.rank[1] - b.rank[1] || a.rank[2] - b.rank[2] || a.nodeId - b.nodeId)
    return ranked[0]?.nodeId
  }

  fullest(nodeIds: readonly number[]): number | undefined {
    return nodeIds.toSorted((a, b) => this.replicaCount(b) - this.replicaCount(a))[0]
  }

  /** If the first replica of `target` is new, makes the replica whose node leads the fewest partitions the preferred leader. */
  relieveLeader(target: number[], isFirstNew: boolean): number[] {
    const [first] = target
    if (!isFirstNew || first === undefined) return target
    const least = target.reduce((best, id) => (this.leaderCount(id) < this.leaderCount(best) ? id : best), first)
    return target.with(target.indexOf(least), first).with(0, least)
  }

  #count(nodeIds: readonly number[], by: number): void {
    const [first] = nodeIds
    if (first !== undefined) this.#leaderCounts.set(first, this.leaderCount(first) + by)
    for (const id of nodeIds) this.#replicaCounts.set(id, this.replicaCount(id) + by)
    this.#replicas += nodeIds.length * by
  }

  #rackOf(nodeId: number): string {
    return this.#racks.get(nodeId) ?? rackOf({ nodeId, rack: '' })
  }
}
