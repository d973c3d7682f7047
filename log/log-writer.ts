/**
 * Writes and syncs the batches of one log.
 *
 * The write loop writes the queued batches with one call. The sync loop runs one fsync at a time, and each covers the data written before
 * it started. The loops overlap, so writes continue during an fsync. Jobs that change the set of files (`run`) execute between two writes,
 * so they never see a partial write.
 *
 * ```
 * flushedOffset <= writtenOffset <= end of the queue
 * durable          in the page cache
 * ```
 *
 * `#isWriting` and `#isSyncing` change synchronously with the decision to start or stop a loop, never after an `await`. A caller therefore
 * sees either a running loop that will check the queue again, or no loop.
 */
import { TidemarkError } from '../protocol/errors.ts'
import { isCompacted, type TopicConfig } from '../protocol/topic-config.ts'
import { createDeferred, type Deferred } from '../runtime/deferred.ts'
import { invariant } from '../runtime/invariant.ts'
import { isOutOfFiles } from '../runtime/runtime.ts'
import { asStorageError, isDiskBroken, isDiskFull, outOfFiles } from './directory-health.ts'
import type { FileLease } from './file-pool.ts'
import type { LogParts } from './log-parts.ts'
import type { LogSegments } from './log-segments.ts'
import { RELATIVE_OFFSET_MAX, type Segment } from './segment.ts'
import type { CachedBatch } from './tail-cache.ts'

/** Maximum size of one write: large enough to keep the disk busy, and small enough not to delay the next fsync. */
const WRITE_BYTES_MAX = 8 * 1024 * 1024

/**
 * With durability `replicated` or `none`, a log is synced about once a second, or immediately once it has this many unsynced bytes. This
 * bounds the data lost if all replicas crash.
 */
const BACKGROUND_FLUSH_BYTES = 1024 * 1024

/** Bytes between checkpoints, which roughly bounds how much recovery has to scan. */
const CHECKPOINT_EVERY_BYTES = 64 * 1024 * 1024

/** The members of `PartitionLog` that its writer uses. */
export interface WriterOwner {
  readonly directory: string
  readonly config: TopicConfig
  readonly lateAppendMs: number
  notifyProgress(hasWritten: boolean): void
  undoFrom(offset: number, error: TidemarkError): void
  damaged(error: TidemarkError): void
}

interface FlushWaiter extends Deferred<void> {
  readonly offset: number
}

export class LogWriter {
  readonly #log: WriterOwner
  readonly #parts: LogParts
  readonly #segments: LogSegments
  #writtenOffset: number
  #flushedOffset: number
  #queue: CachedBatch[] = []
  #queuedBytes = 0
  #unflushedBytes = 0
  readonly #jobs: (() => Promise<void>)[] = []
  #isWriterDue = false
  #isWriting = false
  #isSyncing = false
  #isStopped = false
  /** Set while appends are temporarily rejected because no file descriptor was available. */
  #backoff: { readonly error: TidemarkError; readonly endsMs: number } | undefined
  /**
   * The file being written. It stays open while it has unsynced data, so that the same handle writes and syncs it. If another log needs the
   * file descriptor, the fsync starts immediately.
   */
  #lease: { readonly segment: Segment; readonly lease: FileLease } | undefined
  #flushWaiters: FlushWaiter[] = []
  #idleWaiters: Deferred<void>[] = []

  constructor(log: WriterOwner, parts: LogParts, segments: LogSegments, endOffset: number) {
    this.#log = log
    this.#parts = parts
    this.#segments = segments
    this.#writtenOffset = endOffset
    this.#flushedOffset = endOffset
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

  /** Throws if the log cannot accept appends: the disk is full or has failed, or the process recently ran out of file descriptors. */
  checkWritable(): void {
    this.#parts.health.checkWritable()
    if (this.#backoff === undefined) return
    if (this.#parts.runtime.clock.monotonic() < this.#backoff.endsMs) throw this.#backoff.error
    this.#backoff = undefined
  }

  /** Queues a batch. Batches queued in the same event loop iteration are written together. */
  add(batch: CachedBatch): void {
    this.#queue.push(batch)
    this.#queuedBytes += batch.buffer.length
    this.#wakeWriter()
  }

  /** Runs `job` between two writes, after all written data is durable. */
  async run(job: () => Promise<void>): Promise<void> {
    const { health } = this.#parts
    const { directory } = this.#log
    const done = createDeferred<void>()
    this.#jobs.push(() => this.#runJob(job).then(done.resolve, done.reject))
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

  async #runJob(job: () => Promise<void>): Promise<void> {
    this.#parts.health.checkNotFailed()
    await this.#flushAll()
    await job()
  }

  /** Seals the active segment and starts a new one. Call it only from a `run` job or between two writes. */
  async roll(): Promise<Segment> {
    await this.#flushAll()
    return this.#segments.roll(this.#flushedOffset, this.#log.config.indexIntervalBytes)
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
    const waiter = { ...createDeferred<void>(), offset }
    this.#flushWaiters.push(waiter)
    this.syncSoon()
    return waiter.promise
  }

  /** Starts an fsync of the written data, regardless of the durability setting. */
  syncSoon(): void {
    if (this.#isSyncing || this.#isStopped || this.#flushedOffset >= this.#writtenOffset || this.#lease === undefined) return
    this.#isSyncing = true
    void this.#sync(this.#lease.lease)
  }

  /** Discards the queue and rolls back writes at or above `offset`. */
  undo(offset: number, error: TidemarkError): void {
    this.#queue = []
    this.#queuedBytes = 0
    this.#writtenOffset = Math.min(this.#writtenOffset, offset)
    const undone = this.#flushWaiters.filter((waiter) => waiter.offset > offset)
    this.#flushWaiters = this.#flushWaiters.filter((waiter) => waiter.offset <= offset)
    for (const waiter of undone) waiter.reject(error)
  }

  /** Stops writing and syncing, and ignores the result of any write or fsync in progress. Queued jobs still run. */
  stop(error: TidemarkError): void {
    this.#isStopped = true
    this.undo(this.#flushedOffset, error)
    this.#settle()
  }

  /** Resolves when no work is pending and the file has been released. */
  async whenIdle(): Promise<void> {
    while (this.#isWriting || this.#isSyncing || this.#jobs.length > 0 || this.#queue.length > 0) {
      const waiter = createDeferred<void>()
      this.#idleWaiters.push(waiter)
      await waiter.promise
    }
    this.#releaseFile()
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
      // If other logs are waiting for a file descriptor, sync and release this log's file first. Under constant load it would never become
      // idle, and they would starve.
      if (this.#parts.pool.hasWaiters) await this.#flushAll()
      const segment = await this.#segmentFor(this.#queue[0] as CachedBatch)
      const position = segment.sizeBytes
      // The log may have been deleted, or the disk may have failed, while the segment was being prepared.
      if (this.#isStopped || this.#queue.length === 0) return
      const group = this.#takeGroup(segment)
      const handle = (await this.#leaseOf(segment)).handle
      await handle.write(
        group.map(({ buffer }) => buffer),
        position,
      )
      if (this.#isStopped) return
      this.#noteWritten(segment, group, position)
    } catch (error) {
      if (!this.#isStopped) await this.#writeFailed(error)
    }
  }

  /** Returns the segment to which batch `next` must be written, rolling the active segment if necessary. */
  async #segmentFor(next: CachedBatch): Promise<Segment> {
    const { config } = this.#log
    const active = await this.#segments.prepareActive(this.#writtenOffset, config.indexIntervalBytes)
    const isFull = active.sizeBytes > 0 && active.sizeBytes + next.buffer.length > config.segmentBytes
    const isOffsetSpanFull = next.lastOffset - active.baseOffset > RELATIVE_OFFSET_MAX
    if (isFull || isOffsetSpanFull || this.isRollDueByAge()) return this.#startingFor(next, await this.roll())
    if (this.#segments.bytesSinceCheckpoint > CHECKPOINT_EVERY_BYTES || this.#segments.hasUncheckpointedGaps) {
      await this.#flushAll()
      await this.#segments.checkpoint(this.#flushedOffset)
    }
    return this.#startingFor(next, active)
  }

  /**
   * Returns the segment `active` if the offsets of batch `next` fit its index, which stores 31-bit relative offsets. A compaction gap in
   * the leader's log can be too wide for that. `active` is then empty, and is replaced with a segment that starts at `next`.
   */
  async #startingFor(next: CachedBatch, active: Segment): Promise<Segment> {
    const isWithin = next.baseOffset >= active.baseOffset && next.lastOffset - active.baseOffset <= RELATIVE_OFFSET_MAX
    if (isWithin) return active
    await this.#flushAll()
    return this.#segments.replaceEmptyActive(next.baseOffset)
  }

  /** Selects the batches for the next write: at least one, and as many as fit in the segment. */
  #takeGroup(segment: Segment): CachedBatch[] {
    const maxBytes = Math.min(this.#log.config.segmentBytes - segment.sizeBytes, WRITE_BYTES_MAX)
    let bytes = 0
    let count = 0
    for (const { buffer, lastOffset } of this.#queue) {
      bytes += buffer.length
      if (count > 0 && (bytes > maxBytes || lastOffset - segment.baseOffset > RELATIVE_OFFSET_MAX)) break
      count++
    }
    return count === this.#queue.length ? [...this.#queue] : this.#queue.slice(0, count)
  }

  async #leaseOf(segment: Segment): Promise<FileLease> {
    if (this.#lease !== undefined && this.#lease.segment !== segment) {
      invariant(this.#flushedOffset === this.#writtenOffset, 'a segment is durable before the next one is written')
      this.#releaseFile()
    }
    this.#lease ??= { segment, lease: await segment.leaseLog() }
    return this.#lease.lease
  }

  #noteWritten(segment: Segment, group: readonly CachedBatch[], position: number): void {
    let bytes = 0
    for (const { buffer } of group) bytes += buffer.length
    this.#queue.splice(0, group.length)
    this.#queuedBytes -= bytes
    this.#unflushedBytes += bytes
    this.#writtenOffset = (group.at(-1) as CachedBatch).lastOffset + 1
    // Start the fsync first, so that it overlaps with indexing.
    if (this.#isSyncDue()) this.syncSoon()
    const nowMs = this.#parts.time.atMost()
    const { indexIntervalBytes } = this.#log.config
    segment.lateAppendMs = Math.max(segment.lateAppendMs, this.#log.lateAppendMs)
    let at = position
    for (const { buffer } of group) {
      segment.noteBatch(buffer, at, indexIntervalBytes, nowMs)
      at += buffer.length
    }
    this.#segments.noteWritten(bytes)
    this.#parts.tail.setWritten(this.#writtenOffset)
    this.#log.notifyProgress(true)
  }

  /**
   * Whether to start an fsync now. With durability `fsync`, every write is synced immediately. Otherwise the result is true only if a
   * caller is waiting for an fsync or too much data is unsynced.
   */
  #isSyncDue(): boolean {
    return this.#log.config.durability === 'fsync' || this.#flushWaiters.length > 0 || this.#unflushedBytes > BACKGROUND_FLUSH_BYTES
  }

  async #sync(lease: FileLease): Promise<void> {
    const { runtime, health } = this.#parts
    try {
      do {
        const target = this.#writtenOffset
        const bytes = this.#unflushedBytes
        const startedMs = runtime.clock.monotonic()
        await lease.handle.datasync()
        health.recordSync(runtime.clock.monotonic() - startedMs)
        if (this.#isStopped) break
        this.#flushedOffset = target
        this.#unflushedBytes -= bytes
        this.#releaseWaiters()
        this.#log.notifyProgress(false)
      } while (this.#flushedOffset < this.#writtenOffset && this.#isSyncDue())
    } catch (error) {
      health.fail(`${this.#log.directory}: fdatasync failed`, error)
    }
    this.#isSyncing = false
    this.#settle()
  }

  #releaseWaiters(): void {
    if (this.#flushWaiters.length === 0) return
    const reached = this.#flushWaiters.filter((waiter) => waiter.offset <= this.#flushedOffset)
    this.#flushWaiters = this.#flushWaiters.filter((waiter) => waiter.offset > this.#flushedOffset)
    for (const waiter of reached) waiter.resolve()
  }

  /**
   * Syncs all written data and releases the file, so that a log waiting for a file descriptor does not have to wait for the background
   * fsync.
   */
  async #flushAll(): Promise<void> {
    await this.whenFlushed(this.#writtenOffset)
    // Keep the file open while an fsync is running. After a failure, an fsync of rolled-back data may still be in progress.
    if (!this.#isSyncing) this.#releaseFile()
  }

  /**
   * Called when the write or sync loop ends, and on `stop`. Once both loops are idle, it resolves `whenIdle` and releases the file, unless
   * the file still has unsynced data.
   */
  #settle(): void {
    if (this.#isWriting || this.#isSyncing) return
    if (this.#flushedOffset === this.#writtenOffset) this.#releaseFile()
    else this.#lease?.lease.keep(() => this.syncSoon())
    const waiters = this.#idleWaiters
    this.#idleWaiters = []
    for (const waiter of waiters) waiter.resolve()
  }

  /** Releases the file being written. No fsync may be in progress, and any unsynced data must have been rolled back. */
  #releaseFile(): void {
    invariant(!this.#isSyncing, 'a file that is being synced stays open')
    this.#lease?.lease.release()
    this.#lease = undefined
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
      await this.#truncateTornWrite()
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

  /** Durably truncates the partial data of a failed write, so that crash recovery cannot restore it. */
  async #truncateTornWrite(): Promise<void> {
    const { active } = this.#segments
    if (active === undefined) return
    try {
      const lease = await active.leaseLog()
      try {
        await lease.handle.truncate(active.sizeBytes)
        await lease.handle.datasync()
      } finally {
        lease.release()
      }
    } catch (error) {
      // Running out of file descriptors means that the file was not open. The failed write then never reached it, and there is nothing to
      // truncate.
      if (isOutOfFiles(error)) return
      this.#parts.health.fail(`${active.path}: truncating a torn write failed`, error)
    }
  }
}
