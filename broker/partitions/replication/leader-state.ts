/**
 * The leader's view of its followers' progress, from which it derives the high watermark and ISR changes. Performs no I/O.
 *
 * ```
 * ISR             the in-sync replicas, as committed by the controller
 * maximal ISR     the ISR plus the replicas in a pending expansion. The high watermark waits for all of them, because
 *                 the controller may have committed the expansion even if its response was lost
 * high watermark  the lowest durable offset in the maximal ISR and among the replicas that are about to join it.
 *                 It advances only while |ISR| >= min ISR
 * ```
 * Only fetches in the current leader epoch count, because a replica may have truncated since an earlier one. The high watermark waits for a
 * caught-up replica outside the ISR, because under load that replica could otherwise never reach it. It does not wait for a replica that is
 * ineligible to join.
 */
import type { PartitionMetadata } from '../../../controller/metadata/image.ts'

/** A follower's position as of its last fetch. */
interface Progress {
  /** The follower's node epoch (Kafka's broker epoch), as sent in its fetch request. */
  nodeEpoch: number
  /** The follower's log end offset. */
  fetchOffset: number
  /** The follower has fsynced all records below this offset. */
  flushedOffset: number
  /** The follower has no records below this offset, and will not fetch any. */
  logStartOffset: number
  /**
   * The latest monotonic time at which the leader had no records beyond those that the follower has now. For a replica outside the ISR,
   * negative infinity until it first catches up.
   */
  caughtUpAtMs: number
  /**
   * A snapshot of the leader's log end offset, and the time at which it was taken. When the follower reaches that offset, `caughtUpAtMs`
   * advances to that time. Without such a fixed target, a follower of a busy leader would never count as caught up.
   */
  catchUpTarget: { readonly endOffset: number; readonly atMs: number } | undefined
}

export interface ReplicaFetched {
  readonly nodeId: number
  readonly nodeEpoch: number
  readonly fetchOffset: number
  readonly flushedOffset: number
  readonly logStartOffset: number
}

/** An ISR member in a proposal to the controller. */
export interface IsrMember {
  readonly nodeId: number
  readonly nodeEpoch: number
}

export interface IsrProposal {
  readonly leaderEpoch: number
  readonly partitionEpoch: number
  readonly isr: readonly IsrMember[]
}

/** The partition metadata that a leader needs. */
export type IsrState = Pick<PartitionMetadata, 'replicas' | 'isr' | 'elr' | 'partitionEpoch'>

/** The settings and node state that the ISR logic depends on. */
export interface ReplicaRules {
  readonly clock: { monotonic(): number }
  readonly replicaLagMaxMs: number
  /** True if the node is alive, is not shutting down, and still has the epoch `nodeEpoch`. */
  isEligible(nodeId: number, nodeEpoch: number): boolean
  /** False if the node's disk is full. */
  hasRoom(nodeId: number): boolean
  isDegraded(nodeId: number): boolean
}

/**
 * Maximum time that the high watermark waits for a replica that is about to join the ISR. A healthy replica needs only a few fetches, and
 * one that stops fetching must not block acknowledgements.
 */
const JOIN_WAIT_MAX_MS = 500

/** Backoff after a rejected proposal. The controller had newer state, which a metadata update will soon deliver. */
const REJECTION_BACKOFF_MS = 100

export class LeaderState {
  readonly leaderEpoch: number
  /** The log end offset when this node became leader. The previous leader may have committed any of the records below it. */
  epochStartOffset: number
  /** A replica whose log starts above this offset may lack records that must be retained. */
  logStartOffsetMax: number = Number.POSITIVE_INFINITY
  readonly #nodeId: number
  readonly #rules: ReplicaRules
  readonly #startedAtMs: number
  #retryAtMs = Number.NEGATIVE_INFINITY
  #replicas: readonly number[] = []
  #isr: readonly number[] = []
  /** Eligible leader replicas: they left the ISR with all committed records, and can be elected. */
  #elr: readonly number[] = []
  #partitionEpoch = -1
  /** The minimum ISR size as of the last call of `committable`, which precedes every proposal. */
  #minIsr = 1
  /** The proposal in flight, if any. */
  #proposal: IsrProposal | undefined
  readonly #progress = new Map<number, Progress>()

  constructor(nodeId: number, metadata: PartitionMetadata, epochStartOffset: number, rules: ReplicaRules) {
    this.#nodeId = nodeId
    this.#rules = rules
    this.leaderEpoch = metadata.leaderEpoch
    this.epochStartOffset = epochStartOffset
    this.#startedAtMs = rules.clock.monotonic()
    this.update(metadata)
  }

  get isr(): readonly number[] {
    return this.#isr
  }

  get partitionEpoch(): number {
    return this.#partitionEpoch
  }

  get hasEligibleLeaderReplicas(): boolean {
    return this.#elr.length > 0
  }

  /** True if too few in-sync replicas have disk space to commit records. Replicas with a full disk may then stay in the ISR or join it. */
  get isShortOfSpace(): boolean {
    return this.#isr.filter((nodeId) => this.#rules.hasRoom(nodeId)).length < this.#minIsr
  }

  /** Applies partition state from the controller. State with an old partition epoch is ignored. */
  update({ replicas, isr, elr, partitionEpoch }: IsrState): void {
    if (partitionEpoch <= this.#partitionEpoch) return
    this.#replicas = replicas
    this.#isr = isr
    this.#elr = elr
    this.#partitionEpoch = partitionEpoch
    // Any ISR proposal in flight was based on the previous partition epoch, so it is now either committed or obsolete.
    this.#proposal = undefined
    for (const nodeId of this.#progress.keys()) if (!replicas.includes(nodeId)) this.#progress.delete(nodeId)
  }

  /** Called when the log has rolled back the appends from `offset` on. They never reached the disk, so none of them was committed. */
  undone(offset: number): void {
    this.epochStartOffset = Math.min(this.epochStartOffset, offset)
  }

  /**
   * True if the controller may assume that the replica has all committed records: it is in the ISR, in a proposed ISR, or is an eligible
   * leader replica (ELR).
   */
  isCountedOn(nodeId: number): boolean {
    return this.#isInMaximalIsr(nodeId) || this.#elr.includes(nodeId)
  }

  /**
   * True if the high watermark waits for the replica, because it is in the ISR or about to join. Throttling such a replica would slow down
   * producers.
   */
  awaits(nodeId: number): boolean {
    return this.#isInMaximalIsr(nodeId) || this.#isJoining(nodeId)
  }

  isReplica(nodeId: number): boolean {
    return this.#replicas.includes(nodeId)
  }

  /**
   * Records the progress that a follower reported in a fetch. `leaderEndOffset` is the end of the records that the follower can fetch. If
   * `countsFlushed` is true, only records that the follower has fsynced count as replicated.
   */
  fetched(
    { nodeId, nodeEpoch, fetchOffset, flushedOffset, logStartOffset }: ReplicaFetched,
    leaderEndOffset: number,
    countsFlushed: boolean,
  ): void {
    const nowMs = this.#rules.clock.monotonic()
    const before = this.#progress.get(nodeId)
    const known = before?.nodeEpoch === nodeEpoch ? before : undefined
    const initialCaughtUpMs = this.#isr.includes(nodeId) ? this.#startedAtMs : Number.NEGATIVE_INFINITY
    const progress: Progress = known ?? {
      nodeEpoch,
      fetchOffset,
      flushedOffset,
      logStartOffset,
      caughtUpAtMs: initialCaughtUpMs,
      catchUpTarget: undefined,
    }
    progress.fetchOffset = fetchOffset
    progress.flushedOffset = flushedOffset
    progress.logStartOffset = logStartOffset
    const offset = countsFlushed ? flushedOffset : fetchOffset
    if (offset >= leaderEndOffset) {
      progress.caughtUpAtMs = nowMs
      progress.catchUpTarget = undefined
    } else if (progress.catchUpTarget === undefined || offset >= progress.catchUpTarget.endOffset) {
      progress.caughtUpAtMs = progress.catchUpTarget?.atMs ?? progress.caughtUpAtMs
      progress.catchUpTarget = { endOffset: leaderEndOffset, atMs: nowMs }
    }
    if (known === undefined) this.#progress.set(nodeId, progress)
  }

  /**
   * True if an eligible leader replica (ELR) lacks committed records. Its disk must have been replaced, because the high watermark does not
   * advance while a replica is in the ELR. Progress that was reported earlier in the same node epoch also counts, so that a delayed fetch
   * does not cause a false result.
   */
  lacksCommitted(
    { nodeId, nodeEpoch, fetchOffset, flushedOffset }: ReplicaFetched,
    highWatermark: number,
    countsFlushed: boolean,
  ): boolean {
    const known = this.#progress.get(nodeId)?.nodeEpoch === nodeEpoch ? this.#durableOffset(nodeId, countsFlushed) : 0
    return this.#elr.includes(nodeId) && Math.max(known, countsFlushed ? flushedOffset : fetchOffset) < highWatermark
  }

  /** The new high watermark, given the leader's durable offset `ownOffset`. Undefined while the ISR is smaller than `minIsr`. */
  committable(ownOffset: number, minIsr: number, countsFlushed: boolean): number | undefined {
    this.#minIsr = minIsr
    if (this.#isr.length < minIsr) return undefined
    let offset = ownOffset
    for (const nodeId of this.#replicas) {
      if (nodeId === this.#nodeId || !(this.#isInMaximalIsr(nodeId) || this.#isJoining(nodeId))) continue
      offset = Math.min(offset, this.#durableOffset(nodeId, countsFlushed))
    }
    return offset
  }

  /** The lowest log start offset in the ISR. Records below it cannot reappear after a failover. */
  deletedBelow(ownStartOffset: number): number {
    const others = this.#isr.filter((nodeId) => nodeId !== this.#nodeId)
    return Math.min(ownStartOffset, ...others.map((nodeId) => this.#progress.get(nodeId)?.logStartOffset ?? 0))
  }

  /** The lowest reported flushed offset among all replicas, in the ISR or not. `ownOffset` is the leader's. */
  replicatedOffset(ownOffset: number): number {
    let offset = ownOffset
    for (const nodeId of this.#replicas)
      if (nodeId !== this.#nodeId) offset = Math.min(offset, this.#progress.get(nodeId)?.flushedOffset ?? 0)
    return offset
  }

  /** Returns a new ISR proposal and marks it as in flight. Returns undefined if no change is needed or a proposal is already in flight. */
  propose(highWatermark: number, leaderEndOffset: number, countsFlushed: boolean): IsrProposal | undefined {
    const nowMs = this.#rules.clock.monotonic()
    if (this.#proposal !== undefined || nowMs < this.#retryAtMs) return undefined
    if (this.#isFullyInSync(nowMs)) return undefined
    const hasAll = (nodeId: number): boolean => nodeId === this.#nodeId || this.#durableOffset(nodeId, countsFlushed) >= leaderEndOffset
    const kept = this.#isr.filter((nodeId) => hasAll(nodeId) || !this.#isLagging(nodeId, nowMs))
    const added = this.#replicas.filter(
      (nodeId) => !this.#isr.includes(nodeId) && !this.#isLagging(nodeId, nowMs) && this.#hasCaughtUp(nodeId, highWatermark, countsFlushed),
    )
    if (kept.length === this.#isr.length && added.length === 0) return undefined
    const isr = [...kept, ...added].map((nodeId) => ({
      nodeId,
      nodeEpoch: added.includes(nodeId) ? (this.#progress.get(nodeId)?.nodeEpoch ?? 0) : 0,
    }))
    this.#proposal = { leaderEpoch: this.leaderEpoch, partitionEpoch: this.#partitionEpoch, isr }
    return this.#proposal
  }

  /** Discards a proposal that the controller has definitely rejected, leaving the partition state unchanged. */
  refused(proposal: IsrProposal): void {
    if (this.#proposal !== proposal) return
    this.#proposal = undefined
    this.#retryAtMs = this.#rules.clock.monotonic() + REJECTION_BACKOFF_MS
  }

  /** True if every replica is in the ISR and no follower is lagging. This is the usual case, and is checked for every progress report. */
  #isFullyInSync(nowMs: number): boolean {
    if (this.#isr.length !== this.#replicas.length) return false
    for (const nodeId of this.#isr) if (nodeId !== this.#nodeId && this.#isLagging(nodeId, nowMs)) return false
    return true
  }

  #isInMaximalIsr(nodeId: number): boolean {
    return this.#isr.includes(nodeId) || this.#proposal?.isr.some((member) => member.nodeId === nodeId) === true
  }

  /** True if the replica was recently caught up and is eligible to join the ISR. */
  #isJoining(nodeId: number): boolean {
    const progress = this.#progress.get(nodeId)
    if (progress === undefined || !this.#mayJoin(nodeId, progress) || this.#isFullAndSpare(nodeId)) return false
    return this.#rules.clock.monotonic() - progress.caughtUpAtMs <= Math.min(JOIN_WAIT_MAX_MS, this.#rules.replicaLagMaxMs)
  }

  /** A replica on a degraded node joins only an ISR that cannot commit records without it. */
  #mayJoin(nodeId: number, { nodeEpoch, logStartOffset }: Progress): boolean {
    if (this.#rules.isDegraded(nodeId) && !this.isShortOfSpace) return false
    return logStartOffset <= this.logStartOffsetMax && this.#rules.isEligible(nodeId, nodeEpoch)
  }

  #durableOffset(nodeId: number, countsFlushed: boolean): number {
    const progress = this.#progress.get(nodeId)
    if (progress === undefined) return 0
    return countsFlushed ? progress.flushedOffset : progress.fetchOffset
  }

  #isFullAndSpare(nodeId: number): boolean {
    return !this.#rules.hasRoom(nodeId) && !this.isShortOfSpace
  }

  /** A replica with a full disk counts as lagging immediately, unless the ISR needs it. Only then does it replicate into its reserve. */
  #isLagging(nodeId: number, nowMs: number): boolean {
    return (
      this.#isFullAndSpare(nodeId) || nowMs - (this.#progress.get(nodeId)?.caughtUpAtMs ?? this.#startedAtMs) > this.#rules.replicaLagMaxMs
    )
  }

  /**
   * True if the replica may join the ISR and has reported, in this leader epoch, all records that this or an earlier leader may have
   * committed. The caller must check for lag separately: while the high watermark is stalled, a replica that has stopped fetching also
   * passes this test.
   */
  #hasCaughtUp(nodeId: number, highWatermark: number, countsFlushed: boolean): boolean {
    const progress = this.#progress.get(nodeId)
    if (progress === undefined || !this.#mayJoin(nodeId, progress)) return false
    return this.#durableOffset(nodeId, countsFlushed) >= Math.max(highWatermark, this.epochStartOffset)
  }
}
