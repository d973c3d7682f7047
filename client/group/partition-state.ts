/** The client-side state of one assigned partition: its in-flight work, its seeks, and its requested and confirmed commits. */
import type { TidemarkError } from '../../protocol/errors.ts'
import { encodeUuid } from '../../protocol/naming/ids.ts'
import type { PartitionFetch } from '../consumer/partition-fetch.ts'
import type { Claim } from '../offset-stores/claim.ts'
import type { AssignedPartition } from './types.ts'
import { Watermark, type WorkRange } from './watermark.ts'

/** Identifies a partition as `<topic id in URL-safe base64>/<partition>`. */
export type PartitionKey = string

/** A partition as the coordinator assigned it. */
export interface MemberPartition {
  readonly key: PartitionKey
  readonly topic: string
  readonly topicId: Buffer
  readonly partition: number
  /** The member epoch in which the partition was assigned. */
  readonly epoch: number
}

/** A message or batch that is delivered to the application as one unit. */
export interface Work extends WorkRange {
  readonly assigned: PartitionState
  /** The partition's seek count when this work was planned. */
  readonly seekCount: number
  /** Monotonic start time. Undefined until the work starts. */
  startedMs: number | undefined
}

/** The state of one partition, from its assignment until its last in-flight work ends. */
export class PartitionState implements MemberPartition {
  readonly key: PartitionKey
  readonly topic: string
  readonly topicId: Buffer
  readonly partition: number
  readonly epoch: number
  /**
   * The lifecycle state of the partition:
   *
   * - `starting`: the start offset is being looked up.
   * - `reading`: records are being delivered.
   * - `releasing`: the partition was revoked. No new work starts, but commits are accepted.
   * - `over`: the partition was released or lost, and commits are rejected.
   */
  state: 'starting' | 'reading' | 'releasing' | 'over' = 'starting'
  fetch: PartitionFetch | undefined
  /** When the lookup of the start offset began (monotonic), and its last error. */
  startingSinceMs: number | undefined
  startError: TidemarkError | undefined
  /** The claim on the partition's row in a built-in offset store. */
  claim: Claim | undefined
  /** Set if the partition was restarted: the offset that could not be stored, how often in a row, and since when (monotonic). */
  restarts: { readonly offset: bigint; readonly count: number; readonly sinceMs: number } | undefined
  /** Tracks the offset below which all work is finished. That offset is -1 until reading starts, so that nothing is committed. */
  watermark: Watermark = new Watermark(-1)
  /** The message or batch that the application received last. */
  lastDelivered: Work | undefined
  /** With manual commits, the offset up to which the application has called `commit`. See also `manualLimit`. */
  manualOffset = -1
  /** The offset of the latest commit request, and the offset that the coordinator has confirmed. */
  requested = -1
  committed = -1
  /**
   * Protects an explicit commit of an earlier offset from being overwritten. Holds `watermark.low` (the end of the finished work) at the
   * time of that commit, or -1 if there was none. Automatic commits are suppressed until the finished work passes this offset.
   */
  rewoundFrom = -1
  /** The value that `rewoundFrom` had for the last confirmed commit. It is restored when a later commit fails. */
  #committedRewoundFrom = -1
  /** The number of seeks, and the target of the last one. */
  #seekCount = 0
  #seekTarget = -1
  /** The highest end offset of finished work, even if earlier work is unfinished. */
  #doneOffset = -1
  /** The offset after the last message that was taken for delivery, or the target of a later seek. -1 before the first message. */
  #deliveredOffset = -1
  /** The end offset of the last finished batch without messages, or -1 if there was none since the last seek. */
  #skippedOffset = -1
  /** The committed offset and the monotonic time at the last watchdog check that found commits progressing normally. */
  lastHealthy: { readonly committed: number; readonly atMs: number } = { committed: -1, atMs: 0 }
  readonly #abort = new AbortController()
  #inFlightCount = 0
  #drained: PromiseWithResolvers<void> | undefined

  constructor({ key, topic, topicId, partition, epoch }: MemberPartition) {
    this.key = key
    this.topic = topic
    this.topicId = topicId
    this.partition = partition
    this.epoch = epoch
  }

  /** Aborts when in-flight work can no longer be committed. */
  get signal(): AbortSignal {
    return this.#abort.signal
  }

  get publicView(): AssignedPartition {
    return { topic: this.topic, partition: this.partition, epoch: this.epoch }
  }

  /** The argument of an `OffsetStore`'s methods. */
  get storeView(): AssignedPartition & { readonly topicId: string } {
    return { ...this.publicView, topicId: encodeUuid(this.topicId) }
  }

  abort(reason: unknown): void {
    this.#abort.abort(reason)
  }

  startAt(offset: number): void {
    this.watermark = new Watermark(offset)
  }

  /** Records a seek by the application. */
  seek(offset: number): void {
    this.watermark.seek(offset)
    this.#seekCount++
    this.#seekTarget = offset
    this.#doneOffset = -1
    this.#deliveredOffset = offset
    this.#skippedOffset = -1
    // A backward seek lowers `manualOffset`. A forward seek does not raise it, because skipping records does not commit them.
    this.manualOffset = Math.min(this.manualOffset, offset)
    this.rewoundFrom = -1
    this.#committedRewoundFrom = -1
  }

  /** Records that an out-of-range position was reset to `offset`. */
  jump(offset: number): void {
    if (this.#seekTarget > offset) this.seek(offset)
  }

  hasSeekedSince({ seekCount }: Work): boolean {
    return seekCount !== this.#seekCount
  }

  /** Whether a later seek went back before the end of this work, so that its records will be redelivered. */
  isSuperseded(work: Work): boolean {
    return this.hasSeekedSince(work) && work.nextOffset > this.#seekTarget
  }

  /** Records a request to commit an explicit offset, which may be below the end of the finished work. */
  requestExplicit(offset: number): void {
    const { low } = this.watermark
    this.requested = offset
    this.rewoundFrom = offset < low ? low : -1
  }

  /**
   * Records a commit that the coordinator has confirmed. `rewoundFrom` is the value of `this.rewoundFrom` when the commit was requested.
   */
  onCommitSuccess(offset: number, mayGoBack: boolean, rewoundFrom: number): void {
    this.committed = mayGoBack ? offset : Math.max(this.committed, offset)
    this.#committedRewoundFrom = rewoundFrom
  }

  /** Records an offset that a transaction has committed. */
  onTransactionCommit(offset: number): void {
    this.requested = Math.max(this.requested, offset)
    this.onCommitSuccess(offset, false, this.rewoundFrom)
  }

  /** Rolls back to the last confirmed commit. */
  onCommitFailure(): void {
    this.requested = this.committed
    this.rewoundFrom = this.#committedRewoundFrom
  }

  /** The offset for the next automatic commit, or -1 if there is none. */
  offsetToCommit(isManual: boolean): number {
    const { low } = this.watermark
    const offset = isManual ? Math.min(this.manualLimit, low) : low
    // Do not commit a seek target past the log end: no member could start there.
    if (offset === this.#seekTarget && offset > (this.fetch?.highWatermark ?? offset)) return -1
    return offset > this.rewoundFrom ? offset : -1
  }

  /**
   * With manual commits, the highest offset that may be committed. Once the application has committed every message that it has received,
   * this includes the later batches without messages, which it cannot commit itself.
   */
  get manualLimit(): number {
    const isCaughtUp = Math.max(this.manualOffset, this.committed) >= this.#deliveredOffset
    return isCaughtUp ? Math.max(this.manualOffset, this.#skippedOffset) : this.manualOffset
  }

  /** The end of the finished work if it ends with skipped records and the application is done with all earlier messages, otherwise -1. */
  endOfSkipped(isManual: boolean): number {
    const { low } = this.watermark
    return low > this.#deliveredOffset && (!isManual || this.manualOffset >= this.#deliveredOffset) ? low : -1
  }

  /** Records that the application will receive messages up to and including `lastOffset`. */
  onMessages(lastOffset: number): void {
    this.#deliveredOffset = lastOffset + 1
  }

  /** Records a batch that has no messages, because of compaction, a transaction marker or the filter. */
  onEmptyBatch(nextOffset: number): void {
    this.#skippedOffset = nextOffset
  }

  /**
   * Handles an undecodable record, which is never delivered, so that the application cannot commit it manually. If all earlier work is
   * committed, this work counts as committed too.
   */
  skip(work: Work): void {
    const { first, low } = this.watermark
    if (first === work && Math.max(this.manualLimit, this.committed) >= low) this.manualOffset = work.nextOffset
  }

  finish(work: Work): void {
    this.watermark.finish(work)
    if (!this.isSuperseded(work)) this.#doneOffset = Math.max(this.#doneOffset, work.nextOffset)
  }

  /** Whether the committed offset could advance now: some finished work is uncommitted, and no earlier work is still queued or running. */
  get isCommitDue(): boolean {
    const { first } = this.watermark
    const isBlocked = first !== undefined && first.state !== 'over'
    return this.#doneOffset > Math.max(this.committed, this.rewoundFrom) && !isBlocked
  }

  plan(nextOffset: number, leaderEpoch: number): Work {
    const work: Work = {
      assigned: this,
      seekCount: this.#seekCount,
      nextOffset,
      leaderEpoch,
      isFinished: false,
      state: 'planned',
      startedMs: undefined,
    }
    this.watermark.add(work)
    return work
  }

  onWorkStart(): void {
    this.#inFlightCount++
  }

  onWorkEnd(): void {
    if (--this.#inFlightCount > 0) return
    this.#drained?.resolve()
    this.#drained = undefined
  }

  get hasWorkInFlight(): boolean {
    return this.#inFlightCount > 0
  }

  /** Resolves when the partition has no work in flight. */
  drained(): Promise<void> {
    if (this.#inFlightCount === 0) return Promise.resolve()
    this.#drained ??= Promise.withResolvers<void>()
    return this.#drained.promise
  }
}
