/**
 * Moves replicas that share a rack to racks that have no replica of the partition. Pure.
 *
 * Replicas share a rack if the partition was created before enough racks had registered, or before the nodes had a `rack` setting.
 */
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { rackOf } from './placement.ts'
import { startReassignment } from './balancing.ts'
import type { MetadataImage } from './image.ts'
import { brokersOf, isReassigning, targetReplicas, undrainedBrokers } from './lookup.ts'
import { MoveSlots } from './move-slots.ts'
import { nodeStates } from './partition-change.ts'
import { ReplicaLoads } from './replica-loads.ts'

/** Starts the next reassignments. `isDone` is false while any partition could use more racks, including racks that are down. */
export function spreadRacks(image: MetadataImage): { records: MetadataRecord[]; isDone: boolean } {
  const members = undrainedBrokers(image)
  // During a rolling restart that sets `rack`, a node without one may turn out to be in any rack.
  if (members.some(({ rack }) => rack === '')) return { records: [], isDone: true }
  const rackCount = new Set(members.map(rackOf)).size
  const nodes = nodeStates(image)
  const loads = new ReplicaLoads(image)
  const records: MetadataRecord[] = []
  const slots = new MoveSlots(image, nodes)
  let receivers = slots.receivers(brokersOf(image))
  let isDone = true
  for (const topic of image.topics.values()) {
    for (const [partition, state] of topic.partitions.entries()) {
      const before = targetReplicas(state)
      if (loads.racks(before) >= Math.min(before.length, rackCount)) continue
      isDone = false
      if (slots.isFull) return { records, isDone }
      if (isReassigning(state) || !loads.hasOtherRack(receivers, before)) continue
      const target = withMoreRacks(before, receivers, loads)
      const record = startReassignment({ topic, partition, state }, target, nodes)
      if (record === undefined) continue
      loads.moved(before, target)
      slots.take(state, target)
      receivers = slots.receivers(receivers)
      records.push(record)
    }
  }
  return { records, isDone }
}

/** Replaces each follower whose rack has another replica, if a broker in an unused rack is available. */
function withMoreRacks(replicas: number[], brokers: readonly { readonly nodeId: number }[], loads: ReplicaLoads): number[] {
  let target = replicas
  for (const leaving of replicas.slice(1).sort((a, b) => loads.replicaCount(b) - loads.replicaCount(a))) {
    const next = target.with(target.indexOf(leaving), loads.bestFor(brokers, target, leaving) ?? leaving)
    if (loads.racks(next) > loads.racks(target)) target = next
  }
  return target
}
