/**
 * Automatic balancing of leaders and replicas. Pure: each function returns the records of one step, and is called repeatedly until no work
 * is left.
 *
 * - Leadership returns to the preferred replica once it is in sync.
 * - Replicas are reassigned from drained nodes and to new nodes. Only a few run at a time (`move-slots.ts`).
 * - Internal topics get the standard replication factor as nodes are added (`raise-internal.ts`), as do other topics that have not
 *   chosen a factor (`raise-replicas.ts`).
 * - Replicas that share a rack move to other racks when the nodes or their racks change (`spread-racks.ts`).
 *
 * A reassignment replaces one replica with another. The first target replica becomes the leader once all are in sync.
 */
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { wantsPreferred } from './elections.ts'
import type { MetadataImage, NodeMetadata, PartitionMetadata, TopicMetadata } from './image.ts'
import { LocalMoveSlots } from './local-moves.ts'
import { brokersOf, isReassigning, targetReplicas, undrainedBrokers } from './lookup.ts'
import { balancingScale, MoveSlots } from './move-slots.ts'
import { changePartition, isFitToLead, type NodeStates, nodeStates } from './partition-change.ts'
import { reassignmentTo } from './reassign.ts'
import { ReplicaLoads, type Share } from './replica-loads.ts'

/** Maximum leader changes per step in a small cluster. Each one forces clients to refresh their metadata. */
export const ELECTIONS_MAX = 100

interface PartitionEntry {
  readonly topic: TopicMetadata
  readonly partition: number
  readonly state: PartitionMetadata
}

/** Elects preferred leaders. */
export function preferLeaders(image: MetadataImage): MetadataRecord[] {
  const nodes = nodeStates(image)
  const records: MetadataRecord[] = []
  const max = ELECTIONS_MAX * balancingScale(image)
  for (const { topic, partition } of partitionsOf(image, (state) => wantsPreferred(state, nodes))) {
    if (records.length === max) break
    const record = changePartition(topic, partition, { election: 'preferred' }, nodes)
    if (record !== undefined) records.push(record)
  }
  return records
}

/** Starts reassignments away from draining nodes. */
export function drainReplicas(image: MetadataImage): MetadataRecord[] {
  const draining = [...image.nodes.values()].flatMap((node) => (node.draining ? node.nodeId : []))
  if (draining.length === 0) return []
  const isDraining = (id: number): boolean => draining.includes(id)
  const nodes = nodeStates(image)
  const slots = new MoveSlots(image, nodes)
  const affected = slots.isFull ? [] : [...partitionsOf(image, ({ replicas }) => replicas.some(isDraining))]
  if (affected.length === 0) return []
  const brokers = brokersOf(image)
  const members = undrainedBrokers(image)
  const loads = new ReplicaLoads(image)
  const records: MetadataRecord[] = []
  const localMoves = new LocalMoveSlots(image, nodes)
  for (const { topic, partition, state } of affected) {
    if (slots.isFull) break
    // Whether a replica that an earlier drain step added is on a node that has since gone down. Another node must then be chosen.
    const isLost = (id: number): boolean =>
      !nodes.isAlive(id) && state.addingReplicas.includes(id) && state.removingReplicas.some(isDraining)
    let target = targetReplicas(state)
    for (const leaving of target.filter((id) => isDraining(id) || isLost(id))) {
      const staying = target.filter((id) => id !== leaving && !isDraining(id))
      const receivers = slots.receivers(brokers)
      // Wait for a node that is down, full or busy if the available nodes would put the partition in fewer racks.
      const needsRack = loads.hasOtherRack(members, staying)
      if (needsRack && !loads.hasOtherRack(receivers, staying)) continue
      const next = loads.bestFor(receivers, target, leaving, staying)
      if (next === undefined || (needsRack && !loads.hasOtherRack([{ nodeId: next }], staying))) continue
      target = loads.relieveLeader(target.with(target.indexOf(leaving), next), leaving === target[0])
    }
    const record = target.some(isDraining) ? undefined : startReassignment({ topic, partition, state }, target, nodes)
    if (record === undefined || !localMoves.take(state, target)) continue
    loads.moved(targetReplicas(state), target)
    records.push(record)
    slots.take(state, target)
  }
  return records
}

/**
 * Starts reassignments to the `filling` nodes until each holds an even share of the replicas. `filled` in the result lists the nodes that
 * need no more replicas. The partitions in `manual`, by `TOPIC-PARTITION`, stay as they are.
 */
export function fillNodes(
  image: MetadataImage,
  filling: Iterable<number>,
  manual: ReadonlySet<string> = new Set(),
): { records: MetadataRecord[]; filled: number[] } {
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
    slots: new MoveSlots(image, nodes),
    localMoves: new LocalMoveSlots(image, nodes),
    manual,
  }
  const receiving = new Set(partitionsOf(image, isReassigning).flatMap(({ state }) => state.addingReplicas))
  for (const nodeId of available) {
    if (!plan.slots.mayReceive(nodeId) || plan.localMoves.busy.has(nodes.machineOf(nodeId))) continue
    const records = fillNode(image, nodeId, plan)
    // Fill one node per step, because a step must not reassign the same partition twice.
    if (records.length > 0) return { records, filled }
    if (!receiving.has(nodeId) && !plan.localMoves.busy.has(nodes.machineOf(nodeId))) filled.push(nodeId)
  }
  return { records: [], filled }
}

interface Plan {
  readonly nodes: NodeStates
  readonly brokers: readonly NodeMetadata[]
  readonly loads: ReplicaLoads
  readonly slots: MoveSlots
  readonly localMoves: LocalMoveSlots
  readonly manual: ReadonlySet<string>
}

function fillNode(image: MetadataImage, nodeId: number, { nodes, brokers, loads, slots, localMoves, manual }: Plan): MetadataRecord[] {
  const share = loads.shareOf(brokers, nodeId)
  const records: MetadataRecord[] = []
  for (const { topic, partition, state } of partitionsOf(image, (one) => !isReassigning(one))) {
    const hasShare = loads.replicaCount(nodeId) >= share.replicaCount && loads.leaderCount(nodeId) >= share.leaderCount
    if (hasShare || !slots.mayReceive(nodeId)) break
    const target = targetReplicas(state)
    const next = withNode(target, nodeId, loads, share)
    if (next === undefined || manual.has(`${topic.name}-${partition}`)) continue
    const record = startReassignment({ topic, partition, state }, next, nodes)
    if (record === undefined || !localMoves.take(state, next)) continue
    loads.moved(target, next)
    slots.take(state, next)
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

function* partitionsOf(image: MetadataImage, isWanted: (state: PartitionMetadata) => boolean): Generator<PartitionEntry> {
  for (const topic of image.topics.values()) {
    for (let partition = 0; partition < topic.partitions.length; partition++) {
      const state = topic.partitions[partition] as PartitionMetadata
      if (isWanted(state)) yield { topic, partition, state }
    }
  }
}
