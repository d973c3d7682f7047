/** Keeps a single node from growing into a cluster while its settings would make it bootstrap a second one after losing its disk. */
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import type { RegisterNodeRequest } from '../../../controller/requests/requests.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { formatAddress } from '../../../protocol/naming/addresses.ts'
import type { NodeConfig } from '../../config/node-config.ts'
import { isLoopback } from '../../config/setting-values.ts'

export interface FirstNode {
  readonly config: Pick<NodeConfig, 'nodeId' | 'join' | 'voters'>
  readonly image: Pick<MetadataImage, 'nodes'>
  readonly voterIds: readonly number[]
}

/**
 * Throws `INVALID_CONFIG` if a node from another machine wants to join, and this node is the only voter and has neither `join` nor `voters`.
 * Nodes on loopback share this node's machine, as those of `--cores` do, so such a cluster is not expected to survive its loss.
 */
export function checkMayGrow(
  { config, image, voterIds }: FirstNode,
  { nodeId, host, port, firstNodeId }: Pick<RegisterNodeRequest, 'nodeId' | 'host' | 'port' | 'firstNodeId'>,
): void {
  if (config.join.length + config.voters.length > 0 || voterIds.length !== 1 || voterIds[0] !== config.nodeId) return
  if (image.nodes.has(nodeId) || firstNodeId !== undefined || isLoopback(host)) return
  throw new TidemarkError(
    'INVALID_CONFIG',
    `node ${nodeId} cannot join: node ${config.nodeId} has no join setting, so it would bootstrap a second cluster after losing its disk. Restart node ${config.nodeId} with --set join=${formatAddress(host, port)} and the addresses of the other new nodes, then start this node again`,
    { outcome: 'failed' },
  )
}
