/** Tracks the metadata leases of fenced nodes. A node that was mistaken for crashed, for example behind a firewall, still has its lease. */
import { EMPTY_IMAGE, type MetadataImage, type NodeMetadata } from '../../controller/metadata/image.ts'
import { allBrokers } from '../../controller/metadata/lookup.ts'
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import type { Clock } from '../../runtime/runtime.ts'
import type { NodeConfig } from '../config/node-config.ts'
import { DEPOSED_ELECTIONS } from './metadata-lease.ts'

interface StaleLease {
  /** When the lease expires at the latest (monotonic). */
  readonly untilMs: number
  /** The topology when the node was fenced. Empty if that happened before this node started. */
  readonly topology: MetadataImage['topology']
}

/** By node id. Includes expired leases. */
export type StaleLeases = ReadonlyMap<number, StaleLease>

/**
 * How long a node can keep its lease after a change that it has missed. The lease lasts one session timeout, and a controller that has lost
 * its quorum may renew it until it notices the loss.
 */
export function staleLeaseMsOf({ sessionTimeoutMs, electionTimeoutMs }: NodeConfig): number {
  return sessionTimeoutMs + DEPOSED_ELECTIONS * electionTimeoutMs
}

/** Returns a map that follows the metadata. */
export function trackStaleLeases(view: MetadataView, clock: Clock, config: NodeConfig): StaleLeases {
  const leases = new Map<number, StaleLease>()
  const add = ({ nodeId, fenced }: NodeMetadata, { topology }: MetadataImage): void => {
    const untilMs = clock.monotonic() + staleLeaseMsOf(config)
    if (fenced && nodeId !== config.nodeId) leases.set(nodeId, { untilMs, topology })
  }
  // The metadata does not say when or why a node was fenced.
  for (const node of allBrokers(view.image)) add(node, EMPTY_IMAGE)
  let { nodes } = view.image
  view.subscribe((image, { changedNodes }) => {
    for (const node of changedNodes) {
      const before = nodes.get(node.nodeId)
      if (before?.nodeEpoch !== node.nodeEpoch) leases.delete(node.nodeId)
      else if (!before.fenced && !before.shuttingDown) add(node, image)
    }
    nodes = image.nodes
  })
  return leases
}
