/**
 * The log of one partition.
 *
 * `append` is synchronous: it validates a batch, assigns its offsets and queues it. `LogWriter` writes and syncs the queued batches, and
 * the listener is notified of the progress. Reads are served from the tail cache or the segments, up to an end offset that the caller
 * specifies.
 *
 * ```
 * logStartOffset <= flushedOffset <= writtenOffset <= logEndOffset
 *                   durable          in page cache    assigned
 * ```
 */
import {
  BATCH_HEADER_BYTES,
  isControl,
  patchBatch,
  readAttributes,
  readBatchSize,
  readLastOffset,
  readLastOffsetDelta,
  readLeaderEpoch,
  readProducerId,
  stampAppendTime,
} from '../protocol/records/batch-header.ts'
import { buildMarker, type StoredMarker } from '../protocol/records/control-batch.ts'
import { detachSlice } from '../protocol/bytes/buffers.ts'
import type { Loan } from '../protocol/bytes/message-pool.ts'
import { TidemarkError } from '../protocol/errors.ts'
import { type Gaps, gapsBelow } from '../protocol/records/offset-gaps.ts'
import { withWideGap } from './wide-gaps.ts'
import { OFFSET_MAX } from '../protocol/naming/ids.ts'
import type { TopicConfig } from '../protocol/settings/topic-config.ts'
import { invariant } from '../runtime/invariant.ts'
import type { AbortedTransaction } from './transactions/aborted-index.ts'
import { type BatchInspector, checkBatch, checkReplicatedBatch, producerOf } from './append-checks.ts'
import { retainsTooMuch } from './batch-memory.ts'
import type { ReadRange } from './segments/batch-walk.ts'
import { LogCompactor } from './compaction/compaction.ts'
import { asStorageError } from './directory/directory-health.ts'
import type { ReserveUse } from './directory/reserve.ts'
import type { LeaderEpochs } from './leader-epochs.ts'
import type { LogParts } from './log-parts.ts'
import { LogSegments } from './segments/log-segments.ts'
import { LogWriter } from './log-writer.ts'
import type { PrioritySpans } from './priority-spans.ts'
import type { ProducerBatch, ProducerState, ProducerSummary } from './producer-state.ts'
import type { RecoveredLog } from './recovery.ts'
import { LogRetention } from './retention.ts'
import { type ScrubCursor, type ScrubStep, scrubStep } from './scrub.ts'
import { isLate, type Segment } from './segments/segment.ts'
import { findMaxTimestamp, findTimestamp, type OffsetRange, type TimedOffset } from './segments/time-lookup.ts'
import type { TransactionState } from './transactions/transaction-state.ts'

export interface LogIdentity {
  readonly topic: string
  readonly partition: number
  readonly topicId: string
  readonly directory: string
}

export interface PartitionLogParts extends LogParts {
  /** Schedules a background fsync and a later checkpoint. */
  readonly noteDirty: (log: PartitionLog) => void
  /** Reports corruption of durable data. */
  readonly noteDamage: (log: PartitionLog, error: TidemarkError) => void
  /** Schedules a save of the committed offsets of all logs, which lets the next start detect a loss. */
  readonly saveEndOffsets: () => void
}

export interface Appended {
  readonly baseOffset: number
  readonly lastOffset: number
  /** True if the batch was already in the log. The offsets are then those of the original append. */
  readonly duplicate: boolean
  /** The timestamp that the log assigned to the batch. 0 unless the topic uses log append time. */
  readonly appendTimeMs: number
}

/** Receives a log's progress synchronously. */
export interface LogListener {
  /** Called when the written offset, the flushed offset or the log start offset advances. */
  advanced(): void
  /** Called when the appends at and above `fromOffset` are rolled back before becoming durable. */
  undone(fromOffset: number, error: TidemarkError): void
  /** Whether the leader cannot commit without this follower, which may then use the reserve of a full disk. */
  readonly isNeededFollower?: boolean
}

export interface AppendOptions {
  readonly leaderEpoch: number
  readonly inspector?: BatchInspector | undefined
  /** Whether the batch may use the reserve of a full disk. */
  readonly usesReserve?: boolean
}

export interface LogDescription {
  readonly logStartOffset: number
  readonly logEndOffset: number
  readonly flushedOffset: number
  readonly sizeBytes: number
  readonly segmentCount: number
}

/** Throws `OFFSET_OUT_OF_RANGE` unless `offset` is between `startOffset` and the end offset of the log, inclusive. */
export function checkOffsetIn(log: PartitionLog, offset: number, startOffset: number): void {
  const { logEndOffset } = log
  if (offset >= startOffset && offset <= logEndOffset) return
  throw new TidemarkError(
    'OFFSET_OUT_OF_RANGE',
    `offset ${offset} of ${log.topic}-${log.partition} is outside ${startOffset} to ${logEndOffset}`,
  )
}

export class PartitionLog {
  readonly topic: string
  readonly partition: number
  readonly topicId: string
  readonly directory: string
  readonly #parts: PartitionLogParts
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
  #wideGaps: Gaps
  /** Set when the log is closed or deleted. Appends then fail with this error. */
  #ended: TidemarkError | undefined

  constructor(parts: PartitionLogParts, identity: LogIdentity, config: TopicConfig, recovered: RecoveredLog) {
    this.#parts = parts
    this.topic = identity.topic
    this.partition = identity.partition
    this.topicId = identity.topicId
    this.directory = identity.directory
    this.#config = config
    this.#producers = recovered.producers
    this.#epochs = recovered.epochs
    this.#logEndOffset = recovered.logEndOffset
    this.#wideGaps = recovered.wideGaps
    this.#segments = new LogSegments(parts, identity.directory, recovered)
    this.#writer = new LogWriter(this, parts, this.#segments, recovered.logEndOffset)
    this.#retention = new LogRetention(this, this.#segments, this.#writer, parts.time)
    this.#compactor = new LogCompactor({
      ...parts,
      topic: identity.topic,
      directory: identity.directory,
      segments: this.#segments,
      writer: this.#writer,
      producers: this.#producers,
      config: () => this.#config,
      flush: () => this.flush(),
      findAborted: (from, endOffset) => this.findAborted(from, endOffset),
    })
  }

  get logStartOffset(): number {
    return this.#segments.logStartOffset
  }

  get isDiskFull(): boolean {
    return this.#parts.health.isFull
  }

  /** The ranges of more than 2^31 offsets without a batch. */
  get wideGaps(): Gaps {
    return this.#wideGaps
  }

  /** Wall-clock time at which a batch with old timestamps (see `isLate`) was last appended, or 0 if there was none. */
  get lateAppendMs(): number {
    return this.#lateAppendMs
  }

  /**
   * Returns when a batch with old timestamps (see `isLate`) was last appended to the segment that contains `offset` or to the next segment,
   * or 0 if never. A fetch at `offset` is served from one of these two segments.
   *
   * The leader sends this time to followers. They cannot otherwise tell whether a record was already old when it was produced, or was only
   * replicated with a delay.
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

  /** One past the last record written to the page cache. */
  get writtenOffset(): number {
    return this.#writer.writtenOffset
  }

  /** One past the last durable record. */
  get flushedOffset(): number {
    return this.#writer.flushedOffset
  }

  /** The records below this offset are known to be committed. After a restart, it is the high watermark as of the last checkpoint. */
  get committedOffset(): number {
    return this.#segments.committedOffset ?? 0
  }

  /** With `isOnlyReplica`, the offset is saved without waiting for a checkpoint, because no other replica could reveal a loss. */
  noteCommitted(offset: number, isOnlyReplica = false): void {
    if (offset <= this.committedOffset) return
    this.#segments.committedOffset = offset
    if (isOnlyReplica) this.#parts.saveEndOffsets()
  }

  /** Bytes appended and not yet written. */
  get unwrittenBytes(): number {
    return this.#writer.queuedBytes
  }

  get leaderEpochs(): LeaderEpochs {
    return this.#epochs
  }

  /** The leader epoch of the last batch, or -1 if it is unknown. */
  get latestEpoch(): number {
    return this.#epochs.latest
  }

  get compactor(): LogCompactor {
    return this.#compactor
  }

  /** Undefined unless the log has had a transactional batch. */
  get transactions(): TransactionState | undefined {
    return this.#producers.transactions
  }

  get prioritySpans(): PrioritySpans {
    return this.#producers.priorities
  }

  get config(): TopicConfig {
    return this.#config
  }

  /**
   * Whether data was written since the last checkpoint. False once the log is closed or deleted, because its directory may then belong to a
   * new log.
   */
  get isCheckpointDue(): boolean {
    return this.#ended === undefined && this.#segments.isCheckpointDue
  }

  /** Whether the log has state for this producer, and so can verify the sequence number of its next batch. */
  knowsProducer(producerId: number): boolean {
    return this.#producers.knows(producerId)
  }

  /** Validates a produced batch without appending it, and returns its decompressed records. The next validation overwrites them. */
  checkBatch(batch: Buffer): Buffer {
    return checkBatch(batch, this.topic, this.#config, this.#parts) ?? batch.subarray(BATCH_HEADER_BYTES)
  }

  /** Whether the batch is a retry of one that the log already has. */
  isDuplicate(batch: ProducerBatch): boolean {
    return this.#producers.originalOf(batch) !== undefined
  }

  producerSummaries(): ProducerSummary[] {
    return this.#producers.summaries()
  }

  /** The state of the producers as of `offset`, by default the first batch on disk. See `ProducerState.serializeBelow`. */
  producersBelow(offset: number = this.#segments.all[0]?.baseOffset ?? this.logStartOffset): Buffer {
    return this.#producers.serializeBelow(offset)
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
    const sizeBytes = segments.reduce((sum, segment) => sum + segment.sizeBytes, this.#writer.journaledBytes)
    return { logStartOffset, logEndOffset, flushedOffset, sizeBytes, segmentCount: segments.length }
  }

  /** Estimates the size of the records from `offset` on, assuming that the records of a segment have equal sizes. Reads no file. */
  estimateBytesFrom(offset: number): number {
    const segments = this.#segments.all
    let [bytes, endOffset] = [0, this.#logEndOffset]
    for (let at = segments.length - 1; at >= 0 && offset < endOffset; at--) {
      const { baseOffset, sizeBytes } = segments[at] as Segment
      const size = sizeBytes + (at === segments.length - 1 ? this.#writer.journaledBytes : 0)
      bytes += offset <= baseOffset ? size : Math.ceil((size * (endOffset - offset)) / (endOffset - baseOffset))
      endOffset = baseOffset
    }
    return bytes
  }

  /**
   * Appends a produced batch. The log takes ownership of the buffer and sets its offset and epoch fields in place. Throws a validation
   * error, `OUT_OF_ORDER_SEQUENCE`, `INVALID_PRODUCER_EPOCH`, a transaction error, `DISK_FULL`, `BUSY` or `STORAGE_FAILED` without
   * appending anything.
   */
  append(batch: Buffer, options: AppendOptions): Appended {
    if (this.#ended !== undefined) throw this.#ended
    this.#writer.checkWritable(options.usesReserve === true ? 'records' : undefined, batch.length)
    const decompressed = checkBatch(batch, this.topic, this.#config, this.#parts)
    const nowMs = this.#parts.time.atMost()
    const producer = producerOf(batch)
    if (producer !== undefined) this.transactions?.check(batch)
    const original = producer && this.#producers.check(producer)
    if (original !== undefined)
      return { baseOffset: original.baseOffset, lastOffset: original.lastOffset, duplicate: true, appendTimeMs: 0 }
    options.inspector?.inspect(batch, decompressed ?? batch.subarray(BATCH_HEADER_BYTES))
    const baseOffset = this.#logEndOffset
    const endOffset = baseOffset + readLastOffsetDelta(batch) + 1
    invariant(endOffset <= OFFSET_MAX, 'a partition holds fewer than 2^53 records')
    patchBatch(batch, 0, baseOffset, options.leaderEpoch)
    const isAppendTime = this.#config.timestampType === 'append'
    if (isAppendTime) stampAppendTime(batch, 0, nowMs)
    if (isLate(batch, nowMs)) this.#lateAppendMs = nowMs
    this.#epochs.assign(options.leaderEpoch, baseOffset)
    if (producer !== undefined) this.#updateProducer(producer, batch, baseOffset, nowMs)
    this.#producers.updatePriorities(batch)
    this.#logEndOffset = endOffset
    this.#writer.add(this.#parts.tail.add(batch, baseOffset))
    return { baseOffset, lastOffset: endOffset - 1, duplicate: false, appendTimeMs: isAppendTime ? nowMs : 0 }
  }

  /** Appends a transaction marker and returns its size. Throws `DISK_FULL`, `BUSY` or `STORAGE_FAILED` without appending anything. */
  appendMarker(marker: StoredMarker, leaderEpoch: number): number {
    const batch = buildMarker(marker, Math.floor(this.#parts.time.atMost()))
    patchBatch(batch, 0, this.#logEndOffset, leaderEpoch)
    // Like a replicated batch, a marker is exempt from the topic's limits and has no sequence number to check.
    this.appendAsFollower(batch, leaderEpoch)
    return batch.length
  }

  /**
   * Appends a batch from the leader, keeping its offsets and epoch. The batch must continue this log, except that offset gaps are allowed
   * below `sparseBelow`, where the leader has compacted its log. Throws `CORRUPT_BATCH`, `OFFSET_OUT_OF_RANGE` (the batch does not continue
   * the log), `DISK_FULL`, `BUSY` or `STORAGE_FAILED` without appending anything.
   */
  appendAsFollower(batch: Buffer, leaderEpoch: number, sparseBelow = 0, lateAppendMs = 0, checkCrc = true): void {
    if (this.#ended !== undefined) throw this.#ended
    this.#writer.checkWritable(this.isDiskFull ? this.#reserveUseOf(batch) : undefined, batch.length)
    const end = { endOffset: this.#logEndOffset, latestEpoch: this.#epochs.latest, sparseBelow, leaderEpoch }
    const { baseOffset, epoch } = checkReplicatedBatch(batch, `${this.topic}-${this.partition}`, end, checkCrc)
    if (baseOffset > this.#logEndOffset) this.#segments.allowGapsBelow(sparseBelow)
    this.#wideGaps = withWideGap(this.#wideGaps, this.#logEndOffset, baseOffset)
    this.#lateAppendMs = Math.max(this.#lateAppendMs, lateAppendMs)
    const producer = producerOf(batch)
    this.#epochs.assign(epoch, baseOffset)
    if (readProducerId(batch) >= 0) this.#updateProducer(producer, batch, baseOffset, this.#parts.time.atMost())
    this.#producers.updatePriorities(batch)
    this.#logEndOffset = readLastOffset(batch) + 1
    this.#writer.add(this.#parts.tail.add(batch, baseOffset))
  }

  #reserveUseOf(batch: Buffer): ReserveUse | undefined {
    if (batch.length >= BATCH_HEADER_BYTES && isControl(readAttributes(batch))) return 'progress'
    return this.#listener.isNeededFollower === true ? 'records' : undefined
  }

  /** `producer` is undefined for a marker. */
  #updateProducer(producer: ProducerBatch | undefined, batch: Buffer, baseOffset: number, nowMs: number): void {
    if (producer !== undefined) this.#producers.update(producer, baseOffset, nowMs, this.#writer.storedOffset)
    this.#producers.updateTransactions(batch, nowMs, this.#writer.syncedOffset)
  }

  /** Returns the log's largest leader epoch at or below `epoch` (-1 if none) and that epoch's end offset. */
  epochEnd(epoch: number): { readonly epoch: number; readonly endOffset: number } {
    return this.#epochs.endOf(epoch, this.logStartOffset, this.#logEndOffset)
  }

  /** Throws `OFFSET_OUT_OF_RANGE` unless `offset` is between the log start offset and the log end offset, inclusive. */
  checkOffset(offset: number): void {
    checkOffsetIn(this, offset, this.logStartOffset)
  }

  /**
   * Like `read`, but synchronous and from the tail cache only. Returns undefined on a cache miss. With a `loan`, the batches are valid only
   * until it ends. See also `retainsTooMuch`.
   */
  readCached(offset: number, maxBytes: number, endOffset: number, loan?: Loan): Buffer[] | undefined {
    this.checkOffset(offset)
    if (offset >= Math.min(endOffset, this.#logEndOffset)) return []
    return this.#parts.tail.read(offset, maxBytes, endOffset, loan)
  }

  /**
   * Reads whole batches, starting with the one that contains `offset`. Only batches that end below `endOffset` are returned, and the first
   * one may exceed `maxBytes`. Returns an empty array if there is no such batch. Throws `OFFSET_OUT_OF_RANGE` for an offset outside the
   * log, or `CORRUPT_LOG` for invalid lengths, offsets or epochs.
   *
   * Checksums are normally verified by the reader. A reader that received a corrupt batch retries with `isSuspect`, which bypasses the
   * cache and verifies the checksums here.
   */
  async read(offset: number, maxBytes: number, endOffset: number, isSuspect = false): Promise<Buffer[]> {
    const cached = this.readCached(offset, maxBytes, endOffset)
    if (cached !== undefined && !isSuspect) return retainsTooMuch(cached) ? cached.map(detachSlice) : cached
    if (offset >= this.#writer.storedOffset) await this.storeJournaled()
    return this.#retryOnSegmentRemoval((end, sparseBelow) =>
      this.#readFromDisk({ offset, maxBytes, endOffset: Math.min(endOffset, end), sparseBelow, checkCrc: isSuspect }),
    ).catch((error: unknown) => {
      // Report `OFFSET_OUT_OF_RANGE` instead if the log start offset advanced past `offset` during the read.
      this.checkOffset(offset)
      throw error
    })
  }

  async #readFromDisk(range: ReadRange): Promise<Buffer[]> {
    if (range.offset >= range.endOffset) return []
    const segments = this.#segments.all
    const first = segments.findLastIndex((segment) => segment.baseOffset <= range.offset)
    const from = segments.slice(Math.max(0, first))
    for (const [at, segment] of from.entries()) {
      const found = await segment.read(range, this.#config.indexIntervalBytes)
      if (found !== undefined) return [this.#validateEpochs(found, segment.path)]
      const next = from[at + 1]
      if (next === undefined || next.baseOffset > range.endOffset) return []
      if (next.baseOffset > range.sparseBelow)
        throw new TidemarkError(
          'CORRUPT_LOG',
          `${segment.path} ends before offset ${range.offset}, the next segment begins at ${next.baseOffset}`,
        )
    }
    return []
  }

  /**
   * Validates the batches' leader epochs, which the checksum does not cover, against the leader epoch cache. Returns the batches before the
   * first mismatch.
   */
  #validateEpochs(batches: Buffer, path: string): Buffer {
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

  /** The aborted transactions that overlap the offsets from `from` up to `endOffset`, in the order of their markers. */
  async findAborted(from: number, endOffset: number): Promise<AbortedTransaction[]> {
    const location = { files: this.#parts.files, directory: this.directory }
    return this.#retryOnSegmentRemoval(async () => this.transactions?.aborted.find(location, from, endOffset) ?? []).catch(
      (error: unknown) => {
        // The files of a closed or deleted log may be gone, which is not corruption.
        throw this.#ended ?? error
      },
    )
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
    // Timestamp lookups read only the segment files. With durability `none`, consumers can see records that are not written yet, so flush
    // those records first.
    const visibleEnd = Math.min(endOffset, this.#logEndOffset)
    if (this.writtenOffset < visibleEnd) await this.#writer.whenFlushed(visibleEnd)
    if (this.#writer.storedOffset < visibleEnd) await this.storeJournaled()
    for (;;) {
      const found = await this.#retryOnSegmentRemoval((end, sparseBelow) =>
        find({ startOffset: this.logStartOffset, endOffset: Math.min(endOffset, end), sparseBelow }),
      )
      // Retry if the record was deleted during the lookup. Each retry starts at a higher log start offset.
      if (found === undefined || found.offset >= this.logStartOffset) return found
    }
  }

  /** Runs `work`, and retries if it fails after retention or compaction has removed a segment. */
  async #retryOnSegmentRemoval<T>(work: (storedOffset: number, sparseBelow: number) => Promise<T>): Promise<T> {
    for (;;) {
      const { removalCount } = this.#segments
      try {
        return await work(this.#writer.storedOffset, this.#segments.compaction.sparseBelow)
      } catch (error) {
        if (this.#segments.removalCount !== removalCount) continue
        if (TidemarkError.is(error) && error.code === 'CORRUPT_LOG') this.damaged(error)
        throw asStorageError(error, this.directory)
      }
    }
  }

  /**
   * Makes all offsets below `endOffset` durable, by default everything appended so far. Rejects if the fsync fails or the appends are
   * rolled back.
   */
  flush(endOffset: number = this.#logEndOffset): Promise<void> {
    return this.#writer.whenFlushed(endOffset)
  }

  /** Writes the batches that are only in the journal to the segment. Rejects with `DISK_FULL` if they do not fit. */
  async storeJournaled(): Promise<void> {
    if (this.#writer.journaledBytes > 0) await this.#writer.store()
  }

  /**
   * Advances the log start offset to `offset`, at most to the log end, and deletes the segments entirely below it. Returns the new log
   * start offset.
   */
  async deleteRecordsBefore(offset: number): Promise<number> {
    if (this.#ended !== undefined) throw this.#ended
    await this.#retention.deleteBefore(offset)
    return this.logStartOffset
  }

  /** Time-based maintenance for every replica: expires idle producers and rolls the active segment if it is old enough. */
  async expireAndRoll(): Promise<void> {
    if (this.#ended !== undefined) throw this.#ended
    this.#producers.expire(this.#parts.time.atLeast() ?? 0)
    this.#producers.priorities.keep(this.logStartOffset, this.#logEndOffset)
    await this.#retention.roll()
  }

  /**
   * Runs `expireAndRoll`, then deletes the segments below `highWatermark` and `limit` that exceed the retention limits and returns their
   * count. Only the leader calls this; followers adopt its log start offset.
   */
  async applyRetention(highWatermark: number, limit = highWatermark): Promise<number> {
    await this.expireAndRoll()
    return this.#retention.apply(highWatermark, limit)
  }

  /** Returns the offset below which retention under `config` would delete records if its limits were multiplied by `share`. */
  retentionOffset(highWatermark: number, share: number, config: TopicConfig = this.#config): Promise<number> {
    return this.#retention.offsetAt(highWatermark, share, config)
  }

  /** Writes a checkpoint, which reduces the amount of data that recovery has to scan. */
  checkpoint(): Promise<void> {
    return this.#writer.checkpoint()
  }

  /**
   * Whether the records below `offset` have reached, or nearly reached, the retention limits, so that other replicas may have deleted them.
   * Undefined while cluster time is unknown.
   */
  isOutdatedBelow(offset: number): Promise<boolean | undefined> {
    return this.#retention.isOutdatedBelow(offset)
  }

  /** Flushes the log, writes a checkpoint for a fast restart, and releases the files. If the disk has failed, only releases the files. */
  async close(): Promise<void> {
    if (this.#ended !== undefined) return
    this.#ended = new TidemarkError('SHUTTING_DOWN', undefined, { outcome: 'failed' })
    try {
      await this.#compactor.stop()
      if (this.#parts.health.failure !== undefined) return
      await this.flush()
      await this.storeJournaled()
      if (this.#segments.isCheckpointDue) await this.checkpoint()
    } catch (error) {
      if (this.#parts.health.failure === undefined) throw error
    } finally {
      await this.#releaseFiles()
    }
  }

  /** Releases the files without writing anything more. Used before the directory is deleted. */
  async abandon(): Promise<void> {
    this.#ended ??= new TidemarkError('UNKNOWN_TOPIC_ID', `topic ${this.topic} was deleted`, { outcome: 'failed' })
    this.#writer.stop(this.#ended)
    this.undoFrom(this.flushedOffset, this.#ended)
    await this.#releaseFiles()
  }

  /** Handles a disk failure: stops writing and rolls back all appends that are not durable. */
  storageFailed(error: TidemarkError): void {
    this.#writer.stop(error)
    this.undoFrom(this.flushedOffset, error)
  }

  /** Verifies about `maxBytes` of durable data, starting at `cursor`, and reports any corruption. */
  scrub(cursor: ScrubCursor, maxBytes: number): Promise<ScrubStep> {
    return scrubStep({ log: this, segments: this.#segments.all }, cursor, maxBytes)
  }

  /** Reports corruption of durable data. Ignored once the log is closed or deleted, because its files may then change legitimately. */
  damaged(error: TidemarkError): void {
    if (this.#ended === undefined) this.#parts.noteDamage(this, error)
  }

  /** Notifies the listener that the written offset (`hasWritten`), the flushed offset or the log start offset advanced. */
  notifyProgress(hasWritten: boolean): void {
    if (hasWritten) this.#parts.noteDirty(this)
    this.#listener.advanced()
  }

  /** Rolls back every append at or above `offset`. */
  undoFrom(offset: number, error: TidemarkError): void {
    this.#writer.undo(offset, error)
    if (this.#logEndOffset === offset) return
    this.#logEndOffset = offset
    this.#wideGaps = gapsBelow(this.#wideGaps, offset)
    this.#producers.truncate(offset)
    this.#epochs.truncateFromEnd(offset)
    this.#parts.tail.truncate(offset)
    this.#listener.undone(offset, error)
  }

  async #releaseFiles(): Promise<void> {
    await this.#compactor.stop()
    await this.#writer.whenIdle()
    this.#parts.tail.clear()
    this.#parts.pool.ended = this.#ended
    for (const segment of this.#segments.all) segment.forgetFiles()
  }
}
