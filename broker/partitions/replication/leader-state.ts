/**
 * What the leader of a partition knows of its replicas, and what follows from that: the high watermark, and which replicas are in sync.
 * Pure: time and offsets come as arguments.
 *
 * ```
 * ISR            the replicas in sync, as the controller has them
 * maximal ISR    the ISR and the replicas that the controller was asked to let in. The high watermark waits for all of them: when an
 *                answer is lost, nobody knows which of the two the controller has
 * high watermark the least offset up to which a replica of the maximal ISR, or one that is about to join it, has the records as durable
 *                as the topic asks. It moves only while |ISR| >= min ISR
 * ```
 * Only fetches of this leader epoch count: a replica may have truncated since what it had before. The high watermark also waits for a
 * replica that keeps up and is not in sync yet, or it would run ahead of that replica for ever under load. It does not wait for a replica
 * that may not be in sync.
 */
import type { PartitionMetadata } from '../../../controller/metadata/image.ts'

/** How far a replica has come, by its last fetch. */
interface Progress {
  /** The run of its node that fetched. */
  nodeEpoch: number
  /** The replica has everything below this offset. */
  fetchOffset: number
  /** The replica has everything below this offset on disk. */
  flushedOffset: number
  /** The replica has nothing below this offset, and never will have. */
  logStartOffset: number
  /**
   * The replica has everything that the leader had at this time (monotonic). Minus infinity until a replica that was not in sync has caught
   * up once.
   */
  caughtUpAtMs: number
  /**
   * The log end of the leader at a later time, which the replica has yet to reach. Without such a goal a busy leader would never see a
   * replica catch up.
   */
  goal: { readonly endOffset: number; readonly atMs: number } | undefined
}

export interface ReplicaFetched {
  readonly nodeId: number
  readonly nodeEpoch: number
  readonly fetchOffset: number
  readonly flushedOffset: number
  readonly logStartOffset: number
}

/** A replica in sync, as the controller is told of it. */
export interface IsrMember {
  readonly nodeId: number
  readonly nodeEpoch: number
}

export interface IsrProposal {
  readonly leaderEpoch: number
  readonly partitionEpoch: number
  readonly isr: readonly IsrMember[]
}

/** The part of the metadata that matters to a leader. */
export type Decided = Pick<PartitionMetadata, 'replicas' | 'isr' | 'elr' | 'partitionEpoch'>

/** What the rules need besides offsets. */
export interface ReplicaRules {
  readonly clock: { monotonic(): number }
  readonly replicaLagMaxMs: number
  /** The node is alive, not about to stop, and in the run that `nodeEpoch` stands for. */
  isEligible(nodeId: number, nodeEpoch: number): boolean
  /** The disk of the node takes records. */
  hasRoom(nodeId: number): boolean
}

/**
 * How long the high watermark waits for a replica that is about to join. One that keeps up needs a few fetches; one that falls silent must
 * not hold up acknowledgements.
 */
const JOIN_WAIT_MAX_MS = 500

/** How long the controller is not asked again after a refusal: it knew something newer, which the metadata brings soon. */
const REFUSAL_PAUSE_MS = 100

export class LeaderState {
  readonly leaderEpoch: number
  /** The log end when this node began to lead. Records below may be committed without this node knowing it. */
  epochStartOffset: number
  /** A replica whose log begins behind this offset may lack records. */
  soundUpTo: number = Number.POSITIVE_INFINITY
  readonly #nodeId: number
  readonly #rules: ReplicaRules
  readonly #startedAtMs: number
  #askAgainAtMs = Number.NEGATIVE_INFINITY
  #replicas: readonly number[] = []
  #isr: readonly number[] = []
  /** Replicas that left the ISR with every committed record, and may be made leader. */
  #elr: readonly number[] = []
  #partitionEpoch = -1
  /** The proposal that the controller has not answered yet. */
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

  get hasProposal(): boolean {
    return this.#proposal !== undefined
  }

  /** The controller has decided something. Older decisions, which arrive late, change nothing. */
  update({ replicas, isr, elr, partitionEpoch }: Decided): void {
    if (partitionEpoch <= this.#partitionEpoch) return
    this.#replicas = replicas
    this.#isr = isr
    this.#elr = elr
    this.#partitionEpoch = partitionEpoch
    // The proposal was made for an earlier state, or has led to this one.
    this.#proposal = undefined
    for (const nodeId of this.#progress.keys()) if (!replicas.includes(nodeId)) this.#progress.delete(nodeId)
  }

  /** The log has taken back the appends from `offset` on, which never reached the disk. So none of them was committed. */
  undone(offset: number): void {
    this.epochStartOffset = Math.min(this.epochStartOffset, offset)
  }

  /** The controller may take the replica for a complete one, by its last known state or by what it was asked for. */
  isCountedOn(nodeId: number): boolean {
    return this.#isInMaximalIsr(nodeId) || this.#elr.includes(nodeId)
  }

  /** The high watermark waits for the replica, so slowing it down would slow down producers. */
  awaits(nodeId: number): boolean {
    return this.#isInMaximalIsr(nodeId) || this.#isJoining(nodeId)
  }

  isReplica(nodeId: number): boolean {
    return this.#replicas.includes(nodeId)
  }

  /** A replica has fetched. `leaderEndOffset`: the end of what it could have by now. `countsFlushed`: only flushed records count. */
  fetched(
    { nodeId, nodeEpoch, fetchOffset, flushedOffset, logStartOffset }: ReplicaFetched,
    leaderEndOffset: number,
    countsFlushed: boolean,
  ): void {
    const nowMs = this.#rules.clock.monotonic()
    const before = this.#progress.get(nodeId)
    const known = before?.nodeEpoch === nodeEpoch ? before : undefined
    const never = this.#isr.includes(nodeId) ? this.#startedAtMs : Number.NEGATIVE_INFINITY
    const progress: Progress = {
      nodeEpoch,
      fetchOffset,
      flushedOffset,
      logStartOffset,
      caughtUpAtMs: known?.caughtUpAtMs ?? never,
      goal: known?.goal ?? { endOffset: leaderEndOffset, atMs: nowMs },
    }
    const offset = countsFlushed ? flushedOffset : fetchOffset
    if (offset >= leaderEndOffset) {
      progress.caughtUpAtMs = nowMs
      progress.goal = undefined
    } else if (progress.goal !== undefined && offset >= progress.goal.endOffset) {
      progress.caughtUpAtMs = progress.goal.atMs
      progress.goal = { endOffset: leaderEndOffset, atMs: nowMs }
    }
    this.#progress.set(nodeId, progress)
  }

  /**
   * Whether the replica may be made leader although it lacks committed records. Then its disk is not the one it had: the high watermark
   * does not move while a replica is eligible. A late fetch does not take back what the same run of the node has said before.
   */
  lacksCommitted(
    { nodeId, nodeEpoch, fetchOffset, flushedOffset }: ReplicaFetched,
    highWatermark: number,
    countsFlushed: boolean,
  ): boolean {
    const known = this.#progress.get(nodeId)?.nodeEpoch === nodeEpoch ? this.#durableOffset(nodeId, countsFlushed) : 0
    return this.#elr.includes(nodeId) && Math.max(known, countsFlushed ? flushedOffset : fetchOffset) < highWatermark
  }

  /**
   * The offset up to which every replica that counts has the records; undefined while too few are in sync to commit anything. This node has
   * them up to `ownOffset`.
   */
  committable(ownOffset: number, minIsr: number, countsFlushed: boolean): number | undefined {
    if (this.#isr.length < minIsr) return undefined
    let offset = ownOffset
    for (const nodeId of this.#replicas) {
      if (nodeId === this.#nodeId || !(this.#isInMaximalIsr(nodeId) || this.#isJoining(nodeId))) continue
      offset = Math.min(offset, this.#durableOffset(nodeId, countsFlushed))
    }
    return offset
  }

  /**
   * No replica in sync has records below this offset, so no later leader brings them back. The log of this node begins at `ownStartOffset`.
   */
  deletedBelow(ownStartOffset: number): number {
    const others = this.#isr.filter((nodeId) => nodeId !== this.#nodeId)
    return Math.min(ownStartOffset, ...others.map((nodeId) => this.#progress.get(nodeId)?.logStartOffset ?? 0))
  }

  /**
   * As far as this leader was told, every replica, in sync or not, has everything below this offset on disk. This node has it up to
   * `ownOffset`.
   */
  replicatedOffset(ownOffset: number): number {
    const others = this.#replicas.filter((nodeId) => nodeId !== this.#nodeId)
    return Math.min(ownOffset, ...others.map((nodeId) => this.#progress.get(nodeId)?.flushedOffset ?? 0))
  }

  /**
   * The ISR to ask the controller for, which counts as under way from here on; undefined when nothing has to change, or a proposal is under
   * way.
   */
  propose(highWatermark: number, leaderEndOffset: number, countsFlushed: boolean): IsrProposal | undefined {
    const nowMs = this.#rules.clock.monotonic()
    if (this.#proposal !== undefined || nowMs < this.#askAgainAtMs) return undefined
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

  /** The controller has refused the proposal for certain: the state for which it was made is still the present one. */
  refused(proposal: IsrProposal): void {
    if (this.#proposal !== proposal) return
    this.#proposal = undefined
    this.#askAgainAtMs = this.#rules.clock.monotonic() + REFUSAL_PAUSE_MS
  }

  #isInMaximalIsr(nodeId: number): boolean {
    return this.#isr.includes(nodeId) || this.#proposal?.isr.some((member) => member.nodeId === nodeId) === true
  }

  /** The replica is not in sync, but keeps up and may be let in. */
  #isJoining(nodeId: number): boolean {
    const progress = this.#progress.get(nodeId)
    if (progress === undefined || !this.#mayJoin(nodeId, progress) || !this.#rules.hasRoom(nodeId)) return false
    return this.#rules.clock.monotonic() - progress.caughtUpAtMs <= Math.min(JOIN_WAIT_MAX_MS, this.#rules.replicaLagMaxMs)
  }

  #mayJoin(nodeId: number, { nodeEpoch, logStartOffset }: Progress): boolean {
    return logStartOffset <= this.soundUpTo && this.#rules.isEligible(nodeId, nodeEpoch)
  }

  #durableOffset(nodeId: number, countsFlushed: boolean): number {
    const progress = this.#progress.get(nodeId)
    if (progress === undefined) return 0
    return countsFlushed ? progress.flushedOffset : progress.fetchOffset
  }

  /** A replica with a full disk counts as lagging at once: it would not catch up in any time. */
  #isLagging(nodeId: number, nowMs: number): boolean {
    return (
      !this.#rules.hasRoom(nodeId) || nowMs - (this.#progress.get(nodeId)?.caughtUpAtMs ?? this.#startedAtMs) > this.#rules.replicaLagMaxMs
    )
  }

  /**
   * In this epoch the replica has fetched everything that this leader or earlier ones may have committed. That does not mean that it keeps
   * up: while the high watermark stands still, a replica that has fallen silent has everything too.
   */
  #hasCaughtUp(nodeId: number, highWatermark: number, countsFlushed: boolean): boolean {
    const progress = this.#progress.get(nodeId)
    if (progress === undefined || !this.#mayJoin(nodeId, progress)) return false
    return this.#durableOffset(nodeId, countsFlushed) >= Math.max(highWatermark, this.epochStartOffset)
  }
}
