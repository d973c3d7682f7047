/**
 * The leader's side of a fetch session: the follower's last position in each partition, and the partitions that have something to send.
 *
 * A partition that an incremental fetch omits is unchanged on the follower. The leader records its progress again in a periodic sweep, so
 * that an idle follower stays caught up. Only the arrival of a fetch starts a sweep, because only a fetch confirms the cached positions.
 *
 * A partition stays pending until the follower's position shows that nothing is left to send. Records, errors and divergences are therefore
 * sent again if the follower ignores a response.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { EpochEnd, ReplicaFetchPartition, ReplicaFetchRequest } from '../../../protocol/gen/tidemark/v1/replica.ts'
import type { Partition } from '../partition.ts'
import type { FetchWatcher } from '../purgatory.ts'
import type { PartitionServices } from '../services.ts'
import { matchingProgress, noteProgress } from './leader-rules.ts'
import { PartitionMap } from './partition-map.ts'

/** Maximum number of partitions per session. */
export const SESSION_PARTITIONS_MAX = 20_000
const TOPIC_ID_LENGTH = 22

/** The minimum time between sweeps. It is shortened to `SWEEP_LAG_FRACTION` of `replica_lag_max` if that is less. */
const SWEEP_MS = 400
const SWEEP_LAG_FRACTION = 0.25
/** A partition that is idle and fully in sync needs its progress recorded only well within `replica_lag_max`: at this fraction of it. */
const IDLE_SWEEP_LAG_FRACTION = 0.2
/** A long poll ends this long after the last sweep at the latest, so that the follower's next fetch starts another one. */
const SWEEP_MAX_MS = 500

export type FollowerRequest = Readonly<Omit<ReplicaFetchRequest, 'correlationId' | 'minBytes'>>

/** The node services that sessions depend on. */
export type SessionSource = Pick<PartitionServices, 'view' | 'partitions' | 'runtime' | 'damage'>

/** The fetch that a session is serving. */
export interface SessionFetch {
  /** Called when a partition has become pending. */
  wake(): void
  /** Responds with an error. */
  fail(error: TidemarkError): void
  /** Ends the fetch without a response. */
  cancel(): void
}

export interface SessionPartition {
  position: ReplicaFetchPartition
  /** Undefined if the partition is not open on this node, in which case `refused` is set. */
  partition: Partition | undefined
  /** The error with which the position was rejected. The follower gets this error and no records. */
  refused: TidemarkError | undefined
  diverging: EpochEnd | undefined
  /** The offsets in the last result that was sent, or -1. */
  sentHighWatermark: number
  sentReplicatedBelow: number
  readonly watcher: () => void
  /** Watches the high watermark. Undefined until the follower has consumers. */
  commitWatcher: FetchWatcher | undefined
}

export class LeaderSession {
  readonly nodeId: number
  readonly nodeEpoch: number
  /** False if the session serves a single request. */
  readonly isRetained: boolean
  /** The partitions that may have something to send, in the order in which they are served. */
  readonly pending: Set<SessionPartition> = new Set()
  readonly #source: SessionSource
  readonly #entries = new Set<SessionPartition>()
  readonly #byId = new PartitionMap<SessionPartition>()
  readonly #sweepMs: number
  #sweptAtMs: number
  #idleSweptAtMs: number
  /** When the offsets of all partitions were last compared with those that were sent. */
  #comparedAtMs: number
  #epoch = 0
  #fetch: SessionFetch | undefined

  constructor(source: SessionSource, { nodeId, nodeEpoch }: FollowerRequest, isRetained: boolean) {
    this.#source = source
    this.nodeId = nodeId
    this.nodeEpoch = nodeEpoch
    this.isRetained = isRetained
    this.#sweepMs = Math.min(SWEEP_MS, source.partitions.replicaLagMaxMs * SWEEP_LAG_FRACTION)
    this.#sweptAtMs = source.runtime.clock.monotonic()
    this.#idleSweptAtMs = this.#sweptAtMs
    this.#comparedAtMs = this.#sweptAtMs
  }

  /** The session epoch of the last request. */
  get epoch(): number {
    return this.#epoch
  }

  /** The longest time for which the current fetch may be parked. */
  get waitMaxMs(): number {
    if (this.#epoch <= 1) return Number.POSITIVE_INFINITY
    return Math.max(0, Math.ceil(this.#sweptAtMs + SWEEP_MAX_MS - this.#source.runtime.clock.monotonic()))
  }

  /** Applies a request and records the follower's progress. If this throws, the session must be closed. */
  update({ sessionEpoch, forgotten, partitions, maxBytes }: FollowerRequest): void {
    this.#epoch = sessionEpoch
    const isReport = sessionEpoch > 1 && maxBytes === 0
    if (isReport) {
      for (const position of partitions) this.#applyReport(position)
      return
    }
    // The follower has abandoned its previous fetch, if that is still parked.
    this.#fetch?.cancel()
    for (const id of forgotten) this.#remove(this.#byId.get(id))
    for (const position of partitions) this.#applyPosition(position)
    if (sessionEpoch <= 1) return
    const nowMs = this.#source.runtime.clock.monotonic()
    const isSweep = nowMs - this.#sweptAtMs >= this.#sweepMs
    if (isSweep) this.#sweep(nowMs)
    else for (const entry of this.pending) if (entry.refused !== undefined) this.#noteProgress(entry)
  }

  #sweep(nowMs: number): void {
    this.#sweptAtMs = nowMs
    const includesIdle = nowMs - this.#idleSweptAtMs >= this.#source.partitions.replicaLagMaxMs * IDLE_SWEEP_LAG_FRACTION
    if (includesIdle) this.#idleSweptAtMs = nowMs
    for (const entry of this.#entries) if (includesIdle || !this.#isIdle(entry)) this.#noteProgress(entry)
  }

  #isIdle(entry: SessionPartition): boolean {
    return entry.partition?.isFullyReplicated === true && !this.pending.has(entry)
  }

  attach(fetch: SessionFetch): void {
    this.#fetch = fetch
  }

  detach(fetch: SessionFetch): void {
    if (this.#fetch !== fetch) return
    this.#fetch = undefined
    if (!this.isRetained) this.#clear()
  }

  /**
   * Yields the partitions whose high watermark or replicated offset the follower has not received. Without consumers on the follower,
   * these offsets are not urgent. They are compared only once per sweep interval, and when a full fetch expires (`isDue`).
   */
  *outdated(isDue: boolean): Iterable<readonly [SessionPartition, Partition]> {
    const nowMs = this.#source.runtime.clock.monotonic()
    if (nowMs - this.#comparedAtMs < this.#sweepMs && !(isDue && this.#epoch <= 1)) return
    this.#comparedAtMs = nowMs
    for (const entry of this.#entries) {
      const { partition } = entry
      // An earlier leader epoch's divergence check says nothing about the records below the current high watermark.
      if (partition?.isLeader !== true || partition.leaderEpoch !== entry.position.leaderEpoch) continue
      if (entry.refused !== undefined || entry.diverging !== undefined) continue
      if (partition.highWatermark !== entry.sentHighWatermark || partition.replicatedBelow !== entry.sentReplicatedBelow)
        yield [entry, partition]
    }
  }

  /** Records a result that is being sent. */
  sent(entry: SessionPartition, result: { highWatermark: number; replicatedBelow: number; batches: readonly Buffer[] }): void {
    entry.sentHighWatermark = result.highWatermark
    entry.sentReplicatedBelow = result.replicatedBelow
    // Move the partition to the end, because a response may fill up before it reaches the last partitions.
    if (result.batches.length > 0 && this.pending.delete(entry)) this.pending.add(entry)
  }

  /** Releases the partitions. A fetch in progress fails with `error`, or is cancelled if there is none. */
  close(error: TidemarkError | undefined): void {
    if (error === undefined) this.#fetch?.cancel()
    else this.#fetch?.fail(error)
    this.#clear()
  }

  #clear(): void {
    for (const entry of this.#entries) this.#remove(entry)
  }

  #remove(entry: SessionPartition | undefined): void {
    if (entry === undefined) return
    unwatch(entry)
    this.#entries.delete(entry)
    this.#byId.delete(entry.position)
    this.pending.delete(entry)
  }

  #applyPosition(position: ReplicaFetchPartition): void {
    const entry = this.#byId.get(position) ?? this.#add(position)
    if (position.leaderEpoch !== entry.position.leaderEpoch) entry.sentHighWatermark = -1
    entry.position = position
    this.pending.add(entry)
    this.#noteProgress(entry)
  }

  /** A report cannot move the fetch offset, because the follower matches the parked fetch's response against that offset. */
  #applyReport(report: ReplicaFetchPartition): void {
    const entry = this.#byId.get(report)
    if (entry?.position.leaderEpoch !== report.leaderEpoch || entry.position.fetchOffset !== report.fetchOffset)
      throw new TidemarkError('INVALID_REQUEST', `the progress report of node ${this.nodeId} does not match its fetch session`)
    entry.position.flushedOffset = report.flushedOffset
    entry.position.logStartOffset = report.logStartOffset
    this.#noteProgress(entry)
  }

  #add(position: ReplicaFetchPartition): SessionPartition {
    if (this.#entries.size >= SESSION_PARTITIONS_MAX)
      throw new TidemarkError('LIMIT_EXCEEDED', `node ${this.nodeId} fetches more than ${SESSION_PARTITIONS_MAX} partitions from this node`)
    if (position.topicId.length > TOPIC_ID_LENGTH)
      throw new TidemarkError('INVALID_REQUEST', `node ${this.nodeId} sent a topic id of more than ${TOPIC_ID_LENGTH} characters`)
    const entry: SessionPartition = {
      position,
      partition: undefined,
      refused: undefined,
      diverging: undefined,
      sentHighWatermark: -1,
      sentReplicatedBelow: -1,
      commitWatcher: undefined,
      watcher: () => {
        this.pending.add(entry)
        this.#fetch?.wake()
      },
    }
    this.#entries.add(entry)
    this.#byId.set(position, entry)
    return entry
  }

  /** Validates the follower's position and records it as progress. */
  #noteProgress(entry: SessionPartition): void {
    const { position } = entry
    const { nodeId, nodeEpoch } = this
    entry.refused = undefined
    try {
      const partition = this.#resolve(entry)
      watchCommits(entry, partition)
      partition.checkLeadership(position.leaderEpoch)
      // Report a follower for missing records only if its node epoch matches this node's metadata. With a newer epoch the follower has
      // registered again, which tells the controller whether its disk was replaced, so the controller may already treat the replica as
      // incomplete.
      const isKnown = nodeEpoch === this.#source.view.image.nodes.get(nodeId)?.nodeEpoch
      if (isKnown && partition.hasEligibleLeaderReplicas && partition.lacksCommitted(matchingProgress(partition, position, this)))
        this.#source.damage()?.lacksRecords(partition, nodeId)
      entry.diverging = noteProgress(partition, position, this)
      const lack = partition.lacksBeginning({ nodeId, logStartOffset: position.logStartOffset })
      if (lack?.isCountedOn === false) entry.refused = logStartTooHigh(partition, nodeId, position.logStartOffset)
      // The follower's log starts too late, so report it to the controller, which removes it from the ISR and the eligible leader replicas.
      // In the next leader epoch the follower gets `OFFSET_OUT_OF_RANGE` above and resets its log.
      else if (lack !== undefined && isKnown) this.#source.damage()?.lacksRecords(partition, nodeId)
    } catch (error) {
      entry.refused = TidemarkError.from(error)
    }
    if (entry.refused !== undefined || entry.diverging !== undefined) entry.watcher()
  }

  /** Returns the entry's partition, and starts to watch it if it is new or has been reopened. Throws if it is not open on this node. */
  #resolve(entry: SessionPartition): Partition {
    if (entry.partition?.isRetired === false) return entry.partition
    unwatch(entry)
    entry.partition = undefined
    entry.partition = this.#source.partitions.findById(entry.position.topicId, entry.position.partition)
    entry.partition.replicaWatchers.add(entry.watcher)
    return entry.partition
  }
}

/** While the follower has consumers, each commit makes the partition pending. */
function watchCommits(entry: SessionPartition, { parked }: Partition): void {
  if (entry.position.hasConsumers === true) {
    entry.commitWatcher ??= { bytesCommitted: entry.watcher, wake: entry.watcher }
    parked.add(entry.commitWatcher)
  } else if (entry.commitWatcher !== undefined) parked.delete(entry.commitWatcher)
}

function unwatch({ partition, watcher, commitWatcher }: SessionPartition): void {
  partition?.replicaWatchers.delete(watcher)
  if (commitWatcher !== undefined) partition?.parked.delete(commitWatcher)
}

/**
 * The error for a follower whose log starts after records that must be retained. The follower responds by resetting its log to the leader's
 * log start offset.
 */
function logStartTooHigh({ name, log }: Partition, nodeId: number, logStartOffset: number): TidemarkError {
  const detail = `the replica of ${name} on node ${nodeId} starts at offset ${logStartOffset}, but records from offset ${log.logStartOffset} must be retained`
  return new TidemarkError('OFFSET_OUT_OF_RANGE', detail)
}
