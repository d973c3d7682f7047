/**
 * Writes batches to a log's active segment and syncs it. One fsync runs at a time, and each covers the data written before it started.
 * Writes continue during an fsync, but the caller runs only one write at a time.
 *
 * `#isSyncing` changes synchronously with the decision to start or stop syncing, never after an `await`. A caller therefore sees either a
 * running loop that will check for new data, or no loop.
 */
import type { TopicConfig } from '../../protocol/settings/topic-config.ts'
import { invariant } from '../../runtime/invariant.ts'
import { isOutOfFiles } from '../../runtime/runtime.ts'
import type { FileLease } from '../directory/file-pool.ts'
import { FlushWaiters } from '../flush-waiters.ts'
import type { LogParts } from '../log-parts.ts'
import type { LogSegments } from './log-segments.ts'
import type { Segment } from './segment.ts'
import type { CachedBatch } from '../tail-cache.ts'

/**
 * With durability `replicated` or `none`, a log is synced about once a second, or immediately once it has this many unsynced bytes. This
 * bounds the data lost if all replicas crash.
 */
const BACKGROUND_FLUSH_BYTES = 1024 * 1024

export interface SegmentWriterOwner {
  readonly log: { readonly directory: string; readonly config: TopicConfig }
  /** Whether the data written so far must be synced without delay. */
  needsSync(): boolean
  /** Called when `syncedOffset` advances. */
  synced(): void
  /** Called when no fsync is running any more. */
  idle(): void
}

export class SegmentWriter {
  readonly #owner: SegmentWriterOwner
  readonly #parts: LogParts
  readonly #segments: LogSegments
  #storedOffset: number
  #syncedOffset: number
  #unsyncedBytes = 0
  #isSyncing = false
  #isStopped = false
  /**
   * The file being written. It stays open while it has unsynced data, so that the same handle writes and syncs it. If another log needs the
   * file descriptor, the fsync starts immediately.
   */
  #lease: { readonly segment: Segment; readonly lease: FileLease } | undefined
  readonly #waiters = new FlushWaiters()

  constructor(owner: SegmentWriterOwner, parts: LogParts, segments: LogSegments, endOffset: number) {
    this.#owner = owner
    this.#parts = parts
    this.#segments = segments
    this.#storedOffset = endOffset
    this.#syncedOffset = endOffset
  }

  /** One past the last record in the segment files, durable or not. */
  get storedOffset(): number {
    return this.#storedOffset
  }

  /** One past the last record that is durable in the segment files. */
  get syncedOffset(): number {
    return this.#syncedOffset
  }

  get isSyncing(): boolean {
    return this.#isSyncing
  }

  /** Writes `batches` at the end of `segment`. The caller then calls `noteStored`, unless the log was stopped in the meantime. */
  async write(segment: Segment, batches: readonly CachedBatch[]): Promise<void> {
    if (this.#lease !== undefined && this.#lease.segment !== segment) {
      invariant(this.#syncedOffset === this.#storedOffset, 'a segment is durable before the next one is written')
      this.releaseFile()
    }
    this.#lease ??= { segment, lease: await segment.leaseLog() }
    if (this.#isStopped) return
    const buffers = batches.map(({ buffer }) => buffer)
    await this.#parts.health.latency.write(this.#lease.lease.handle.write(buffers, segment.sizeBytes))
  }

  /** Adds written batches to the segment's size and indexes, and starts an fsync if one is due. */
  noteStored(segment: Segment, batches: readonly CachedBatch[], bytes: number): void {
    this.#unsyncedBytes += bytes
    this.#storedOffset = (batches.at(-1) as CachedBatch).lastOffset + 1
    // Start the fsync first, so that it overlaps with indexing.
    if (this.#isSyncDue()) this.syncSoon()
    const nowMs = this.#parts.time.atMost()
    const { indexIntervalBytes } = this.#owner.log.config
    for (const { buffer } of batches) segment.noteBatch(buffer, segment.sizeBytes, indexIntervalBytes, nowMs)
    this.#segments.noteWritten(bytes)
    this.#parts.tail.setWritten(this.#storedOffset)
  }

  /** Syncs without delay, and resolves when all data written so far is durable. */
  whenSynced(): Promise<void> {
    if (this.#syncedOffset >= this.#storedOffset) return Promise.resolve()
    const synced = this.#waiters.add(this.#storedOffset)
    this.syncSoon()
    return synced
  }

  syncSoon(): void {
    if (this.#isSyncing || this.#isStopped || this.#syncedOffset >= this.#storedOffset || this.#lease === undefined) return
    this.#isSyncing = true
    void this.#sync(this.#lease.lease)
  }

  /** Stops syncing, and ignores the result of an fsync in progress. Only the records below `durableOffset` remain readable. */
  stop(durableOffset: number, error: Error): void {
    this.#isStopped = true
    this.#waiters.rejectAbove(-1, error)
    this.#storedOffset = Math.min(this.#storedOffset, durableOffset)
    this.#syncedOffset = this.#storedOffset
  }

  /** Releases the file while neither a write nor an fsync is running, or keeps it if it has unsynced data. */
  rest(): void {
    if (this.#syncedOffset === this.#storedOffset) this.releaseFile()
    else this.#lease?.lease.keep(() => this.syncSoon())
  }

  /** Releases the file. No fsync may be in progress, and any unsynced data must have been rolled back. */
  releaseFile(): void {
    invariant(!this.#isSyncing, 'a file that is being synced stays open')
    this.#lease?.lease.release()
    this.#lease = undefined
  }

  /** Durably truncates the partial data of a failed write, so that crash recovery cannot restore it. */
  async truncateTornWrite(): Promise<void> {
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

  #isSyncDue(): boolean {
    return this.#owner.needsSync() || !this.#waiters.isEmpty || this.#unsyncedBytes > BACKGROUND_FLUSH_BYTES
  }

  async #sync(lease: FileLease): Promise<void> {
    const { health } = this.#parts
    try {
      do {
        const target = this.#storedOffset
        const bytes = this.#unsyncedBytes
        await health.latency.sync(lease.handle.datasync())
        if (this.#isStopped) break
        this.#syncedOffset = target
        this.#unsyncedBytes -= bytes
        this.#waiters.reached(target)
        this.#owner.synced()
      } while (this.#syncedOffset < this.#storedOffset && this.#isSyncDue())
    } catch (error) {
      health.fail(`${this.#owner.log.directory}: fdatasync failed`, error)
    }
    this.#isSyncing = false
    this.#owner.idle()
  }
}
