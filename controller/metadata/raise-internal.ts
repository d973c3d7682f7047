/**
 * Raises internal topics to the standard replication factor once there are enough brokers. Pure.
 *
 * A topic such as `__consumer_offsets` is created on first use with the brokers available at the time, so a single replica is not a
 * deliberate choice.
 */
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { isInternalTopic } from '../../protocol/internal-topics.ts'
import { setMinIsr } from './configs.ts'
import { startReassignment, freeReassignmentSlots } from './balancing.ts'
import type { MetadataImage } from './image.ts'
import { brokersOf, isReassigning, targetReplicas } from './lookup.ts'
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
  if (brokers.length < REPLICAS_USUAL) return []
  const nodes = nodeStates(image)
  const loads = new ReplicaLoads(image)
  const records: MetadataRecord[] = []
  let free = freeReassignmentSlots(image, nodes)
  for (const topic of image.topics.values()) {
    if (!isInternalTopic(topic.name)) continue
    for (const [partition, state] of topic.partitions.entries()) {
      const before = targetReplicas(state)
      if (free <= 0 || isReassigning(state) || before.length >= REPLICAS_USUAL) continue
      let target = before
      for (let next: number | undefined = before[0]; next !== undefined && target.length < REPLICAS_USUAL; ) {
        next = loads.bestFor(brokers, [...target, PLACEHOLDER], PLACEHOLDER)
        if (next !== undefined) target = [...target, next]
      }
      const record = startReassignment({ topic, partition, state }, target, nodes)
      if (record === undefined) continue
      loads.moved(before, target)
      records.push(record)
      free--
    }
    // Raise `min.insync.replicas` only after all reassignments complete, or the topic would reject writes.
    const isFullyReplicated = topic.partitions.every((state) => !isReassigning(state) && state.replicas.length >= REPLICAS_USUAL)
    if (isFullyReplicated && topic.config.minInsyncReplicas < USUAL_MIN_ISR) records.push(...setMinIsr(image, topic, USUAL_MIN_ISR))
  }
  return records
}
