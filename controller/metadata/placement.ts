/**
 * Assigns the replicas of new partitions to nodes. Pure.
 *
 * Partitions are placed one at a time:
 *
 * - The leader is the node that leads the fewest of the new partitions.
 * - Each follower goes to a rack that has no replica of the partition yet, and within it to the node with the fewest replicas.
 * - Two replicas of a partition never share a machine.
 * - The first follower succeeds the leader. Those in other racks take turns, or one node would inherit all partitions of a leader.
 * - Ties are broken round-robin, on a ring of nodes that alternates between racks.
 *
 * The nodes' leader counts therefore differ by at most one. Their replica counts differ by at most one without racks, and by at most two
 * with racks of equal size. With racks of unequal size, rack diversity takes priority over even load.
 */
import { invariant } from '../../runtime/invariant.ts'
import { type MachineNode, machineCount, machineOf } from './machines.ts'

export interface PlacementNode extends MachineNode {
  readonly rack: string
}

/** A machine without a rack counts as its own rack. */
export function rackOf(node: PlacementNode): string {
  return node.rack || `node ${machineOf(node)}`
}

/**
 * Returns the nodes on which to place new partitions: the available ones, and unavailable ones only as far as they are needed for the
 * replication factor or to give each replica its own rack. `unavailable` is in order of preference.
 */
export function placementNodes(
  available: readonly PlacementNode[],
  unavailable: readonly PlacementNode[],
  replicas: number,
): PlacementNode[] {
  const racks = new Set(available.map(rackOf))
  const missing = Math.max(0, replicas - racks.size)
  const otherRacks = [...Map.groupBy(onOtherMachines(unavailable, available), rackOf)]
    .filter(([rack]) => !racks.has(rack))
    .slice(0, missing)
  // With too few racks, use one node of each unavailable rack, so that the remaining replicas go to available nodes.
  const chosen = [...available, ...otherRacks.flatMap(([, nodes]) => (otherRacks.length === missing ? nodes : nodes.slice(0, 1)))]
  const otherMachines = [...Map.groupBy(onOtherMachines(unavailable, chosen), machineOf).values()]
  return [...chosen, ...otherMachines.slice(0, Math.max(0, replicas - machineCount(chosen))).flat()]
}

function onOtherMachines(nodes: readonly PlacementNode[], used: readonly PlacementNode[]): PlacementNode[] {
  const machines = new Set(used.map(machineOf))
  return nodes.filter((node) => !machines.has(machineOf(node)))
}

/** A node's load during placement. */
interface Load {
  readonly nodeId: number
  readonly rack: string
  readonly machine: number
  readonly ringIndex: number
  leaderCount: number
  replicaCount: number
  /** For each node, the number of this leader's partitions whose first follower it is. */
  readonly successors: Map<Load, number>
}

/**
 * Returns the replicas of `partitionCount` partitions, leader first. `start` selects the first node of the round-robin, so that different
 * topics start with different leaders.
 */
export function placeReplicas(nodes: readonly PlacementNode[], partitionCount: number, replicas: number, start: number): number[][] {
  invariant(replicas >= 1 && replicas <= machineCount(nodes), 'there are at least as many machines as replicas')
  const ring = alternateRacks(nodes).map(
    (node, ringIndex): Load => ({
      nodeId: node.nodeId,
      rack: rackOf(node),
      machine: machineOf(node),
      ringIndex,
      leaderCount: 0,
      replicaCount: 0,
      successors: new Map(),
    }),
  )
  return Array.from({ length: partitionCount }, (_, partition) => placePartition(ring, replicas, start + partition))
}

function placePartition(ring: readonly Load[], replicas: number, start: number): number[] {
  const distance = (node: Load): number => (node.ringIndex - (start % ring.length) + ring.length) % ring.length
  const leader = leastOf(ring, (a, b) => a.leaderCount - b.leaderCount || a.replicaCount - b.replicaCount || distance(a) - distance(b))
  const holders = [leader]
  const inRack = (node: Load): number => holders.reduce((count, { rack }) => count + Number(rack === node.rack), 0)
  while (holders.length < replicas) {
    const others = ring.filter((node) => holders.every(({ machine }) => machine !== node.machine))
    // Among nodes with equal replica counts, prefer the one that leads more partitions. The others will gain a replica anyway when they are
    // chosen as leaders.
    holders.push(
      leastOf(
        others,
        (a, b) => inRack(a) - inRack(b) || a.replicaCount - b.replicaCount || b.leaderCount - a.leaderCount || distance(a) - distance(b),
      ),
    )
  }
  leader.leaderCount++
  for (const holder of holders) holder.replicaCount++
  const turnsOf = (node: Load): number => leader.successors.get(node) ?? 0
  const isBeside = (node: Load): number => Number(node.rack === leader.rack)
  const followers = holders.slice(1).sort((a, b) => isBeside(a) - isBeside(b) || turnsOf(a) - turnsOf(b))
  for (const first of followers.slice(0, 1)) leader.successors.set(first, turnsOf(first) + 1)
  return [leader, ...followers].map(({ nodeId }) => nodeId)
}

function leastOf(nodes: readonly Load[], compare: (a: Load, b: Load) => number): Load {
  invariant(nodes.length > 0, 'there is a node to choose')
  return nodes.reduce((least, node) => (compare(node, least) < 0 ? node : least))
}

/** Orders the nodes round-robin by rack. */
function alternateRacks(nodes: readonly PlacementNode[]): PlacementNode[] {
  const sorted = [...nodes].sort((a, b) => a.nodeId - b.nodeId)
  const racks = [...Map.groupBy(sorted, rackOf).values()].sort((a, b) => b.length - a.length)
  const depth = Math.max(0, ...racks.map((rack) => rack.length))
  return Array.from({ length: depth }, (_, level) => racks.flatMap((rack) => rack[level] ?? [])).flat()
}
