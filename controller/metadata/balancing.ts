/**
 * Automatic balancing of leaders and replicas. Pure: each function returns the records of one step, and is called repeatedly until no work
 * is left.
 *
 * - Leadership returns to the preferred replica once it is in sync.
 * - Replicas are reassigned from drained nodes and to new nodes. Only a few run at a time, because each copies a whole partition.
 * - Internal topics get the standard replication factor as nodes are added (`raise-internal.ts`).
 * - Replicas that share a rack move to other racks when the nodes or their racks change (`spread-racks.ts`).
 *
 * A reassignment replaces one replica with another. The first target replica becomes the leader once all are in sync.
 */
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { wantsPreferred } from './elections.ts'
import type { MetadataImage, NodeMetadata, PartitionMetadata, TopicMetadata } from './image.ts'
import { LocalMoveSlots } from './local-moves.ts'
import { brokersOf, isReassigning, targetReplicas, undrainedBrokers } from './lookup.ts'
import { changePartition, isFitToLead, type NodeStates, nodeStates } from './partition-change.ts'
import { reassignmentTo } from './reassign.ts'
import { ReplicaLoads, type Share } from './replica-loads.ts'

/** Maximum leader changes per step. Each one forces clients to refresh their metadata. */
export const ELECTIONS_MAX = 100

/** Maximum concurrent reassignments, not counting those waiting for a node that is down. */
export const REASSIGNMENTS_MAX = 16

interface PartitionEntry {
  readonly topic: TopicMetadata
  readonly partition: number
  readonly state: PartitionMetadata
}

/** Elects preferred leaders. */
export function preferLeaders(image: MetadataImage): MetadataRecord[] {
  const nodes = nodeStates(image)
  const records: MetadataRecord[] = []
  for (const { topic, partition, state } of partitionsOf(image)) {
    if (records.length === ELECTIONS_MAX) break
    const record = wantsPreferred(state, nodes) ? changePartition(topic, partition, { election: 'preferred' }, nodes) : undefined
    if (record !== undefined) records.push(record)
  }
  return records
}

/** Starts reassignments away from draining nodes. */
export function drainReplicas(image: MetadataImage): MetadataRecord[] {
  const isDraining = (id: number): boolean => image.nodes.get(id)?.draining ?? false
  if (![...image.nodes.keys()].some(isDraining)) return []
  const nodes = nodeStates(image)
  const brokers = brokersOf(image)
  const members = undrainedBrokers(image)
  const loads = new ReplicaLoads(image)
  const records: MetadataRecord[] = []
  const localMoves = new LocalMoveSlots(image, nodes)
  let free = freeReassignmentSlots(image, nodes)
  for (const { topic, partition, state } of partitionsOf(image)) {
    if (free <= 0) break
    // Whether a replica that an earlier drain step added is on a node that has since gone down. Another node must then be chosen.
    const isLost = (id: number): boolean =>
      !nodes.isAlive(id) && state.addingReplicas.includes(id) && state.removingReplicas.some(isDraining)
    let target = targetReplicas(state)
    for (const leaving of target.filter((id) => isDraining(id) || isLost(id))) {
      const staying = target.filter((id) => id !== leaving && !isDraining(id))
      const next = loads.bestFor(brokers, target, leaving, staying)
      if (next === undefined) continue
      // Wait for a node that is down or full if the available nodes would put the partition in fewer racks.
      const racks = loads.racks([...staying, next])
      if (members.some(({ nodeId }) => loads.racks([...staying, nodeId]) > racks)) continue
      target = loads.relieveLeader(target.with(target.indexOf(leaving), next), leaving === target[0])
    }
    const record = target.some(isDraining) ? undefined : startReassignment({ topic, partition, state }, target, nodes)
    if (record === undefined || !localMoves.take(state, target)) continue
    loads.moved(targetReplicas(state), target)
    records.push(record)
    free--
  }
  return records
}

/**
 * Starts reassignments to the `filling` nodes until each holds an even share of the replicas. `filled` in the result lists the nodes that
 * need no more replicas.
 */
export function fillNodes(image: MetadataImage, filling: Iterable<number>): { records: MetadataRecord[]; filled: number[] } {
  const nodes = nodeStates(image)
  const mayHold = (nodeId: number): boolean => {
    const node = image.nodes.get(nodeId)
    return node !== undefined && !node.draining && node.roles.includes('broker')
  }
  const candidates = [...filling]
  const filled = candidates.filter((nodeId) => !mayHold(nodeId))
  // Nodes that are down, are degraded or have a full disk are retried later.
  const available = candidates.filter((nodeId) => mayHold(nodeId) && isFitToLead(nodeId, nodes))
  if (available.length === 0) return { records: [], filled }
  const plan: Plan = {
    nodes,
    brokers: brokersOf(image),
    loads: new ReplicaLoads(image),
    free: freeReassignmentSlots(image, nodes),
    localMoves: new LocalMoveSlots(image, nodes),
  }
  for (const nodeId of available) {
    if (plan.localMoves.busy.has(nodes.machineOf(nodeId))) continue
    const records = fillNode(image, nodeId, plan)
    // Fill one node per step, because a step must not reassign the same partition twice.
    if (records.length > 0) return { records, filled }
    const isReceiving = partitionsOf(image).some(({ state }) => state.addingReplicas.includes(nodeId))
    if (plan.free > 0 && !isReceiving && !plan.localMoves.busy.has(nodes.machineOf(nodeId))) filled.push(nodeId)
  }
  return { records: [], filled }
}

interface Plan {
  readonly nodes: NodeStates
  readonly brokers: readonly NodeMetadata[]
  readonly loads: ReplicaLoads
  readonly free: number
  readonly localMoves: LocalMoveSlots
}

function fillNode(image: MetadataImage, nodeId: number, { nodes, brokers, loads, free, localMoves }: Plan): MetadataRecord[] {
  const share = loads.shareOf(brokers, nodeId)
  const records: MetadataRecord[] = []
  for (const { topic, partition, state } of partitionsOf(image)) {
    if (records.length >= free) break
    if (isReassigning(state)) continue
    const target = targetReplicas(state)
    const next = withNode(target, nodeId, loads, share)
    if (next === undefined) continue
    const record = startReassignment({ topic, partition, state }, next, nodes)
    if (record === undefined || !localMoves.take(state, next)) continue
    loads.moved(target, next)
    records.push(record)
  }
  return records
}

/**
 * Returns the replica list `target` with `nodeId` in place of the most loaded node that it can replace without reducing the number of
 * racks or machines. `nodeId` becomes the preferred leader if it leads fewer partitions than its share and the current one leads more.
 * Returns undefined if no change would improve the balance.
 */
function withNode(target: readonly number[], nodeId: number, loads: ReplicaLoads, share: Share): number[] | undefined {
  const [first] = target
  const position = target.indexOf(nodeId)
  if (first === undefined || (position < 0 && loads.replicaCount(nodeId) >= share.replicaCount)) return undefined
  const wantsLead = first !== nodeId && loads.leaderCount(nodeId) < share.leaderCount && loads.leaderCount(first) > share.leaderCount
  // The node already has a replica, so it swaps positions with the leader and no data is copied.
  if (position >= 0) return wantsLead ? target.with(position, first).with(0, nodeId) : undefined
  const isReplaceable = (id: number): boolean => {
    const next = target.with(target.indexOf(id), nodeId)
    return loads.areOnSeparateMachines(next) && loads.racks(next) >= loads.racks(target)
  }
  const fullest = loads.fullest((wantsLead ? target : target.slice(1)).filter(isReplaceable))
  if (fullest === undefined) return undefined
  if (wantsLead) return [nodeId, ...target.filter((id) => id !== fullest)]
  // The nodes of a large rack may all hold less than the cluster-wide share, so they also share their rack's replicas evenly.
  const isSameRack = loads.racks([fullest, nodeId]) === 1
  const limit = isSameRack ? Math.max(share.rackReplicaCount, loads.replicaCount(nodeId) + 1) : share.replicaCount
  return loads.replicaCount(fullest) > limit ? target.with(target.indexOf(fullest), nodeId) : undefined
}

export function startReassignment(
  { topic, partition, state }: PartitionEntry,
  target: readonly number[],
  nodes: NodeStates,
): MetadataRecord | undefined {
  const available = targetReplicas(state)
  if (target.every((id, at) => id === available[at])) return undefined
  return changePartition(topic, partition, reassignmentTo(state, target), nodes)
}

/** Returns how many more reassignments may start. */
export function freeReassignmentSlots(image: MetadataImage, { isAlive }: NodeStates): number {
  return partitionsOf(image).reduce((free, { state }) => {
    const isStuck = state.addingReplicas.some((id) => !isAlive(id) && !state.removingReplicas.includes(id))
    return isReassigning(state) && !isStuck ? free - 1 : free
  }, REASSIGNMENTS_MAX)
}

function partitionsOf(image: MetadataImage): PartitionEntry[] {
  return [...image.topics.values()].flatMap((topic) => topic.partitions.map((state, partition) => ({ topic, partition, state })))
}
