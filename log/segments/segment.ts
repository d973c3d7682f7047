/**
 * A log segment: a `.log` file of consecutive batches, with its offset index and time index.
 *
 * The active segment's indexes are in memory, and are written to disk when it is sealed or checkpointed. A sealed segment's indexes are
 * loaded on demand into a bounded cache shared by the data directory. Sealed segments are immutable.
 */
import { AT, BATCH_HEADER_BYTES, readLastOffset, readMaxTimestamp } from '../../protocol/records/batch-header.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Files } from '../../runtime/runtime.ts'
import { replaceFile } from '../../runtime/atomic-file.ts'
import { allOf } from '../../runtime/concurrently.ts'
import {
  batchChunks,
  beyondSegment,
  extractBatches,
  type Damage,
  type ReadResult,
  type PlacedBatch,
  readChunk,
  type ScanEnd,
  type ScanRange,
  type ReadRange,
} from './batch-walk.ts'
import type { SegmentMark } from '../checkpoint.ts'
import { readLogFile } from '../directory/data-dir-files.ts'
import { LOG_SUFFIX, OFFSET_INDEX_SUFFIX, segmentName, TIME_INDEX_SUFFIX } from '../file-names.ts'
import type { FileLease, LogFiles } from '../directory/file-pool.ts'
import type { IndexCache, SegmentIndexes } from './index-cache.ts'
import { OffsetIndex } from './offset-index.ts'
import { memoryForRead } from '../read-memory.ts'
import { type TimeEntry, TimeIndex } from './time-index.ts'

/** Maximum distance of an offset from its segment's base offset. The indexes store that distance in 31 bits. */
export const RELATIVE_OFFSET_MAX: number = 2 ** 31 - 1

/** Extra bytes per read, because the index entry usually points up to this far before the requested batch. */
const READ_SLACK_BYTES = 8 * 1024

/** The services that the data directory provides to a segment. */
export interface SegmentParts {
  readonly files: Files
  readonly pool: LogFiles
  readonly indexes: IndexCache
}

/** Maximum number of sequential readers whose positions a segment tracks. */
const READ_ENDS_MAX = 16

/** A callback that receives each batch as a buffer view, valid only during the call. Returning false stops the scan before that batch. */
export type BatchVisitor = (batch: Buffer, position: number) => boolean | undefined

const LATE_MS = 60_000

/**
 * Whether a batch is late, meaning that its timestamps are over a minute older than its append time. Retention measures the age of such a
 * batch from its append time.
 */
export function isLate(batch: Buffer, appendMs: number): boolean {
  return appendMs - readMaxTimestamp(batch) > LATE_MS
}

export class Segment {
  readonly directory: string
  readonly baseOffset: number
  /** Number of times compaction has rewritten the segment. */
  readonly generation: number
  readonly #parts: SegmentParts
  /** The segment's size in bytes, counting only complete, valid batches. */
  sizeBytes: number
  /** Wall-clock time of the first append. Undefined while the segment is empty. */
  firstAppendMs: number | undefined
  /** Wall-clock time at which a batch with old timestamps (see `isLate`) was last appended, or 0 if there was none. */
  lateAppendMs = 0
  /** The indexes while the segment is active. Those of a sealed segment are in the cache or on disk. */
  active: SegmentIndexes | undefined
  /** The largest record timestamp, or -1 in an empty segment. Undefined until the time index is loaded. */
  maxTimestamp: number | undefined
  #maxTimestampOffset = 0
  #bytesSinceIndexEntry = 0
  /** Whether this process has rebuilt the indexes. If so, a failed lookup means that the log file itself is corrupt. */
  #isIndexRebuilt = false
  #readEnds: ReadEnds | undefined
  /** The corruption found in the log file while rebuilding the indexes. Every later lookup that needs the indexes throws this error. */
  #damage: TidemarkError | undefined

  constructor(parts: SegmentParts, directory: string, baseOffset: number, sizeBytes: number, generation = 0) {
    this.#parts = parts
    this.directory = directory
    this.baseOffset = baseOffset
    this.generation = generation
    this.sizeBytes = sizeBytes
  }

  get mark(): SegmentMark {
    const { baseOffset, sizeBytes, generation, lateAppendMs } = this
    // Store `lateAppendMs` only if it is later than every record timestamp, because retention uses the later of the two.
    return { baseOffset, sizeBytes, generation, lateAppendMs: lateAppendMs > (this.maxTimestamp ?? 0) ? lateAppendMs : undefined }
  }

  get path(): string {
    return this.pathOf(LOG_SUFFIX)
  }

  pathOf(suffix: string): string {
    return `${this.directory}/${segmentName(this, suffix)}`
  }

  /** Leases the log file for writing, creating it if necessary. */
  leaseLog(): Promise<FileLease> {
    return this.#parts.pool.lease(this.path, 'create')
  }

  /** Evicts the segment from the file pool and the index cache, before its files are renamed or removed or when it is closed. */
  forgetFiles(): void {
    this.#parts.pool.forget(this.path)
    this.#parts.indexes.delete(this.path)
  }

  /** Makes this the active segment, whose indexes are updated in memory. */
  activate(indexes: SegmentIndexes): void {
    this.active = indexes
    this.maxTimestamp = indexes.times.maxTimestamp
    this.#parts.indexes.delete(this.path)
  }

  /** Updates the size and indexes for a batch appended at `position`. Index entries are at least `intervalBytes` apart. */
  noteBatch(batch: Buffer, position: number, intervalBytes: number, nowMs: number): void {
    this.firstAppendMs ??= nowMs
    this.sizeBytes = position + batch.length
    const lastRelative = readLastOffset(batch) - this.baseOffset
    const timestampMs = readMaxTimestamp(batch)
    if (timestampMs > (this.maxTimestamp ?? -1)) {
      this.maxTimestamp = timestampMs
      this.#maxTimestampOffset = lastRelative
    }
    if (this.#bytesSinceIndexEntry > intervalBytes && this.active !== undefined) {
      this.active.offsets.append(lastRelative, position)
      this.active.times.append(this.maxTimestamp ?? -1, this.#maxTimestampOffset)
      this.#bytesSinceIndexEntry = 0
    }
    this.#bytesSinceIndexEntry += batch.length
  }

  /**
   * Writes the active segment's indexes, with the segment's largest timestamp as the last time index entry. They are durable once the
   * caller syncs the directory.
   */
  async writeIndexes(): Promise<void> {
    if (this.active === undefined) return
    this.#finishTimes(this.active.times)
    const { offsets, times } = this.active
    await allOf([this.#writeIndex(OFFSET_INDEX_SUFFIX, offsets.bytes), this.#writeIndex(TIME_INDEX_SUFFIX, times.bytes)])
  }

  /** Seals the active segment. Its indexes must already be on disk. */
  seal(): void {
    if (this.active !== undefined) this.#parts.indexes.set(this.path, this.active)
    this.active = undefined
  }

  /** Returns the indexes from memory, the cache or disk. Rebuilds them from the log if the files are missing or invalid. */
  async indexes(intervalBytes: number): Promise<SegmentIndexes> {
    const present = this.active ?? this.#parts.indexes.get(this.path)
    if (present !== undefined) return present
    const loaded = await this.loadIndexes(intervalBytes)
    // The segment may have become active while the files were being read. Its in-memory indexes are then newer.
    if (this.active !== undefined) return this.active
    this.maxTimestamp ??= loaded.times.maxTimestamp
    this.#parts.indexes.set(this.path, loaded)
    return loaded
  }

  /**
   * Loads the indexes from disk, or rebuilds them if they are missing or invalid. Time index entries at or above `endOffset` are dropped.
   */
  async loadIndexes(intervalBytes: number, endOffset = Number.POSITIVE_INFINITY): Promise<SegmentIndexes> {
    const [offsetBytes, timeBytes] = await Promise.all([
      readLogFile(this.#parts.files, this.pathOf(OFFSET_INDEX_SUFFIX)),
      readLogFile(this.#parts.files, this.pathOf(TIME_INDEX_SUFFIX)),
    ])
    const offsets = offsetBytes && OffsetIndex.parse(offsetBytes, this.sizeBytes)
    const times = timeBytes && TimeIndex.parse(timeBytes)
    times?.truncate(endOffset - this.baseOffset)
    // Verify the last time index entry, which every non-empty segment must have. It holds the segment's largest timestamp, and if that were
    // too small, retention would delete the segment early.
    const isValid =
      offsets !== undefined &&
      times !== undefined &&
      times.entryCount > 0 === this.sizeBytes > 0 &&
      (times.last === undefined || (await this.#matchesBatch(times.last, offsets)))
    return isValid ? { offsets, times } : this.#rebuildIndexes(intervalBytes)
  }

  /** An offset at or before the first record whose timestamp is `timestampMs` or later. */
  async lookUpTime(timestampMs: number, intervalBytes: number): Promise<number> {
    const { offsets, times } = await this.indexes(intervalBytes)
    const entry = times.lastBefore(timestampMs)
    const isOlder = entry !== undefined && (await this.#matchesBatch(entry, offsets))
    return this.baseOffset + (isOlder ? entry.relativeOffset + 1 : 0)
  }

  /** Whether a batch ends at the time index entry's offset and has the entry's timestamp. */
  async #matchesBatch({ timestampMs, relativeOffset }: TimeEntry, offsets: OffsetIndex): Promise<boolean> {
    const offset = this.baseOffset + relativeOffset
    const range = { offset, maxBytes: 1, endOffset: offset + 1, sparseBelow: 0, checkCrc: false }
    const found = await this.#readFrom(offsets.lookup(relativeOffset), range)
    if (found.kind !== 'batches' || found.nextOffset !== offset + 1) return false
    // `readMaxTimestamp` would throw for a corrupt value, which must count as a mismatch.
    return Number(found.batches.readBigInt64BE(AT.maxTimestamp)) === timestampMs
  }

  /**
   * Reads whole batches, starting with the first that ends at or after `range.offset`. Returns undefined if there are none. Throws
   * `CORRUPT_LOG` for invalid lengths or offsets, or for a wrong checksum if `checkCrc` is set.
   */
  async read(range: ReadRange, intervalBytes: number): Promise<Buffer | undefined> {
    const end = this.#readEnds?.take(range.offset)
    const start = end ?? (await this.indexes(intervalBytes)).offsets.lookup(range.offset - this.baseOffset)
    const found = await this.#readFrom(start, range)
    // Whether the scan certainly did not start past the requested batch. That holds if it started at a previous read's end or at the start
    // of the segment, or if it passed over an earlier batch. Otherwise a wrong index entry may have skipped the batch.
    const isCertain = end !== undefined || start === 0 || found.position > start
    const damage = validateRead(found, range, isCertain)
    if (damage === undefined) return found.kind === 'batches' ? found.batches : undefined
    const isIndexTrusted = this.active !== undefined || this.#isIndexRebuilt
    if (isIndexTrusted) throw this.#corruptLogError(damage)
    // The index has no checksum, so it may be the cause. Rebuild it and retry; a second failure means that the log file is corrupt.
    this.#parts.indexes.set(this.path, await this.#rebuildIndexes(intervalBytes))
    // Remove the invalid index files, so that they are not loaded again after a cache eviction. Ignore failures: on a read-only disk, only
    // the cached indexes are corrected.
    for (const suffix of [OFFSET_INDEX_SUFFIX, TIME_INDEX_SUFFIX]) await this.#parts.files.remove(this.pathOf(suffix)).catch(() => {})
    return this.read(range, intervalBytes)
  }

  /**
   * Scans the batches in a range of the file. Stops at the first corruption, or at the first batch for which `visit` returns false.
   * `onAccepted` receives the accepted batches, one chunk at a time.
   */
  async scan(range: ScanRange, visit: BatchVisitor, onAccepted?: (batches: readonly PlacedBatch[]) => Promise<void>): Promise<ScanEnd> {
    const lease = await this.#parts.pool.lease(this.path)
    try {
      const chunks = batchChunks(lease.handle, range)
      let damage: Damage | undefined
      for (let chunk = await chunks.next(); ; chunk = await chunks.next()) {
        if (chunk.done) return chunk.value
        const at = chunk.value.findIndex(({ batch, position }) => {
          try {
            return visit(batch, position) === false
          } catch (error) {
            // Without the checksum, a corrupt header field is noticed only when it is read.
            if (range.checkCrc || !TidemarkError.is(error) || error.code !== 'CORRUPT_BATCH') throw error
            damage = { position, what: error.message }
            return true
          }
        })
        const rejected = chunk.value[at]
        await onAccepted?.(rejected === undefined ? chunk.value : chunk.value.slice(0, at))
        if (rejected !== undefined) return { position: rejected.position, damage }
      }
    } finally {
      lease.release()
    }
  }

  /** Rebuilds the indexes by scanning the log file. Throws `CORRUPT_LOG` if that file is corrupt. */
  async #rebuildIndexes(intervalBytes: number): Promise<SegmentIndexes> {
    if (this.#damage !== undefined) throw this.#damage
    const scratch = new Segment(this.#parts, this.directory, this.baseOffset, 0)
    const indexes = { offsets: new OffsetIndex(), times: new TimeIndex() }
    scratch.activate(indexes)
    const endOffset = this.baseOffset + RELATIVE_OFFSET_MAX + 1
    let offsetError: Damage | undefined
    const end = await this.scan({ from: 0, to: this.sizeBytes, firstOffset: this.baseOffset, checkCrc: false }, (batch, position) => {
      if (readLastOffset(batch) < endOffset) scratch.noteBatch(batch, position, intervalBytes, 0)
      else offsetError = { position, what: beyondSegment(batch, endOffset) }
      return offsetError === undefined
    })
    const damage = offsetError ?? end.damage
    if (damage !== undefined) {
      this.#damage = this.#corruptLogError(damage)
      throw this.#damage
    }
    scratch.#finishTimes(indexes.times)
    this.#isIndexRebuilt = true
    return indexes
  }

  /** Adds the segment's largest timestamp as the last time index entry, unless it is there already. */
  #finishTimes(times: TimeIndex): void {
    if (this.maxTimestamp !== undefined && this.maxTimestamp >= 0) times.append(this.maxTimestamp, this.#maxTimestampOffset)
  }

  async #readFrom(start: number, range: ReadRange): Promise<ReadResult> {
    const fileBytes = this.sizeBytes
    let position = start
    let nextOffset = this.baseOffset
    let chunkBytes = Math.max(range.maxBytes, BATCH_HEADER_BYTES) + READ_SLACK_BYTES
    const lease = await this.#parts.pool.lease(this.path)
    try {
      while (position < fileBytes) {
        const length = Math.min(chunkBytes, fileBytes - position)
        const chunk = await readChunk(lease.handle, position, length, memoryForRead(length))
        if (!Buffer.isBuffer(chunk)) return { kind: 'damage', ...chunk }
        if (chunk.length < length) return { kind: 'damage', position: position + chunk.length, what: 'the file ends early' }
        const result = extractBatches(chunk, position, fileBytes, nextOffset, range)
        if (result.kind === 'batches') {
          this.#readEnds ??= new ReadEnds()
          this.#readEnds.add(result.nextOffset, result.position + result.batches.length)
        }
        if (result.kind !== 'more') return result
        position = result.position
        nextOffset = result.nextOffset
        chunkBytes = Math.max(result.neededBytes, chunkBytes)
      }
      return { kind: 'none', position, firstOffset: undefined }
    } finally {
      lease.release()
    }
  }

  #corruptLogError(damage: Damage): TidemarkError {
    return new TidemarkError('CORRUPT_LOG', `${this.path} at byte ${damage.position}: ${damage.what}`)
  }

  async #writeIndex(suffix: string, bytes: Buffer): Promise<void> {
    const { files } = this.#parts
    const path = this.pathOf(suffix)
    // Write a new or rebuilt index atomically, because a crash could leave a partial file that looks like a complete index. Otherwise the
    // index has only grown, and is written in place.
    if (bytes.length > 0 && (this.#isIndexRebuilt || (await files.stat(path)) === undefined))
      return replaceFile(files, this.directory, path.slice(this.directory.length + 1), bytes)
    const handle = await files.open(path, 'create')
    try {
      const { sizeBytes } = await handle.stat()
      // The index and the file are both empty, so there is nothing to sync.
      if (bytes.length === 0 && sizeBytes === 0) return
      await handle.truncate(bytes.length)
      await handle.write([bytes], 0)
      await handle.datasync()
    } finally {
      await handle.close()
    }
  }
}

/** Returns the corruption that a read result indicates, or undefined if the result is valid for the requested offset. */
function validateRead(found: ReadResult, { offset, sparseBelow }: ReadRange, isCertain: boolean): Damage | undefined {
  if (found.kind === 'damage') return found
  const { firstOffset = offset } = found
  if (firstOffset <= Math.max(offset, sparseBelow) && (isCertain || (found.kind === 'batches' && firstOffset <= offset))) return undefined
  return { position: found.position, what: `offset ${offset} is missing` }
}

/**
 * The end positions of a segment's recent reads. A sequential reader resumes from there and avoids the index lookup, which would start one
 * batch too early.
 */
class ReadEnds {
  /** The next offset and file position of each recent read, oldest first. */
  readonly #ends: { readonly offset: number; readonly position: number }[] = []

  /** Records that a read ended just before the batch at `offset`, which starts at `position`. */
  add(offset: number, position: number): void {
    if (this.#ends.length >= READ_ENDS_MAX) this.#ends.shift()
    this.#ends.push({ offset, position })
  }

  /** Returns and removes the position of the batch at `offset`, if a read ended there. */
  take(offset: number): number | undefined {
    const at = this.#ends.findIndex((end) => end.offset === offset)
    return at < 0 ? undefined : this.#ends.splice(at, 1)[0]?.position
  }
}
