/**
 * Raises internal topics to the standard replication factor once there are enough machines. Pure.
 *
 * A topic such as `__consumer_offsets` is created on first use with the brokers available at the time, so a single replica is not a
 * deliberate choice.
 */
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { INTERNAL_TOPICS, isInternalTopic } from '../../protocol/naming/internal-topics.ts'
import { machineCount } from './machines.ts'
import { setMinIsr } from './configs.ts'
import { startReassignment } from './balancing.ts'
import type { MetadataImage, NodeMetadata } from './image.ts'
import { brokersOf, isReassigning, targetReplicas, undrainedBrokers } from './lookup.ts'
import { MoveSlots } from './move-slots.ts'
import { nodeStates } from './partition-change.ts'
import { ReplicaLoads } from './replica-loads.ts'
import { REPLICAS_USUAL, USUAL_MIN_ISR } from './topic-defaults.ts'

/** Placeholder for the replica being chosen. */
const PLACEHOLDER = -1

/**
 * Returns the next records that raise the replication factor or `min.insync.replicas` of internal topics. Empty if there is nothing to do.
 */
export function raiseInternal(image: MetadataImage): MetadataRecord[] {
  const brokers = brokersOf(image)
  if (machineCount(brokers) < REPLICAS_USUAL) return []
  const members = undrainedBrokers(image)
  const nodes = nodeStates(image)
  let loads: ReplicaLoads | undefined
  const records: MetadataRecord[] = []
  const slots = new MoveSlots(image, nodes)
  for (const topic of image.topics.values()) {
    if (!isInternalTopic(topic.name)) continue
    for (const [partition, state] of topic.partitions.entries()) {
      const before = targetReplicas(state)
      if (slots.isFull || isReassigning(state) || before.length >= REPLICAS_USUAL) continue
      loads ??= new ReplicaLoads(image)
      const target = withUsualReplicas(before, brokers, members, loads)
      const record = startReassignment({ topic, partition, state }, target, nodes)
      if (record === undefined) continue
      loads.moved(before, target)
      records.push(record)
      slots.take(state, target)
    }
    // Raise `min.insync.replicas` only after all reassignments complete, or the topic would reject writes.
    const isFullyReplicated = topic.partitions.every((state) => !isReassigning(state) && state.replicas.length >= REPLICAS_USUAL)
    if (isFullyReplicated && topic.config.minInsyncReplicas < USUAL_MIN_ISR) records.push(...setMinIsr(image, topic, USUAL_MIN_ISR))
  }
  return records
}

/** Returns the nodes that are down or full and have yet to receive a replica of an internal topic. */
export function awaitedByInternalTopics(image: MetadataImage): number[] {
  const { mayLead, hasRoom } = nodeStates(image)
  return [...INTERNAL_TOPICS.keys()]
    .flatMap((name) => image.topics.get(name)?.partitions ?? [])
    .flatMap(({ addingReplicas }) => addingReplicas.filter((nodeId) => !mayLead(nodeId) || !hasRoom(nodeId)))
}

/** Adds replicas on the available `brokers`, or on other `members` if only those add a rack. */
export function withUsualReplicas(
  replicas: number[],
  brokers: readonly NodeMetadata[],
  members: readonly NodeMetadata[],
  loads: ReplicaLoads,
): number[] {
  if (replicas.length >= REPLICAS_USUAL) return replicas
  const [available, any] = [brokers, members].map((nodes) => loads.bestFor(nodes, [...replicas, PLACEHOLDER], PLACEHOLDER))
  if (available === undefined || any === undefined) return replicas
  const next = loads.racks([...replicas, any]) > loads.racks([...replicas, available]) ? any : available
  return withUsualReplicas([...replicas, next], brokers, members, loads)
}
