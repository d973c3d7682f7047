/**
 * Machines: the groups of nodes that `serve --cores` runs. Pure.
 *
 * A machine is identified by the id of its first node, so a node that runs alone is its own machine. A registered node never changes its
 * machine, which lets leaders and the controller count machines without agreeing on a metadata version.
 */

export interface MachineNode {
  readonly nodeId: number
  /** The first node of this node's machine. Set only for additional nodes. */
  readonly firstNodeId?: number | undefined
}

/** Returns the machine of a node id. */
export type MachineOf = (nodeId: number) => number

export const CORES_MAX = 1024

/** The difference between the ids of consecutive nodes of a machine. */
const ID_STEP = 1000

/** Three nodes per five cores: a busy node uses 1.6 to 2, including its I/O and garbage collection threads. */
export function nodeCountFor(cores: number): number {
  return Math.max(1, Math.floor((cores * 3) / 5))
}

/** The lowest number of cores for which a machine runs this additional node. */
export function coresToRun(node: MachineNode): number {
  return Math.ceil((((node.nodeId - machineOf(node)) / ID_STEP + 1) * 5) / 3)
}

/** The ids of a machine's nodes, starting with the first. */
export function machineNodeIds(firstNodeId: number, nodeCount: number): number[] {
  return Array.from({ length: nodeCount }, (_, index) => firstNodeId + index * ID_STEP)
}

export function machineOf({ nodeId, firstNodeId }: MachineNode): number {
  return firstNodeId ?? nodeId
}

export function machinesIn({ nodes }: { readonly nodes: ReadonlyMap<number, MachineNode> }): MachineOf {
  return (nodeId) => nodes.get(nodeId)?.firstNodeId ?? nodeId
}

export function nodesOfMachine<Node extends MachineNode>(
  { nodes }: { readonly nodes: ReadonlyMap<number, Node> },
  machine: number,
): Node[] {
  return [...nodes.values()].filter((node) => machineOf(node) === machine)
}

export function machineCount(nodes: readonly MachineNode[]): number {
  return new Set(nodes.map(machineOf)).size
}

/** The number of different machines among the node ids. */
export function machinesAmong(nodeIds: readonly number[], machineOfId: MachineOf): number {
  return new Set(nodeIds.map(machineOfId)).size
}

/** Keeps the first listed node of each machine. */
export function onePerMachine<Node extends MachineNode>(nodes: readonly Node[]): Node[] {
  return [...Map.groupBy(nodes, machineOf).values()].flatMap((same) => same.slice(0, 1))
}
