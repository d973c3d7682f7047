/**
 * The active controller's evidence that a running node cannot serve. Kept in memory only, and performs no I/O.
 *
 * | cause            | evidence                                                                                      |
 * |------------------|-----------------------------------------------------------------------------------------------|
 * | `unreachable`    | the node responds neither to this controller nor to its witnesses (`stall-detector.ts`)       |
 * | `broken-link`    | another broker cannot reach the node, or the reverse (`broker/membership/link-monitor.ts`)    |
 * | `stale-metadata` | the node needs the session timeout to apply a metadata change, or keeps lagging by a second   |
 * | `slow-disk`      | the node's fsyncs take several times as long as those of the other machines, for some seconds |
 */
import type { Degradation } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { Clock } from '../../runtime/runtime.ts'
import { machineOf } from '../metadata/machines.ts'
import { isMonitored } from '../metadata/degradation.ts'
import type { MetadataImage, NodeMetadata } from '../metadata/image.ts'
import { isAvailable } from '../metadata/lookup.ts'
import type { HeartbeatRequest, ReplicaState } from '../requests/requests.ts'

/** A disk is slow if its fsyncs take at least this long, and this many times as long as the median of the other machines. */
export const SLOW_SYNC_MIN_MS = 100
export const SLOW_SYNC_FACTOR = 4

/** A node is demoted after this many consecutive slow samples that span at least this time, so that a burst of writes is tolerated. */
const SLOW_SAMPLES_MIN = 3
export const SLOW_FOR_MS = 5000

/** Requests that need current metadata wait this long for it, so they all fail on a node that keeps lagging by more. */
export const CATCH_UP_MS = 1000

/** A node that returns from isolation has not reached its peers yet either. Its reports count once its pending pings have ended. */
const RECONNECT_MIN_MS = 5000

/** Consecutive bad samples. */
interface Run {
  readonly sinceMs: number
  readonly lastMs: number
  readonly count: number
}

interface Condition {
  readonly nodeEpoch: number
  unreachableSinceMs: number | undefined
  /** The metadata version that the node has to reach next, and when the controller had it. */
  target: { readonly version: number; readonly atMs: number }
  /** Whether the node was late for this target or the previous one. */
  isStale: boolean
  /** The current run of heartbeats whose metadata was more than `CATCH_UP_MS` behind. */
  lagging: Run | undefined
  /** The brokers that the node cannot reach, as of its last heartbeat. */
  unreachable: readonly ReplicaState[]
  /** When a heartbeat last found the node fenced. */
  fencedAtMs: number
  syncMs: number | undefined
  /** The current run of slow samples. `othersMs` is the median that the last one was compared with. */
  slow: (Run & { readonly othersMs: number }) | undefined
  /** When any evidence was last observed, or else when the observation began. */
  suspectedAtMs: number
}

export class NodeConditions {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #sessionTimeoutMs: number
  readonly #conditions = new Map<number, Condition>()
  /** When this controller applied the metadata versions of the last `CATCH_UP_MS`, and the version before them. */
  readonly #recentVersions = new Map<number, number>()
  #dueVersion = 0

  constructor(clock: Pick<Clock, 'monotonic'>, sessionTimeoutMs: number) {
    this.#clock = clock
    this.#sessionTimeoutMs = sessionTimeoutMs
  }

  clear(): void {
    this.#conditions.clear()
  }

  recordVersion(version: number): void {
    this.#recentVersions.set(version, this.#clock.monotonic())
    this.#advanceDueVersion()
  }

  recordReachable(node: NodeMetadata, isReachable: boolean): void {
    const condition = this.#of(node)
    const nowMs = this.#clock.monotonic()
    if (condition.unreachableSinceMs !== undefined) condition.suspectedAtMs = nowMs
    condition.unreachableSinceMs = isReachable ? undefined : (condition.unreachableSinceMs ?? nowMs)
  }

  recordHeartbeat(image: MetadataImage, node: NodeMetadata, { metadataVersion, syncMs, unreachable = [] }: HeartbeatRequest): void {
    const condition = this.#of(node)
    const nowMs = this.#clock.monotonic()
    // Lateness is established only by a heartbeat that lacks the target, because a pause between heartbeats proves nothing.
    const isReached = metadataVersion >= condition.target.version
    const isOverdue = nowMs - condition.target.atMs > this.#sessionTimeoutMs
    condition.isStale = isReached ? isOverdue && condition.isStale : isOverdue || condition.isStale
    if (isReached) condition.target = { version: image.version, atMs: nowMs }
    this.#advanceDueVersion()
    condition.lagging = metadataVersion < this.#dueVersion && !node.fenced ? extended(condition.lagging, nowMs) : undefined
    if (syncMs !== undefined) this.#recordSync(image, node, syncMs)
    if (node.fenced) condition.fencedAtMs = nowMs
    const isReconnecting = nowMs - condition.fencedAtMs < Math.max(RECONNECT_MIN_MS, this.#sessionTimeoutMs)
    // The reports of a degraded node count only against itself.
    condition.unreachable = isReconnecting && node.degradation === undefined ? [] : unreachable
    if (condition.isStale || condition.lagging !== undefined) condition.suspectedAtMs = nowMs
    if (unreachable.length > 0) for (const { blamed } of this.#brokenLinks(image)) this.#of(blamed).suspectedAtMs = nowMs
  }

  /** The reasons to demote nodes, by node id. */
  evidence(image: MetadataImage): Map<number, Degradation> {
    const evidence = new Map<number, Degradation>()
    for (const { from, to, blamed } of this.#brokenLinks(image))
      evidence.set(blamed.nodeId, { cause: 'broken-link', evidence: `node ${from.nodeId} could not reach node ${to.nodeId}` })
    for (const node of image.nodes.values()) {
      const own = this.#evidenceOf(node)
      if (own !== undefined) evidence.set(node.nodeId, own)
    }
    return evidence
  }

  #evidenceOf(node: NodeMetadata): Degradation | undefined {
    const { unreachableSinceMs, isStale, lagging, slow, syncMs, suspectedAtMs } = this.#of(node)
    if (unreachableSinceMs !== undefined) return { cause: 'unreachable', evidence: 'it stopped responding to the other nodes' }
    if (isStale) return { cause: 'stale-metadata', evidence: 'it took longer than session_timeout to apply a metadata change' }
    if (lagging !== undefined && isLasting(lagging, Math.max(SLOW_FOR_MS, this.#sessionTimeoutMs)))
      return { cause: 'stale-metadata', evidence: 'its metadata stayed more than a second behind' }
    if (slow === undefined || !isLasting(slow, SLOW_FOR_MS)) return undefined
    // A disk that has become idle yields no more samples.
    if (this.#clock.monotonic() - suspectedAtMs > SLOW_FOR_MS) return undefined
    const evidence = `an fsync took ${syncMs} ms, compared with ${slow.othersMs} ms on the other nodes`
    return { cause: 'slow-disk', evidence }
  }

  /** The time since the node last showed a sign of a problem. */
  healthyForMs(node: NodeMetadata): number {
    return this.#clock.monotonic() - this.#of(node).suspectedAtMs
  }

  /** Whether the node must be fenced although its heartbeats arrive. */
  isCutOff(node: NodeMetadata): boolean {
    if (node.degradation === undefined) return false
    const { isStale, unreachableSinceMs = Number.POSITIVE_INFINITY } = this.#of(node)
    return isStale || this.#clock.monotonic() - unreachableSinceMs >= (node.fenced ? 0 : this.#sessionTimeoutMs)
  }

  /**
   * The reported links, each with the end that has to be demoted: one that is degraded already, or else the one with more broken links. In
   * a tie it is the target, because nobody needs to reach a node that leads nothing.
   */
  #brokenLinks({ nodes }: MetadataImage): { from: NodeMetadata; to: NodeMetadata; blamed: NodeMetadata }[] {
    const links = [...nodes.values()].flatMap((from) =>
      this.#of(from).unreachable.flatMap(({ nodeId, nodeEpoch }) => {
        const to = nodes.get(nodeId)
        return to?.nodeEpoch === nodeEpoch && isAvailable(from) && isMonitored(to) ? { from, to } : []
      }),
    )
    const counts = Map.groupBy(
      links.flatMap(({ from, to }) => [from, to]),
      (end) => end,
    )
    const weightOf = (end: NodeMetadata): number => (end.degradation ? Number.POSITIVE_INFINITY : (counts.get(end)?.length ?? 0))
    return links.map(({ from, to }) => ({ from, to, blamed: weightOf(from) > weightOf(to) ? from : to }))
  }

  #advanceDueVersion(): void {
    for (const [version, atMs] of this.#recentVersions) {
      if (this.#clock.monotonic() - atMs < CATCH_UP_MS) return
      this.#dueVersion = version
      this.#recentVersions.delete(version)
    }
  }

  #recordSync(image: MetadataImage, node: NodeMetadata, syncMs: number): void {
    const condition = this.#of(node)
    const nowMs = this.#clock.monotonic()
    const others = [...image.nodes.values()]
      .filter((other) => !other.fenced && other.degradation === undefined && machineOf(other) !== machineOf(node))
      .flatMap((other) => this.#of(other).syncMs ?? [])
      .sort((a, b) => a - b)
    const othersMs = others[others.length >> 1]
    const isSlow = othersMs !== undefined && syncMs >= Math.max(SLOW_SYNC_MIN_MS, SLOW_SYNC_FACTOR * othersMs)
    condition.syncMs = syncMs
    condition.slow = isSlow ? { ...extended(condition.slow, nowMs), othersMs } : undefined
    if (isSlow) condition.suspectedAtMs = nowMs
  }

  /** A node that an earlier controller has cut off stays so until it has responded and has applied its own fencing. */
  #of({ nodeId, nodeEpoch, fenced, degradation, changedVersion }: NodeMetadata): Condition {
    const known = this.#conditions.get(nodeId)
    if (known?.nodeEpoch === nodeEpoch) return known
    const nowMs = this.#clock.monotonic()
    const wasCutOff = fenced && degradation !== undefined
    const condition = {
      nodeEpoch,
      unreachableSinceMs: wasCutOff || degradation?.cause === 'unreachable' ? nowMs : undefined,
      target: { version: wasCutOff ? changedVersion : 0, atMs: wasCutOff ? Number.NEGATIVE_INFINITY : nowMs },
      isStale: false,
      lagging: undefined,
      unreachable: [],
      fencedAtMs: Number.NEGATIVE_INFINITY,
      syncMs: undefined,
      slow: undefined,
      suspectedAtMs: nowMs,
    }
    this.#conditions.set(nodeId, condition)
    return condition
  }
}

function extended(run: Run | undefined, nowMs: number): Run {
  return { sinceMs: run?.sinceMs ?? nowMs, lastMs: nowMs, count: (run?.count ?? 0) + 1 }
}

function isLasting({ sinceMs, lastMs, count }: Run, minMs: number): boolean {
  return count >= SLOW_SAMPLES_MIN && lastMs - sinceMs >= minMs
}
