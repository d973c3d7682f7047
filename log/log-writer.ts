/**
 * Writes and syncs the batches of one log.
 *
 * The write loop takes the queued batches and writes them with one call, either directly to the active segment or to the data directory's
 * journal. Journaled batches stay in memory until they are stored in the segment. Jobs that change the set of files (`run`) execute between
 * two writes, so they never see a partial write. Journal writes continue while the loop stores batches, checkpoints or applies retention.
 *
 * ```
 * syncedOffset <= storedOffset                            in the segment files: durable, and in the page cache
 * flushedOffset <= writtenOffset <= end of the queue      in the segment files or the journal: durable, and in the page cache
 * ```
 *
 * `#isWriting` changes synchronously with the decision to start or stop the loop, never after an `await`. A caller therefore sees either a
 * running loop that will check the queue again, or no loop.
 */
import { TidemarkError } from '../protocol/errors.ts'
import { isCompacted, type TopicConfig } from '../protocol/settings/topic-config.ts'
import { isOutOfFiles } from '../runtime/runtime.ts'
import { asStorageError, isDiskBroken, isDiskFull, outOfFiles } from './directory/directory-health.ts'
import { isProgressTopic, RESERVE_SEGMENT_BYTES, type ReserveUse } from './directory/reserve.ts'
import { directoryName, LOG_SUFFIX, segmentName } from './file-names.ts'
import { FlushWaiters } from './flush-waiters.ts'
import type { JournalSource } from './journal/journal.ts'
import type { LogParts } from './log-parts.ts'
import type { LogSegments } from './segments/log-segments.ts'
import { RELATIVE_OFFSET_MAX, type Segment } from './segments/segment.ts'
import { SegmentWriter } from './segments/segment-writer.ts'
import type { CachedBatch } from './tail-cache.ts'

/** Maximum size of one write: large enough to keep the disk busy, and small enough not to delay the next fsync. */
const WRITE_BYTES_MAX = 8 * 1024 * 1024

/** A larger write bypasses the journal, because writing it twice would cost more than its own fsync. */
const JOURNAL_WRITE_BYTES_MAX = 256 * 1024

/** The cost of a durable write up to this size is its fsync, which is cheaper in the journal. */
const TINY_WRITE_BYTES = 4096

/** Journaled batches are stored in the segment once they reach this size. */
const JOURNALED_BYTES_MAX = 512 * 1024
/** The same for their number. Many small batches in memory prolong garbage collections. */
const JOURNALED_BATCHES_MAX = 64

/** Bytes between checkpoints, which roughly bounds how much recovery has to scan. */
const CHECKPOINT_EVERY_BYTES = 64 * 1024 * 1024

/** The members of `PartitionLog` that its writer uses. */
export interface WriterOwner {
  readonly topic: string
  readonly directory: string
  readonly config: TopicConfig
  readonly lateAppendMs: number
  notifyProgress(hasWritten: boolean): void
  undoFrom(offset: number, error: TidemarkError): void
  damaged(error: TidemarkError): void
}

export class LogWriter implements JournalSource {
  /** The name of the log's directory. */
  readonly name: string
  readonly #log: WriterOwner
  readonly #parts: LogParts
  readonly #segments: LogSegments
  readonly #file: SegmentWriter
  #writtenOffset: number
  #flushedOffset: number
  /** One past the last record that bypassed the journal. Only an fsync of the segment makes it durable. */
  #directOffset: number
  /** One past the last record that is durable in the journal. */
  #journalSyncedOffset = 0
  #queue: CachedBatch[] = []
  #queuedBytes = 0
  /** The batches from `storedOffset` to `writtenOffset`. The journal has fixed their place at the end of the active segment. */
  #journaled: CachedBatch[] = []
  #journaledBytes = 0
  readonly #jobs: (() => Promise<void>)[] = []
  /** Wakes `whileJournaling`. */
  #onQueued: (() => void) | undefined
  #isWriterDue = false
  #isWriting = false
  #isStopped = false
  /** Set while appends are temporarily rejected because no file descriptor was available. */
  #backoff: { readonly error: TidemarkError; readonly endsMs: number } | undefined
  readonly #flushWaiters = new FlushWaiters()
  #idleWaiters: PromiseWithResolvers<void>[] = []

  constructor(log: WriterOwner, parts: LogParts, segments: LogSegments, endOffset: number) {
    this.name = directoryName(log.directory)
    this.#log = log
    this.#parts = parts
    this.#segments = segments
    this.#writtenOffset = this.#flushedOffset = this.#directOffset = endOffset
    const owner = {
      log,
      needsSync: () => this.#file.syncedOffset < this.#directOffset && this.#isFlushDue(),
      synced: () => this.#updateFlushed(),
      idle: () => this.#settle(),
    }
    this.#file = new SegmentWriter(owner, parts, segments, endOffset)
  }

  /** One past the last record written to the page cache. */
  get writtenOffset(): number {
    return this.#writtenOffset
  }

  /** One past the last durable record. */
  get flushedOffset(): number {
    return this.#flushedOffset
  }

  /** Size of the batches that are queued but not yet written, in bytes. */
  get queuedBytes(): number {
    return this.#queuedBytes
  }

  /** One past the last record in the segment files. Later records can be read only from the tail cache. */
  get storedOffset(): number {
    return this.#file.storedOffset
  }

  /** One past the last record that is durable in the segment files. The next checkpoint is at this offset or later. */
  get syncedOffset(): number {
    return this.#file.syncedOffset
  }

  /** Size of the batches that are in the journal but not yet in the segment, in bytes. */
  get journaledBytes(): number {
    return this.#journaledBytes
  }

  /** The size at which a segment is sealed, and up to which compaction merges segments. */
  get segmentBytes(): number {
    const { config, topic } = this.#log
    return this.#parts.health.isFull && isProgressTopic(topic) ? Math.min(config.segmentBytes, RESERVE_SEGMENT_BYTES) : config.segmentBytes
  }

  /** Throws if the log cannot accept appends: the disk is full or has failed, or the process recently ran out of file descriptors. */
  checkWritable(use: ReserveUse | undefined, bytes: number): void {
    const { health } = this.#parts
    health.checkWritable(health.isFull && isProgressTopic(this.#log.topic) ? 'progress' : use, bytes)
    if (this.#backoff === undefined) return
    if (this.#parts.runtime.clock.monotonic() < this.#backoff.endsMs) throw this.#backoff.error
    this.#backoff = undefined
  }

  /** Queues a batch. Batches queued in the same event loop iteration are written together. */
  add(batch: CachedBatch): void {
    this.#queue.push(batch)
    this.#queuedBytes += batch.buffer.length
    this.#parts.health.queued(batch.buffer.length)
    this.#onQueued?.()
    this.#wakeWriter()
  }

  /**
   * Runs `job` between two writes, when the segment files are durable up to `storedOffset`. That is all written data, unless the disk has
   * no space for the journaled batches. The job still runs then, because it may free space.
   */
  run(job: () => Promise<void>): Promise<void> {
    return this.#enqueue(() => this.#runSynced(job))
  }

  /** Writes a checkpoint that covers the data written so far. Unlike `run`, it does not delay appends that can use the journal. */
  checkpoint(): Promise<void> {
    return this.#enqueue(() => this.#checkpoint())
  }

  /**
   * Runs a `job` that only reads the segments, which end at `storedOffset` and do not change meanwhile. Unlike `run`, it needs no fsync and
   * does not delay appends that can use the journal.
   */
  inspect(job: () => Promise<void>): Promise<void> {
    return this.#enqueue(() => this.#inspect(job))
  }

  /** Evaluates `isNeeded` like `inspect`, and then runs `job` like `run`. They are queued together, so that `whenIdle` waits for both. */
  runIf(isNeeded: () => Promise<boolean>, job: () => Promise<void>): Promise<void> {
    return this.#enqueue(async () => {
      if (await this.#inspect(isNeeded)) await this.#runSynced(job)
    })
  }

  #inspect<T>(job: () => Promise<T>): Promise<T> {
    return this.whileJournaling(this.#storeUnlessFull().then(job))
  }

  #checkpoint(): Promise<void> {
    return this.whileJournaling(this.#runSynced(() => this.#segments.checkpoint(this.storedOffset)))
  }

  async #runSynced(job: () => Promise<void>): Promise<void> {
    // A job can be queued after the log has released its files. The directory may then belong to another log.
    const { ended } = this.#parts.pool
    if (ended !== undefined) throw ended
    await this.#storeUnlessFull()
    await this.#syncAndRelease()
    await job()
  }

  #storeUnlessFull(): Promise<void> {
    return this.#storeJournaled().catch((error: unknown) => {
      if (!isDiskFull(error)) throw error
    })
  }

  /** Stores the batches that have been journaled so far in the segment, without syncing it. */
  store(): Promise<void> {
    return this.#enqueue(() => this.whileJournaling(this.#storeJournaled()))
  }

  /** Makes the journaled batches durable in the segment. Writes continue during the fsync. */
  async release(): Promise<void> {
    if (this.#isStopped) return
    await this.store()
    await this.#file.whenSynced()
  }

  async #enqueue(job: () => Promise<void>): Promise<void> {
    const { health } = this.#parts
    const { directory } = this.#log
    const done = Promise.withResolvers<void>()
    const checked = async (): Promise<void> => {
      health.checkNotFailed()
      await job()
    }
    this.#jobs.push(() => checked().then(done.resolve, done.reject))
    this.#wakeWriter()
    try {
      await done.promise
    } catch (error) {
      if (isDiskFull(error)) throw health.markFull(error)
      if (TidemarkError.is(error) && error.code === 'CORRUPT_LOG') this.#log.damaged(error)
      if (isDiskBroken(error)) health.fail(`${directory}: changing the files of the log failed`, error)
      throw asStorageError(error, directory)
    }
  }

  /** Seals the active segment and starts a new one. Call it only from a `run` job or between two writes. */
  async roll(): Promise<Segment> {
    await this.#flushAll()
    return this.#segments.roll(this.storedOffset, this.#log.config.indexIntervalBytes)
  }

  isRollDueByAge(): boolean {
    const { config } = this.#log
    const firstAppendMs = this.#segments.active?.firstAppendMs
    // The active segment is never compacted, so it must roll within `max.compaction.lag.ms`.
    const ageMaxMs = isCompacted(config) ? Math.min(config.segmentMs, config.maxCompactionLagMs) : config.segmentMs
    return firstAppendMs !== undefined && this.#parts.time.atMost() - firstAppendMs > ageMaxMs
  }

  /** Syncs without delay and resolves when all offsets below `offset` are durable. Rejects if any of them is rolled back. */
  whenFlushed(offset: number): Promise<void> {
    if (offset <= this.#flushedOffset) return Promise.resolve()
    if (this.#parts.health.failure !== undefined) return Promise.reject(this.#parts.health.failure)
    const flushed = this.#flushWaiters.add(offset)
    this.syncSoon()
    return flushed
  }

  /** Starts an fsync of the written data, regardless of the durability setting. */
  syncSoon(): void {
    if (this.#file.syncedOffset < this.#directOffset) this.#file.syncSoon()
    if (this.#writtenOffset > Math.max(this.#flushedOffset, this.#directOffset)) this.#parts.journal.syncSoon()
  }

  /** Discards the queue and rolls back writes at or above `offset`. */
  undo(offset: number, error: TidemarkError): void {
    this.#queue = []
    this.#parts.health.dequeued(this.#queuedBytes)
    this.#queuedBytes = 0
    this.#writtenOffset = Math.min(this.#writtenOffset, offset)
    this.#flushWaiters.rejectAbove(offset, error)
  }

  /** Stops writing and syncing, and ignores the result of any write or fsync in progress. Queued jobs still run. */
  stop(error: TidemarkError): void {
    this.#isStopped = true
    this.#file.stop(this.#flushedOffset, error)
    this.undo(this.#flushedOffset, error)
    this.#settle()
  }

  /** Resolves when no work is pending and the file has been released. */
  async whenIdle(): Promise<void> {
    while (this.#isWriting || this.#file.isSyncing || this.#jobs.length > 0 || this.#queue.length > 0) {
      const waiter = Promise.withResolvers<void>()
      this.#idleWaiters.push(waiter)
      await waiter.promise
    }
    this.#file.releaseFile()
  }

  #wakeWriter(): void {
    if (this.#isWriterDue || this.#isWriting) return
    this.#isWriterDue = true
    this.#parts.runtime.timers.nextTurn(() => {
      this.#isWriterDue = false
      if (this.#isWriting) return
      this.#isWriting = true
      void this.#writeLoop()
    })
  }

  async #writeLoop(): Promise<void> {
    for (;;) {
      const job = this.#jobs.shift()
      if (job !== undefined) await job()
      else if (this.#queue.length > 0 && !this.#isStopped) await this.#writeNext()
      else break
    }
    this.#isWriting = false
    this.#settle()
  }

  async #writeNext(): Promise<void> {
    try {
      const active = this.#segmentForJournal()
      const isJournaled = active !== undefined && (await this.#writeToJournal(active))
      if (!isJournaled) await this.#writeDirectly()
      else if (this.#needsCheckpoint() && !this.#isStopped) await this.#checkpoint()
      else if (this.#journaledBytes >= JOURNALED_BYTES_MAX || this.#journaled.length >= JOURNALED_BATCHES_MAX)
        await this.whileJournaling(this.#storeJournaled())
    } catch (error) {
      if (!this.#isStopped) await this.#writeFailed(error)
    }
  }

  /**
   * Journals the queued batches until `work` has ended, and then settles like it. `work` must not replace the active segment. Without this,
   * one log's file I/O would delay every request that includes it, and a follower's whole fetch. Call it only from the write loop or a job.
   */
  async whileJournaling<T>(work: Promise<T>): Promise<T> {
    const state = { hasEnded: false }
    const ended = (): void => {
      state.hasEnded = true
      this.#onQueued?.()
    }
    work.then(ended, ended)
    while (!state.hasEnded) {
      const active = this.#queue.length > 0 && !this.#isStopped ? this.#segmentForJournal() : undefined
      const isJournaled = active !== undefined && (await this.#writeToJournal(active))
      if (!isJournaled && !state.hasEnded) await new Promise<void>((resolve) => (this.#onQueued = resolve))
    }
    this.#onQueued = undefined
    return work
  }

  /** Returns the active segment if the whole queue can be journaled: it is small, and will go to that segment with no roll or new gaps. */
  #segmentForJournal(): Segment | undefined {
    const { active } = this.#segments
    if (active?.active === undefined || this.#queuedBytes > JOURNAL_WRITE_BYTES_MAX) return undefined
    // The journal is a second copy, which could take the whole reserve.
    if (this.#parts.health.isFull) return undefined
    const fits =
      active.sizeBytes + this.#journaledBytes + this.#queuedBytes <= this.#log.config.segmentBytes &&
      isWithin(active, this.#queue[0] as CachedBatch) &&
      isWithin(active, this.#queue.at(-1) as CachedBatch)
    if (!fits || this.#segments.hasUncheckpointedGaps) return undefined
    const isTiny = this.#queuedBytes <= TINY_WRITE_BYTES && this.#log.config.durability === 'fsync'
    return this.#parts.journal.accepts(this, isTiny) && !this.isRollDueByAge() ? active : undefined
  }

  /** Writes the queue to the journal. Returns false if the journal could not write it. */
  #writeToJournal(segment: Segment): Promise<boolean> {
    const batches = [...this.#queue]
    const endOffset = (batches.at(-1) as CachedBatch).lastOffset + 1
    return new Promise((resolve) => {
      this.#parts.journal.append(this, {
        target: `${this.name}/${segmentName(segment, LOG_SUFFIX)}/${this.#parts.logId}`,
        position: segment.sizeBytes + this.#journaledBytes,
        data: batches.map(({ buffer }) => buffer),
        written: () => {
          resolve(true)
          if (!this.#isStopped) this.#noteJournaled(segment, batches)
        },
        synced: () => {
          this.#journalSyncedOffset = endOffset
          this.#updateFlushed()
        },
        failed: () => resolve(false),
      })
    })
  }

  #noteJournaled(segment: Segment, batches: readonly CachedBatch[]): void {
    for (const batch of batches) this.#journaled.push(batch)
    this.#journaledBytes += this.#dequeue(segment, batches)
    segment.firstAppendMs ??= this.#parts.time.atMost()
    if (this.#isFlushDue()) this.#parts.journal.syncSoon()
    this.#log.notifyProgress(true)
  }

  /** Writes the journaled batches to the segment. They are kept if that fails, because they may have been acknowledged. */
  async #storeJournaled(): Promise<void> {
    if (this.#journaled.length === 0 || this.#isStopped) return
    const segment = this.#segments.active as Segment
    const [batches, bytes] = [[...this.#journaled], this.#journaledBytes]
    await this.#file.write(segment, batches)
    if (this.#isStopped) return
    this.#file.noteStored(segment, batches, bytes)
    this.#journaled.splice(0, batches.length)
    this.#journaledBytes -= bytes
    this.#log.notifyProgress(true)
  }

  async #writeDirectly(): Promise<void> {
    if (this.#journaled.length > 0) await this.#storeJournaled()
    // If other logs are waiting for a file descriptor, sync and release this log's file first. Under constant load it would never become
    // idle, and they would starve.
    if (this.#parts.pool.hasWaiters) await this.#flushAll()
    if (this.#isStopped) return
    const segment = await this.#segmentFor(this.#queue[0] as CachedBatch)
    // The log may have been deleted, or the disk may have failed, while the segment was being prepared.
    if (this.#isStopped || this.#queue.length === 0) return
    const group = this.#takeGroup(segment)
    await this.#file.write(segment, group)
    if (this.#isStopped) return
    const bytes = this.#dequeue(segment, group)
    this.#directOffset = this.#writtenOffset
    this.#file.noteStored(segment, group, bytes)
    this.#log.notifyProgress(true)
  }

  /** Removes written batches from the queue, and returns their size. */
  #dequeue(segment: Segment, batches: readonly CachedBatch[]): number {
    let bytes = 0
    for (const { buffer } of batches) bytes += buffer.length
    this.#queue.splice(0, batches.length)
    this.#queuedBytes -= bytes
    this.#parts.health.dequeued(bytes)
    this.#writtenOffset = (batches.at(-1) as CachedBatch).lastOffset + 1
    segment.lateAppendMs = Math.max(segment.lateAppendMs, this.#log.lateAppendMs)
    return bytes
  }

  /** Returns the segment to which batch `next` must be written, rolling the active segment if necessary. */
  async #segmentFor(next: CachedBatch): Promise<Segment> {
    const { config } = this.#log
    const active = await this.#segments.prepareActive(this.#writtenOffset, config.indexIntervalBytes)
    const isFull = active.sizeBytes > 0 && active.sizeBytes + next.buffer.length > this.segmentBytes
    const isOffsetSpanFull = next.lastOffset - active.baseOffset > RELATIVE_OFFSET_MAX
    if (isFull || isOffsetSpanFull || this.isRollDueByAge()) return this.#startingFor(next, await this.roll())
    if (this.#needsCheckpoint()) {
      await this.#flushAll()
      await this.#segments.checkpoint(this.storedOffset)
    }
    return this.#startingFor(next, active)
  }

  /**
   * Returns the segment `active` if the offsets of batch `next` fit its index, which stores 31-bit relative offsets. A compaction gap in
   * the leader's log can be too wide for that. `active` is then empty, and is replaced with a segment that starts at `next`.
   */
  async #startingFor(next: CachedBatch, active: Segment): Promise<Segment> {
    if (isWithin(active, next)) return active
    await this.#flushAll()
    return this.#segments.replaceEmptyActive(next.baseOffset)
  }

  /** Selects the batches for the next write: at least one, and as many as fit in the segment. */
  #takeGroup(segment: Segment): CachedBatch[] {
    const maxBytes = Math.min(this.segmentBytes - segment.sizeBytes, WRITE_BYTES_MAX)
    let bytes = 0
    let count = 0
    for (const { buffer, lastOffset } of this.#queue) {
      bytes += buffer.length
      if (count > 0 && (bytes > maxBytes || lastOffset - segment.baseOffset > RELATIVE_OFFSET_MAX)) break
      count++
    }
    return count === this.#queue.length ? [...this.#queue] : this.#queue.slice(0, count)
  }

  #needsCheckpoint(): boolean {
    return this.#segments.bytesSinceCheckpoint > CHECKPOINT_EVERY_BYTES || this.#segments.hasUncheckpointedGaps
  }

  /** Whether a write must be synced immediately: with durability `fsync`, or if a caller is waiting. */
  #isFlushDue(): boolean {
    return this.#log.config.durability === 'fsync' || !this.#flushWaiters.isEmpty
  }

  /** Advances the flushed offset after an fsync. Journaled records count only if the records before them are durable too. */
  #updateFlushed(): void {
    const { syncedOffset } = this.#file
    const offset = syncedOffset < this.#directOffset ? syncedOffset : Math.max(syncedOffset, this.#journalSyncedOffset)
    if (offset <= this.#flushedOffset || this.#isStopped) return
    this.#flushedOffset = offset
    this.#flushWaiters.reached(offset)
    this.#log.notifyProgress(false)
  }

  /** Makes all written data durable in the segment. Call it only from the write loop. */
  async #flushAll(): Promise<void> {
    await this.#storeJournaled()
    await this.#syncAndRelease()
  }

  /** Syncs the segment and releases its file, so that a log waiting for a file descriptor does not have to wait for the background fsync. */
  async #syncAndRelease(): Promise<void> {
    await this.#file.whenSynced()
    // Keep the file open while an fsync is running. After a failure, an fsync of rolled-back data may still be in progress.
    if (!this.#file.isSyncing) this.#file.releaseFile()
    // After a failure, `whenSynced` resolves without an fsync. No checkpoint may follow, because a replay skips the bytes that it covers.
    this.#parts.health.checkNotFailed()
  }

  /** Called when the write loop or an fsync ends, and on `stop`. Once both are idle, it resolves `whenIdle`. */
  #settle(): void {
    if (this.#isWriting || this.#file.isSyncing) return
    this.#file.rest()
    if (this.#idleWaiters.length === 0) return
    const waiters = this.#idleWaiters
    this.#idleWaiters = []
    for (const waiter of waiters) waiter.resolve()
  }

  /**
   * Handles a failed write; none of its batches count as written. After a full disk, a lack of file descriptors or corruption, the appends
   * are rolled back and the data directory stays in service. Any other error marks the directory as failed.
   */
  async #writeFailed(error: unknown): Promise<void> {
    const { health } = this.#parts
    const { directory } = this.#log
    if (health.failure !== undefined) return
    if (TidemarkError.is(error) && error.code === 'CORRUPT_LOG') {
      this.#log.undoFrom(this.#writtenOffset, error)
      this.#log.damaged(error)
    } else if (isOutOfFiles(error)) {
      this.#backOff(outOfFiles(error, directory))
    } else if (isDiskFull(error)) {
      this.#log.undoFrom(this.#writtenOffset, health.markFull(error))
      await this.#file.truncateTornWrite()
    } else {
      health.fail(`${directory}: writing failed`, error)
    }
  }

  /**
   * Handles a lack of file descriptors: rolls back the queued appends and rejects new ones for a while. Without this backoff, a follower
   * would immediately fetch the same batches again.
   */
  #backOff(error: TidemarkError): void {
    const { runtime, pool } = this.#parts
    runtime.log.warn('files.exhausted', { directory: this.#log.directory, error: error.message })
    pool.closeIdleFiles()
    this.#backoff = { error, endsMs: runtime.clock.monotonic() + (error.retryAfterMs ?? 0) }
    this.#log.undoFrom(this.#writtenOffset, error)
  }
}

/** Whether the batch's offsets fit the segment's indexes, which store 31-bit relative offsets. */
function isWithin(segment: Segment, batch: CachedBatch): boolean {
  return batch.baseOffset >= segment.baseOffset && batch.lastOffset - segment.baseOffset <= RELATIVE_OFFSET_MAX
}
