/**
 * Decides when a node is demoted and readmitted. A node is demoted as soon as `NodeConditions` has evidence against it, and readmitted after
 * a probation period without any. The period doubles with each relapse, so that a node that fails intermittently does not flap.
 */
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import { machineCount } from '../metadata/machines.ts'
import { demote, mayDemote, peersOf, readmit } from '../metadata/degradation.ts'
import type { MetadataDelta, MetadataImage, NodeMetadata } from '../metadata/image.ts'
import { isAvailable } from '../metadata/lookup.ts'
import type { NodeConditions } from './node-conditions.ts'

/** The first probation period. A pause is usually a single event, whereas a throttled disk often recovers only briefly. */
export const PROBATION_MS = 3000
export const SLOW_DISK_PROBATION_MS = 30_000
export const DOUBLINGS_MAX = 5
/** The longest probation while most machines have relapses. Their cause is then shared, such as an overload, and no node is a safer choice. */
const SHARED_PROBATION_MAX_MS = 30_000

/** Relapses are forgotten when a node has not been degraded for this long. */
const RELAPSE_WINDOW_MS = 30 * 60_000

interface History {
  readonly nodeEpoch: number
  readonly relapses: number
  /** The demotions for a slow disk. Only they double its long probation, which would otherwise take minutes after a few pauses. */
  readonly slowDiskCount: number
  /** Undefined while the node is degraded. */
  readonly readmittedAtMs: number | undefined
}

export class Demotions {
  readonly #runtime: Pick<Runtime, 'clock' | 'log'>
  readonly #conditions: NodeConditions
  readonly #histories = new Map<number, History>()

  constructor(runtime: Pick<Runtime, 'clock' | 'log'>, conditions: NodeConditions) {
    this.#runtime = runtime
    this.#conditions = conditions
  }

  /** Called after each metadata change. Standby controllers count relapses too, so that a failover does not shorten a probation. */
  follow(
    image: MetadataImage,
    { changedNodes, removedNodes }: Pick<MetadataDelta, 'changedNodes' | 'removedNodes'>,
    isActive: boolean,
  ): void {
    const { clock, log } = this.#runtime
    for (const nodeId of removedNodes) this.#histories.delete(nodeId)
    for (const node of changedNodes) {
      const { nodeId, nodeEpoch, degradation } = node
      if (this.#histories.get(nodeId)?.nodeEpoch !== nodeEpoch) this.#histories.delete(nodeId)
      const before = this.#histories.get(nodeId)
      const wasDegraded = before !== undefined && before.readmittedAtMs === undefined
      if (degradation === undefined && wasDegraded) {
        this.#histories.set(nodeId, { ...before, readmittedAtMs: clock.monotonic() })
        if (isActive) log.info('node.readmitted', { nodeId })
      } else if (degradation !== undefined && !wasDegraded) {
        const relapses = (this.#recentHistoryOf(node)?.relapses ?? -1) + 1
        const slowDiskCount = (this.#recentHistoryOf(node)?.slowDiskCount ?? 0) + (degradation.cause === 'slow-disk' ? 1 : 0)
        this.#histories.set(nodeId, { nodeEpoch, relapses, slowDiskCount, readmittedAtMs: undefined })
        if (isActive) log.warn('node.degraded', { nodeId, ...degradation, probationMs: this.#probationMs(image, node) })
      }
    }
  }

  /** Returns the records that readmit some nodes or demote one. They are empty once nothing is left to change. */
  next(image: MetadataImage): MetadataRecord[] {
    const nodes = [...image.nodes.values()]
    const degraded = nodes.filter(({ degradation }) => degradation !== undefined)
    const suspects = this.#conditions.evidence(image)
    const recovered = degraded.filter(({ nodeId, fenced }) => !fenced && !suspects.has(nodeId))
    for (const node of nodes) {
      const evidence = node.degradation === undefined && isAvailable(node) ? suspects.get(node.nodeId) : undefined
      if (evidence === undefined) continue
      if (mayDemote(image, node)) return demote(image, node, evidence)
      // A node on probation is more useful than one that does not respond at all.
      if (evidence.cause === 'unreachable' && recovered.length > 0) return recovered.map(readmit)
    }
    return recovered.filter((node) => this.#conditions.healthyForMs(node) >= this.#probationMs(image, node)).map(readmit)
  }

  #probationMs(image: MetadataImage, node: NodeMetadata): number {
    const { relapses = 0, slowDiskCount = 0 } = this.#recentHistoryOf(node) ?? {}
    const isSlowDisk = node.degradation?.cause === 'slow-disk'
    const doublings = Math.min(isSlowDisk ? Math.max(0, slowDiskCount - 1) : relapses, DOUBLINGS_MAX)
    const doubledMs = (isSlowDisk ? SLOW_DISK_PROBATION_MS : PROBATION_MS) * 2 ** doublings
    const peers = peersOf(image, node)
    const isShared = 2 * machineCount(peers.filter((peer) => (this.#recentHistoryOf(peer)?.relapses ?? 0) > 0)) > machineCount(peers)
    return isShared ? Math.min(doubledMs, SHARED_PROBATION_MAX_MS) : doubledMs
  }

  /** Undefined unless the node was degraded recently. */
  #recentHistoryOf({ nodeId }: NodeMetadata): History | undefined {
    const nowMs = this.#runtime.clock.monotonic()
    const history = this.#histories.get(nodeId)
    return nowMs - (history?.readmittedAtMs ?? nowMs) < RELAPSE_WINDOW_MS ? history : undefined
  }
}
