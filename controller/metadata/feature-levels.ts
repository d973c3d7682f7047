/**
 * Feature levels: which features each node supports, and whether all nodes support a feature. Pure.
 *
 * A feature that older nodes can ignore checks `allNodesSupport`. A feature that stores data they cannot read calls `enableFeature` first,
 * which raises the cluster's level and permanently excludes them.
 *
 * Features up to `FEATURE_LEVEL_MIN` need no check, because a node raises the cluster to that level before it registers.
 *
 * A node declares its level as build metadata in the version that it registers with (`0.4.0+level.8`).
 */
import { formatAddress } from '../../protocol/naming/addresses.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { FEATURE_LEVEL_MIN, OLDEST_RELEASE } from '../../protocol/version.ts'
import type { Decision } from './decision.ts'
import type { MetadataImage, NodeMetadata } from './image.ts'
import { machineOf } from './machines.ts'

interface FeatureRow {
  /**
   * The lowest level that supports the feature. A feature added after a release must get a higher level than all features in that release.
   */
  readonly level: number
  /** Names the feature in errors. */
  readonly title: string
}

const FEATURES = {
  'group-redrives': { level: 9, title: 'a redrive for one group' },
  'default-replicas': { level: 9, title: 'the automatic raising of replication factors' },
  'duplicate-search': { level: 9, title: 'the cancellation of duplicates that a queue has not read' },
  'acl-networks': { level: 9, title: 'an ACL for a network or for a non-canonical IPv6 address' },
  'confirmed-gaps': { level: 9, title: 'skipping the confirmed gaps of a mirror' },
  'held-tombstones': { level: 9, title: 'keeping tombstones for consumer groups' },
  'log-out': { level: 9, title: 'the revocation of a session' },
  'cursor-topic-ids': { level: 9, title: 'topic ids in HTTP cursors' },
  'restored-tails': { level: 9, title: 'restoring a mirror with open transactions' },
  'bounded-cancellations': { level: 9, title: 'a cancellation that keeps newer delayed records' },
  reservations: { level: 9, title: 'reserving messages for AMQP and STOMP clients' },
  'bounded-purges': { level: 9, title: 'a purge that keeps newer jobs' },
  'staged-delays': { level: 9, title: 'a delay in a transaction' },
  'key-turns': { level: 9, title: 'fair turns, or a rate limit or a pause per key' },
  priorities: { level: 9, title: 'the priority of a job' },
  'custom-ids': { level: 9, title: 'your own id for a job' },
  comparisons: { level: 9, title: 'a stored filter with <, <=, > or >=' },
  journals: { level: 9, title: 'a workflow, or the output of a job' },
} as const satisfies Record<string, FeatureRow>

export type Feature = keyof typeof FEATURES

/** The highest level that this version supports. */
export const FEATURE_LEVEL: number = Math.max(...Object.values(FEATURES).map(({ level }) => level))

const STATED_LEVEL = /\+level\.([1-9]\d{0,8})$/

/** The lowest level that supports the feature. */
export function levelOf(feature: Feature): number {
  return FEATURES[feature].level
}

/** Returns the version string that a node registers with: the release, followed by the supported feature level. */
export function versionWithLevel(release: string): string {
  return `${release}+level.${FEATURE_LEVEL}`
}

/** The highest level that the node supports. Nodes of 0.1.0 declare none. */
export function featureLevelOf({ version }: Pick<NodeMetadata, 'version'>): number {
  return Number(STATED_LEVEL.exec(version)?.[1] ?? 1)
}

/** The node's version without its level. */
export function releaseOf({ version }: Pick<NodeMetadata, 'version'>): string {
  return version.replace(STATED_LEVEL, '')
}

/**
 * Whether every registered node supports the feature, including nodes that are down and controller-only nodes. False while the image has
 * no nodes. It becomes false again when an older node registers, which is possible until the cluster's level is raised.
 */
export function allNodesSupport(image: Pick<MetadataImage, 'nodes'>, feature: Feature): boolean {
  return image.nodes.size > 0 && nodesBelow(image, levelOf(feature)).length === 0
}

/** Throws `UPGRADE_REQUIRED`, naming the nodes to upgrade, if a registered node does not support the feature. */
export function checkAllNodesSupport(image: Pick<MetadataImage, 'nodes'>, feature: Feature): void {
  const { level, title } = FEATURES[feature]
  const outdated = nodesBelow(image, level)
  if (outdated.length > 0) throw upgradeRequired(`${title} (feature level ${level})`, outdated)
}

/**
 * The `UPGRADE_REQUIRED` error if nodes that are too old for this version may be running. Fenced nodes do not count. Neither do the nodes of
 * `machine`, which runs this version, so their registrations are from before its upgrade.
 */
export function olderNodesError(image: MetadataImage, machine: number): TidemarkError | undefined {
  if (image.featureLevel >= FEATURE_LEVEL_MIN) return undefined
  const running = nodesBelow(image, FEATURE_LEVEL_MIN).filter((node) => !node.fenced && machineOf(node) !== machine)
  if (running.length === 0) return undefined
  const advice = `stop every such node, or first upgrade the whole cluster to ${OLDEST_RELEASE}`
  const message = `this version cannot run beside a version before ${OLDEST_RELEASE}, which is on ${namesOf(running)}; ${advice}`
  return new TidemarkError('UPGRADE_REQUIRED', message, { outcome: 'failed' })
}

/**
 * Raises the cluster's level to at least `level`. Throws `UPGRADE_REQUIRED` if a registered node or this controller does not support it. Up
 * to `FEATURE_LEVEL_MIN`, only running nodes count, and the caller has checked `olderNodesError`.
 */
export function raiseFeatureLevel(image: MetadataImage, level: number): Decision<Record<string, never>> {
  if (level <= image.featureLevel) return { records: [], response: {} }
  const outdated = level > FEATURE_LEVEL_MIN ? nodesBelow(image, level) : []
  if (outdated.length > 0) throw upgradeRequired(`feature level ${level}`, outdated)
  // A controller that was downgraded can become active before it has registered again.
  if (level > FEATURE_LEVEL)
    throw new TidemarkError(
      'UPGRADE_REQUIRED',
      `cannot use feature level ${level}: the active controller supports level ${FEATURE_LEVEL}`,
      { outcome: 'failed' },
    )
  return { records: [{ record: { $case: 'featureLevel', value: { level } } }], response: {} }
}

/**
 * Throws `DATA_DIR_INVALID` if a registering node does not support the cluster's feature level. That error code is used because it makes
 * nodes of every version exit.
 */
export function checkNodeLevel(image: MetadataImage, node: Pick<NodeMetadata, 'nodeId' | 'version'>): void {
  const level = featureLevelOf(node)
  if (level >= image.featureLevel) return
  throw new TidemarkError(
    'DATA_DIR_INVALID',
    `node ${node.nodeId} cannot join: the cluster uses feature level ${image.featureLevel} and the node supports level ${level}; upgrade the node`,
  )
}

/** Throws `DATA_DIR_INVALID` when the cluster's level is higher than this version supports. */
export function checkFeatureLevel(image: MetadataImage): void {
  if (image.featureLevel <= FEATURE_LEVEL) return
  throw new TidemarkError(
    'DATA_DIR_INVALID',
    `the metadata has feature level ${image.featureLevel}, but this version supports up to ${FEATURE_LEVEL}; start the version that wrote it, or a newer one`,
  )
}

function nodesBelow({ nodes }: Pick<MetadataImage, 'nodes'>, level: number): NodeMetadata[] {
  return [...nodes.values()].filter((node) => featureLevelOf(node) < level)
}

/** Creates the `UPGRADE_REQUIRED` error for a feature, listing the nodes that do not support it. */
function upgradeRequired(title: string, outdated: readonly NodeMetadata[]): TidemarkError {
  const message = `cannot use ${title} until every node is upgraded; upgrade or remove ${namesOf(outdated)}`
  return new TidemarkError('UPGRADE_REQUIRED', message, { outcome: 'failed' })
}

function namesOf(nodes: readonly NodeMetadata[]): string {
  return nodes
    .toSorted((a, b) => a.nodeId - b.nodeId)
    .map(({ nodeId, host, port }) => `node ${nodeId} (${formatAddress(host, port)})`)
    .join(', ')
}
