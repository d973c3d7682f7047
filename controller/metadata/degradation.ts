/**
 * Demotes and readmits degraded nodes. Pure.
 *
 * A degraded node runs, but would hold up the others. It leads a partition only if no healthy replica can, and stays in an ISR only where
 * `min.insync.replicas` needs it (`partition-change.ts`). It keeps replicating, so it can rejoin an ISR at once when another node fails.
 */
import type { Degradation, MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { machineCount } from './machines.ts'
import type { MetadataImage, NodeMetadata } from './image.ts'
import { isAvailable } from './lookup.ts'
import { changeEach, stateRecord } from './node-states.ts'
import { nodeStates } from './partition-change.ts'

/** The partitions that one batch changes. A larger one would stall the healthy nodes that apply it. The balancer changes the rest. */
export const BYPASSED_PARTITIONS_MAX = 2000

/** The nodes that `node` is compared with, including itself: the brokers for a broker, and the dedicated controllers otherwise. */
export function peersOf({ nodes }: MetadataImage, node: NodeMetadata): NodeMetadata[] {
  return [...nodes.values()].filter(({ roles }) => roles.includes('broker') === node.roles.includes('broker'))
}

/** Whether the degraded nodes would still be on a minority of the machines if `node` were one of them. */
export function mayDemote(image: MetadataImage, node: NodeMetadata): boolean {
  const peers = peersOf(image, node)
  const degraded = peers.filter(({ nodeId, degradation }) => degradation !== undefined || nodeId === node.nodeId)
  return 2 * machineCount(degraded) < machineCount(peers)
}

/** The cause and the evidence of a node's demotion, for operators. Undefined if the node is not degraded. */
export function demotionReasonOf({ degradation }: NodeMetadata): string | undefined {
  return degradation && `${degradation.cause}: ${degradation.evidence}`
}

/** Marks a node as degraded, and starts to move its leadership and ISR memberships in the same batch. */
export function demote(image: MetadataImage, node: NodeMetadata, degradation: Degradation): MetadataRecord[] {
  const demoted = { ...node, degradation }
  return [stateRecord(demoted, node), ...bypassDegraded({ ...image, nodes: new Map(image.nodes).set(node.nodeId, demoted) })]
}

/** Clears a node's mark. The leaders then add it to their ISRs, and the balancer returns its leadership. */
export function readmit(node: NodeMetadata): MetadataRecord {
  return stateRecord({ ...node, degradation: undefined }, node)
}

/** Changes the partitions that depend on a degraded node without need, such as those of a new topic. */
export function bypassDegraded(image: MetadataImage): MetadataRecord[] {
  const nodes = nodeStates(image)
  if (!image.nodes.keys().some(nodes.isDegraded)) return []
  return changeEach(image, nodes, ({ isr }) => (isr.some(nodes.isDegraded) ? {} : undefined), BYPASSED_PARTITIONS_MAX)
}

/** Whether the other nodes ping the node. A degraded one is pinged even while it is fenced, so that it can be readmitted. */
export function isMonitored(node: NodeMetadata): boolean {
  return isAvailable(node) || node.degradation !== undefined
}
