/** Cluster settings and their per-node overrides (see `protocol/settings/cluster-config.ts`): changes and lookups. Pure. */
import {
  checkClusterConfig,
  checkClusterKey,
  clusterNumber,
  clusterSetting,
  keptClusterSetting,
} from '../../protocol/settings/cluster-config.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { isCompacted, isRetentionLimited, parseTopicConfig } from '../../protocol/settings/topic-config.ts'
import type { AlterConfig } from '../requests/requests.ts'
import type { MetadataImage } from './image.ts'
import { checkUnchanged, existingNode } from './lookup.ts'

type Configs = Pick<MetadataImage, 'clusterConfigs' | 'nodeConfigs'>

/** A node's replication rate limits. `Infinity` means unthrottled. */
export interface ReplicationThrottle {
  readonly leaderBytesPerSecond: number
  readonly followerBytesPerSecond: number
}

/** Returns the node's replication rate limits: its own overrides if set, otherwise the cluster-wide values. */
export function replicationThrottleOf(image: Configs, nodeId: number): ReplicationThrottle {
  const rate = (key: string): number =>
    clusterNumber(storedConfigs(image, nodeId), key) ?? clusterNumber(image.clusterConfigs, key) ?? Number.POSITIVE_INFINITY
  return {
    leaderBytesPerSecond: rate('leader.replication.throttled.rate'),
    followerBytesPerSecond: rate('follower.replication.throttled.rate'),
  }
}

/**
 * Parses a config resource name as a node id. Returns undefined for the empty name, which means the whole cluster. Throws `INVALID_REQUEST`
 * for any other name.
 */
export function nodeIdOf(name: string): number | undefined {
  if (name === '') return undefined
  if (/^(0|[1-9]\d{0,9})$/.test(name)) return Number(name)
  throw new TidemarkError(
    'INVALID_REQUEST',
    `${JSON.stringify(name.slice(0, 80))} is not a node id; use an empty name for the whole cluster`,
  )
}

/** The overrides of a node, or the cluster-wide values if `nodeId` is undefined. */
export function storedConfigs({ clusterConfigs, nodeConfigs }: Configs, nodeId: number | undefined): Readonly<Record<string, string>> {
  return nodeId === undefined ? clusterConfigs : (nodeConfigs.get(nodeId) ?? {})
}

export function alterNodeConfig(
  image: MetadataImage,
  name: string,
  { set, reset }: AlterConfig,
  asOfVersion: number | undefined,
): MetadataRecord[] {
  const nodeId = nodeIdOf(name)
  // A delayed request must not overwrite a later change: a shorter retention would delete records.
  if (nodeId === undefined) checkUnchanged('a cluster-wide setting', image.clusterConfigsVersion, asOfVersion)
  checkClusterConfig(set)
  for (const key of reset) checkClusterKey(key)
  for (const [key, text] of Object.entries(set)) {
    if (nodeId === undefined) continue
    existingNode(image, nodeId)
    if (!clusterSetting(key)?.perNode && !isSafeToIgnore(image, key, text))
      throw new TidemarkError(
        'INVALID_CONFIG',
        `${key} cannot be set for node ${nodeId} alone; set it for the whole cluster (--entity-default)`,
      )
  }
  const before = storedConfigs(image, nodeId)
  return [
    ...reset.filter((key) => Object.hasOwn(before, key)).map((key) => record(nodeId, key, undefined)),
    ...Object.entries(set).map(([key, value]) => record(nodeId, key, value)),
  ]
}

/**
 * Whether a topic default may be accepted for a single node. Topic defaults are the same on every node, so such a value is stored but has
 * no effect. It is accepted only if ignoring it cannot delete records or bypass a limit.
 */
function isSafeToIgnore({ clusterConfigs }: Configs, key: string, text: string): boolean {
  if (key !== 'cleanup.policy') return keptClusterSetting(key) !== undefined && key !== 'message.timestamp.difference.max.ms'
  const [requested, actual] = [parseTopicConfig({ [key]: text }), parseTopicConfig({}, clusterConfigs)]
  return [isCompacted, isRetentionLimited].every((removesRecords) => removesRecords(requested) || !removesRecords(actual))
}

/** Returns the cluster-wide and per-node settings as snapshot records, in the same order on every node. */
export function nodeConfigRecords(image: Configs): MetadataRecord[] {
  return [undefined, ...[...image.nodeConfigs.keys()].sort((a, b) => a - b)].flatMap((nodeId) =>
    Object.entries(storedConfigs(image, nodeId))
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([key, value]) => record(nodeId, key, value)),
  )
}

function record(nodeId: number | undefined, key: string, value: string | undefined): MetadataRecord {
  return { record: { $case: 'nodeConfig', value: { nodeId, key, value } } }
}
