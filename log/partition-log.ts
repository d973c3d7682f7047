/**
 * The log of one partition.
 *
 * `append` is synchronous: it checks a batch, assigns its offsets and queues it. `LogWriter` writes and syncs what is queued, and the
 * listener hears of it. Reads come from the tail cache or from the segments, and reach no further than the end offset that the caller
 * names.
 *
 * ```
 * logStartOffset <= flushedOffset <= writtenOffset <= logEndOffset
 *                   durable          in the kernel    assigned
 * ```
 */
import {
  patchBatch,
  readBatchSize,
  readLastOffset,
  readLastOffsetDelta,
  readLeaderEpoch,
  stampAppendTime,
} from '../protocol/batch-header.ts'
import { TidemarkError } from '../protocol/errors.ts'
import { OFFSET_MAX } from '../protocol/ids.ts'
import type { TopicConfig } from '../protocol/topic-config.ts'
import { invariant } from '../runtime/invariant.ts'
import type { Runtime } from '../runtime/runtime.ts'
import type { SharedTime } from '../runtime/shared-time.ts'
import { checkBatch, checkFollows, producerOf } from './append-checks.ts'
import type { AppendDecompressor } from './append-decompressor.ts'
import type { Wanted } from './batch-walk.ts'
import { LogCompactor } from './compaction.ts'
import { asStorageError, type DirectoryHealth } from './directory-health.ts'
import type { LeaderEpochs } from './leader-epochs.ts'
import { LogSegments } from './log-segments.ts'
import { LogWriter } from './log-writer.ts'
import type { ProducerState } from './producer-state.ts'
import type { RecoveredLog } from './recovery.ts'
import { LogRetention } from './retention.ts'
import { type ScrubPlace, type ScrubStep, scrubStep } from './scrub.ts'
import { isLate, type SegmentParts } from './segment.ts'
import type { LogTail } from './tail-cache.ts'
import { findMaxTimestamp, findTimestamp, type OffsetRange, type TimedOffset } from './time-lookup.ts'
import type { Trash } from './trash.ts'

/** Whose log it is, and where it lies. */
export interface LogIdentity {
  readonly topic: string
  readonly partition: number
  readonly topicId: string
  readonly directory: string
}

/** What a log needs of its data directory. */
export interface LogParts extends SegmentParts {
  readonly runtime: Runtime
  readonly time: SharedTime
  readonly decompressor: AppendDecompressor
  readonly health: DirectoryHealth
  readonly tail: LogTail
  readonly trash: Trash
  /** Asks to be flushed within a second, and checkpointed some time later. */
  readonly noteDirty: (log: PartitionLog) => void
  /** Something that was durable is not as it was written. */
  readonly noteDamage: (log: PartitionLog, error: TidemarkError) => void
}

export interface Appended {
  readonly baseOffset: number
  readonly lastOffset: number
  /** The log already had the batch; the offsets are those of the first copy. */
  readonly duplicate: boolean
  /** 0 unless the topic's timestamps are append times. */
  readonly appendTimeMs: number
}

/** Told of a log's progress, synchronously. */
export interface LogListener {
  /** The written, flushed or log start offset moved. */
  advanced(): void
  /** The appends at and above `fromOffset` were taken back: they never reached the disk. */
  undone(fromOffset: number, error: TidemarkError): void
}

export interface LogDescription {
  readonly logStartOffset: number
  readonly logEndOffset: number
  readonly flushedOffset: number
  readonly sizeBytes: number
  readonly segmentCount: number
}

export class PartitionLog {
  readonly topic: string
  readonly partition: number
  readonly topicId: string
  readonly directory: string
  readonly #parts: LogParts
  #config: TopicConfig
  #listener: LogListener = { advanced() {}, undone() {} }
  readonly #segments: LogSegments
  readonly #writer: LogWriter
  readonly #retention: LogRetention
  readonly #compactor: LogCompactor
  readonly #producers: ProducerState
  readonly #epochs: LeaderEpochs
  #logEndOffset: number
  #lateAppendMs = 0
  /** Why nothing is appended any more: the log was closed or deleted. */
  #ended: TidemarkError | undefined

  constructor(parts: LogParts, identity: LogIdentity, config: TopicConfig, recovered: RecoveredLog) {
    this.#parts = parts
    this.topic = identity.topic
    this.partition = identity.partition
    this.topicId = identity.topicId
    this.directory = identity.directory
    this.#config = config
    this.#producers = recovered.producers
    this.#epochs = recovered.epochs
    this.#logEndOffset = recovered.logEndOffset
    this.#segments = new LogSegments(parts, identity.directory, recovered)
    this.#writer = new LogWriter(this, parts, this.#segments, recovered.logEndOffset)
    this.#retention = new LogRetention(this, this.#segments, this.#writer, parts.time)
    this.#compactor = new LogCompactor({
      ...parts,
      directory: identity.directory,
      segments: this.#segments,
      writer: this.#writer,
      producers: this.#producers,
      config: () => this.#config,
    })
  }

  get logStartOffset(): number {
    return this.#segments.logStartOffset
  }

  /** When late records were last appended, wall clock; 0: never. */
  get lateAppendMs(): number {
    return this.#lateAppendMs
  }

  /**
   * When late records were last appended to the segment that holds `offset`, or to the next one, wall clock; 0: never. A fetch at `offset`
   * is answered from one of the two. Followers are told, because they copy old and new records alike and cannot tell which were late.
   */
  lateAppendMsAt(offset: number): number {
    const segments = this.#segments.all
    const at = Math.max(
      0,
      segments.findLastIndex(({ baseOffset }) => baseOffset <= offset),
    )
    return Math.max(0, ...segments.slice(at, at + 2).map(({ lateAppendMs }) => lateAppendMs))
  }

  /** One past the last record. */
  get logEndOffset(): number {
    return this.#logEndOffset
  }

  /** One past the last record that the kernel has. */
  get writtenOffset(): number {
    return this.#writer.writtenOffset
  }

  /** One past the last record that is on disk. */
  get flushedOffset(): number {
    return this.#writer.flushedOffset
  }

  /** Bytes appended and not yet written. */
  get unwrittenBytes(): number {
    return this.#writer.queuedBytes
  }

  get leaderEpochs(): LeaderEpochs {
    return this.#epochs
  }

  get compactor(): LogCompactor {
    return this.#compactor
  }

  get config(): TopicConfig {
    return this.#config
  }

  /** Something was written since the last checkpoint. False for a log that has ended: its directory may belong to a new log by now. */
  get isCheckpointDue(): boolean {
    return this.#ended === undefined && this.#segments.isCheckpointDue
  }

  /** Whether the sequence of the producer's next batch can be verified. */
  knowsProducer(producerId: number): boolean {
    return this.#producers.knows(producerId)
  }

  setListener(listener: LogListener): void {
    this.#listener = listener
  }

  configure(config: TopicConfig): void {
    this.#config = config
    if (config.durability === 'fsync') this.#writer.syncSoon()
    else if (this.flushedOffset < this.writtenOffset) this.#parts.noteDirty(this)
  }

  describe(): LogDescription {
    const { logStartOffset, logEndOffset, flushedOffset } = this
    const segments = this.#segments.all
    const sizeBytes = segments.reduce((sum, segment) => sum + segment.sizeBytes, 0)
    return { logStartOffset, logEndOffset, flushedOffset, sizeBytes, segmentCount: segments.length }
  }

  /**
   * Appends one batch as a producer sent it. From now on the buffer belongs to the log, which sets the offset and epoch fields in place.
   * Throws what is wrong with the batch, `OUT_OF_ORDER_SEQUENCE`, `INVALID_PRODUCER_EPOCH`, `DISK_FULL`, `BUSY` or `STORAGE_FAILED`; then
   * nothing was appended.
   */
  append(batch: Buffer, options: { readonly leaderEpoch: number }): Appended {
    if (this.#ended !== undefined) throw this.#ended
    this.#writer.checkWritable()
    checkBatch(batch, this.topic, this.#config, this.#parts)
    const nowMs = this.#parts.time.atMost()
    const producer = producerOf(batch)
    const seen = producer && this.#producers.check(producer)
    if (seen !== undefined) return { baseOffset: seen.baseOffset, lastOffset: seen.lastOffset, duplicate: true, appendTimeMs: 0 }
    const baseOffset = this.#logEndOffset
    const endOffset = baseOffset + readLastOffsetDelta(batch) + 1
    invariant(endOffset <= OFFSET_MAX, 'a partition holds fewer than 2^53 records')
    patchBatch(batch, 0, baseOffset, options.leaderEpoch)
    const isAppendTime = this.#config.timestampType === 'append'
    if (isAppendTime) stampAppendTime(batch, 0, nowMs)
    if (isLate(batch, nowMs)) this.#lateAppendMs = nowMs
    this.#epochs.assign(options.leaderEpoch, baseOffset)
    if (producer !== undefined) this.#producers.update(producer, baseOffset, nowMs, this.#writer.writtenOffset)
    this.#logEndOffset = endOffset
    this.#writer.add(this.#parts.tail.add(batch, baseOffset))
    return { baseOffset, lastOffset: endOffset - 1, duplicate: false, appendTimeMs: isAppendTime ? nowMs : 0 }
  }

  /**
   * Appends one batch as the leader has it, with its offset and its epoch. It must follow on the end of this log; below `sparseBelow` of
   * the leader's log offsets may be missing. Throws `CORRUPT_BATCH` for a batch that changed on the way, `OFFSET_OUT_OF_RANGE` when it does
   * not follow, `DISK_FULL`, `BUSY` or `STORAGE_FAILED`; then nothing was appended.
   */
  appendAsFollower(batch: Buffer, leaderEpoch: number, sparseBelow = 0, lateAppendMs = 0): void {
    if (this.#ended !== undefined) throw this.#ended
    this.#writer.checkWritable()
    const end = { endOffset: this.#logEndOffset, latestEpoch: this.#epochs.latest, sparseBelow, leaderEpoch }
    const { baseOffset, epoch } = checkFollows(batch, `${this.topic}-${this.partition}`, end)
    if (baseOffset > this.#logEndOffset) this.#segments.mayBeSparse(sparseBelow)
    this.#lateAppendMs = Math.max(this.#lateAppendMs, lateAppendMs)
    const producer = producerOf(batch)
    this.#epochs.assign(epoch, baseOffset)
    if (producer !== undefined) this.#producers.update(producer, baseOffset, this.#parts.time.atMost(), this.#writer.writtenOffset)
    this.#logEndOffset = readLastOffset(batch) + 1
    this.#writer.add(this.#parts.tail.add(batch, baseOffset))
  }

  /** The largest epoch here that is not above `epoch`, and where it ends; epoch -1 when there is none. */
  epochEnd(epoch: number): { readonly epoch: number; readonly endOffset: number } {
    return this.#epochs.endOf(epoch, this.logStartOffset, this.#logEndOffset)
  }

  /** Throws `OFFSET_OUT_OF_RANGE` below the log start and above the log end. The log end itself is in range: the next record goes there. */
  checkOffset(offset: number): void {
    const { logStartOffset, logEndOffset } = this
    if (offset >= logStartOffset && offset <= logEndOffset) return
    throw new TidemarkError(
      'OFFSET_OUT_OF_RANGE',
      `offset ${offset} of ${this.topic}-${this.partition} is outside ${logStartOffset} to ${logEndOffset}`,
    )
  }

  /** Like `read`, but from memory and at once. Undefined when the disk has to be asked. */
  readCached(offset: number, maxBytes: number, endOffset: number): Buffer[] | undefined {
    this.checkOffset(offset)
    if (offset >= Math.min(endOffset, this.#logEndOffset)) return []
    return this.#parts.tail.read(offset, maxBytes, endOffset)
  }

  /**
   * Whole batches from the one that holds `offset` on: at least one even when it is larger than `maxBytes`, none that reaches `endOffset`.
   * Empty at the end. Throws `OFFSET_OUT_OF_RANGE`, and `CORRUPT_LOG` for lengths, offsets and epochs that cannot be right.
   *
   * The checksums are for the reader to check. A reader that got a damaged batch asks again with `isSuspect`: then the batches come from
   * the disk, and their checksums are compared here.
   */
  async read(offset: number, maxBytes: number, endOffset: number, isSuspect = false): Promise<Buffer[]> {
    const cached = this.readCached(offset, maxBytes, endOffset)
    if (cached !== undefined && !isSuspect) return cached
    return this.#onPresentSegments((end, sparseBelow) =>
      this.#readFromDisk({ offset, maxBytes, endOffset: Math.min(endOffset, end), sparseBelow, checkCrc: isSuspect }),
    ).catch((error: unknown) => {
      // The log start may have moved past the offset meanwhile.
      this.checkOffset(offset)
      throw error
    })
  }

  async #readFromDisk(wanted: Wanted): Promise<Buffer[]> {
    if (wanted.offset >= wanted.endOffset) return []
    const segments = this.#segments.all
    const first = segments.findLastIndex((segment) => segment.baseOffset <= wanted.offset)
    const from = segments.slice(Math.max(0, first))
    for (const [at, segment] of from.entries()) {
      const found = await segment.read(wanted, this.#config.indexIntervalBytes)
      if (found !== undefined) return [this.#ofRightEpochs(found, segment.path)]
      const next = from[at + 1]
      if (next === undefined || next.baseOffset > wanted.endOffset) return []
      if (next.baseOffset > wanted.sparseBelow)
        throw new TidemarkError(
          'CORRUPT_LOG',
          `${segment.path} ends before offset ${wanted.offset}, the next segment begins at ${next.baseOffset}`,
        )
    }
    return []
  }

  /**
   * Compares the epochs of batches, which no checksum covers, with those that the log knows. Returns the batches before the first wrong
   * one.
   */
  #ofRightEpochs(batches: Buffer, path: string): Buffer {
    let known = { epoch: -1, endOffset: 0 }
    for (let at = 0; at < batches.length; at += readBatchSize(batches, at)) {
      const offset = readLastOffset(batches, at)
      if (offset >= known.endOffset) known = this.#epochs.at(offset)
      const epoch = readLeaderEpoch(batches, at)
      if (epoch === known.epoch || known.epoch < 0) continue
      if (at > 0) return batches.subarray(0, at)
      throw new TidemarkError(
        'CORRUPT_LOG',
        `${path}: the batch up to offset ${offset} has leader epoch ${epoch} instead of ${known.epoch}`,
      )
    }
    return batches
  }

  /** The first record below `endOffset` whose timestamp is `timestampMs` or later. */
  offsetForTimestamp(timestampMs: number, endOffset: number): Promise<TimedOffset | undefined> {
    return this.#lookUp(endOffset, (range) => findTimestamp(this.#segments.all, timestampMs, range, this.#config.indexIntervalBytes))
  }

  /** The first record below `endOffset` that has the largest timestamp. */
  offsetOfMaxTimestamp(endOffset: number): Promise<TimedOffset | undefined> {
    return this.#lookUp(endOffset, (range) => findMaxTimestamp(this.#segments.all, range, this.#config.indexIntervalBytes))
  }

  async #lookUp<T extends TimedOffset | undefined>(endOffset: number, find: (range: OffsetRange) => Promise<T>): Promise<T> {
    // Look-ups go through the files. With durability `none` readers may also see what is not written yet: that is waited for.
    const visibleEnd = Math.min(endOffset, this.#logEndOffset)
    if (this.writtenOffset < visibleEnd) await this.#writer.whenFlushed(visibleEnd)
    for (;;) {
      const found = await this.#onPresentSegments((end, sparseBelow) =>
        find({ startOffset: this.logStartOffset, endOffset: Math.min(endOffset, end), sparseBelow }),
      )
      // A record that was deleted during the look-up is no answer. Each round begins at a later log start.
      if (found === undefined || found.offset >= this.logStartOffset) return found
    }
  }

  /** Runs `work` on the segments, and runs it again when it fails because retention or compaction removed a segment meanwhile. */
  async #onPresentSegments<T>(work: (writtenOffset: number, sparseBelow: number) => Promise<T>): Promise<T> {
    for (;;) {
      const { removalCount } = this.#segments
      try {
        return await work(this.writtenOffset, this.#segments.compaction.sparseBelow)
      } catch (error) {
        if (this.#segments.removalCount !== removalCount) continue
        if (TidemarkError.is(error) && error.code === 'CORRUPT_LOG') this.damaged(error)
        throw asStorageError(error, this.directory)
      }
    }
  }

  /**
   * Makes everything below `endOffset` durable; by default all that was appended before the call. Rejects when that fails or some of it is
   * taken back.
   */
  flush(endOffset: number = this.#logEndOffset): Promise<void> {
    return this.#writer.whenFlushed(endOffset)
  }

  /** Moves the log start up to `offset` (at most the log end) and removes the segments wholly below. Returns the log start. */
  async deleteRecordsBefore(offset: number): Promise<number> {
    if (this.#ended !== undefined) throw this.#ended
    await this.#retention.deleteBefore(offset)
    return this.logStartOffset
  }

  /** Does what is due by age on every replica: forgets silent producers, seals an active segment that is old enough. */
  async grewOlder(): Promise<void> {
    if (this.#ended !== undefined) throw this.#ended
    this.#producers.expire(this.#parts.time.atLeast() ?? 0)
    await this.#retention.roll()
  }

  /**
   * Like `grewOlder`, and removes the segments below `highWatermark` that retention no longer keeps. Returns how many. Only for the leader:
   * followers take over its log start.
   */
  async applyRetention(highWatermark: number): Promise<number> {
    await this.grewOlder()
    return this.#retention.apply(highWatermark)
  }

  /** The offset below which retention would delete records if its limits were `share` of what they are. Deletes nothing. */
  retentionOffset(highWatermark: number, share: number): Promise<number> {
    return this.#retention.offsetAt(highWatermark, share)
  }

  /** Records how far the log is durable, so that a recovery has less to walk. */
  checkpoint(): Promise<void> {
    return this.#writer.run(() => this.#segments.checkpoint(this.flushedOffset))
  }

  /** Whether retention has removed the records below `offset` elsewhere, or is about to. Undefined while the time is not known. */
  isOutdatedBelow(offset: number): Promise<boolean | undefined> {
    return this.#retention.isOutdatedBelow(offset)
  }

  /** Flushes, writes a checkpoint for a quick start and lets go of the files. When the disk has failed, or fails now, it only lets go. */
  async close(): Promise<void> {
    if (this.#ended !== undefined) return
    this.#ended = new TidemarkError('SHUTTING_DOWN', undefined, { outcome: 'failed' })
    try {
      await this.#compactor.stop()
      if (this.#parts.health.failure !== undefined) return
      await this.flush()
      if (this.#segments.isCheckpointDue) await this.checkpoint()
    } catch (error) {
      if (this.#parts.health.failure === undefined) throw error
    } finally {
      await this.#letGo()
    }
  }

  /** Lets go of the files without writing anything more, because the directory is about to be removed. */
  async abandon(): Promise<void> {
    this.#ended ??= new TidemarkError('UNKNOWN_TOPIC_ID', `topic ${this.topic} was deleted`, { outcome: 'failed' })
    this.#writer.stop(this.#ended)
    this.undoFrom(this.flushedOffset, this.#ended)
    await this.#letGo()
  }

  /** The disk failed: what is not durable is lost, and nothing more is written. */
  storageFailed(error: TidemarkError): void {
    this.#writer.stop(error)
    this.undoFrom(this.flushedOffset, error)
  }

  /** Checks about `maxBytes` of what is on disk, from `place` on, and reports damage. */
  scrub(place: ScrubPlace, maxBytes: number): Promise<ScrubStep> {
    return scrubStep({ log: this, segments: this.#segments.all }, place, maxBytes)
  }

  /** Reports that something durable is not as it was written. Others may change the files of a log that has ended: that is no damage. */
  damaged(error: TidemarkError): void {
    if (this.#ended === undefined) this.#parts.noteDamage(this, error)
  }

  /** The written offset (`hasWritten`), the flushed offset or the log start has moved. */
  progressed(hasWritten: boolean): void {
    if (hasWritten) this.#parts.noteDirty(this)
    this.#listener.advanced()
  }

  /** Takes back every append at or above `offset`. */
  undoFrom(offset: number, error: TidemarkError): void {
    this.#writer.undo(offset, error)
    if (this.#logEndOffset === offset) return
    this.#logEndOffset = offset
    this.#producers.truncate(offset)
    this.#epochs.truncateFromEnd(offset)
    this.#parts.tail.truncate(offset)
    this.#listener.undone(offset, error)
  }

  async #letGo(): Promise<void> {
    await this.#compactor.stop()
    await this.#writer.whenIdle()
    this.#parts.tail.clear()
    this.#parts.pool.ended = this.#ended
    for (const segment of this.#segments.all) segment.forgetFiles()
  }
}
