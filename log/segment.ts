/**
 * One segment: a `.log` file of batches back to back, with its two indexes.
 *
 * The indexes of the active segment are in memory. They are written to their files when the segment is sealed or a checkpoint is made. The
 * indexes of sealed segments are read when a look-up needs them, and kept in a cache that is bounded over the whole data directory. Sealed
 * segments never change.
 */
import { BATCH_HEADER_BYTES, readLastOffset, readMaxTimestamp } from '../protocol/batch-header.ts'
import { TidemarkError } from '../protocol/errors.ts'
import type { Files } from '../runtime/runtime.ts'
import { replaceFile } from '../runtime/atomic-file.ts'
import {
  batchChunks,
  cutBatches,
  type Damage,
  type Found,
  type PlacedBatch,
  readChunk,
  type ScanEnd,
  type ScanRange,
  type Wanted,
} from './batch-walk.ts'
import type { SegmentMark } from './checkpoint.ts'
import { allOf, readLogFile } from './data-dir-files.ts'
import { LOG_SUFFIX, OFFSET_INDEX_SUFFIX, segmentName, TIME_INDEX_SUFFIX } from './file-names.ts'
import type { FileLease, LogFiles } from './file-pool.ts'
import type { IndexCache, SegmentIndexes } from './index-cache.ts'
import { OffsetIndex } from './offset-index.ts'
import { memoryForRead } from './read-memory.ts'
import { type TimeEntry, TimeIndex } from './time-index.ts'

/** Indexes hold offsets relative to the segment's base in 31 bits. */
export const RELATIVE_OFFSET_MAX: number = 2 ** 31 - 1

/** A read takes so much more than was asked for, because the index usually points up to this far before the wanted batch. */
const READ_SLACK_BYTES = 8 * 1024

/** What a segment needs of its data directory. */
export interface SegmentParts {
  readonly files: Files
  readonly pool: LogFiles
  readonly indexes: IndexCache
}

/** How many readers of one segment are followed from read to read. */
const READ_ENDS_MAX = 16

/** Sees a whole batch, in a view that is valid until it returns. False ends the walk before this batch. */
export type BatchVisitor = (batch: Buffer, position: number) => boolean | undefined

const LATE_MS = 60_000

/** Whether the records of a batch are much older than its append. Retention counts their age from the append. */
export function isLate(batch: Buffer, appendMs: number): boolean {
  return appendMs - readMaxTimestamp(batch) > LATE_MS
}

export class Segment {
  readonly directory: string
  readonly baseOffset: number
  /** How often compaction has written the segment. */
  readonly generation: number
  readonly #parts: SegmentParts
  /** Bytes of whole, valid batches. */
  sizeBytes: number
  /** When the first batch was appended, wall clock; undefined while empty. */
  firstAppendMs: number | undefined
  /** When late records (already old when they came) were last appended, wall clock; 0: never. */
  lateAppendMs = 0
  /** The indexes while the segment is active. Those of a sealed segment are in the cache or on disk. */
  active: SegmentIndexes | undefined
  /** The largest timestamp, -1 in an empty segment. Undefined until the index is read. */
  maxTimestamp: number | undefined
  #maxTimestampOffset = 0
  #bytesSinceIndexEntry = 0
  /** This process has rebuilt the indexes from the log. When a read finds something wrong, the log is at fault. */
  #isIndexRebuilt = false
  #readEnds: ReadEnds | undefined
  /** Damage that was found while the indexes were rebuilt. Every look-up that needs them reports it. */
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
    // Records with a later timestamp keep the segment for as long by themselves.
    return { baseOffset, sizeBytes, generation, lateAppendMs: lateAppendMs > (this.maxTimestamp ?? 0) ? lateAppendMs : undefined }
  }

  get path(): string {
    return this.pathOf(LOG_SUFFIX)
  }

  pathOf(suffix: string): string {
    return `${this.directory}/${segmentName(this, suffix)}`
  }

  /** A lease of the log file, for writing. A missing file is made. */
  leaseLog(): Promise<FileLease> {
    return this.#parts.pool.lease(this.path, 'create')
  }

  /** Drops the files from the pool and the cache, because they are about to be renamed or removed, or are no longer needed. */
  forgetFiles(): void {
    this.#parts.pool.forget(this.path)
    this.#parts.indexes.forget(this.path)
  }

  /** Makes the segment active: it is written to, and its indexes grow in memory. */
  activate(indexes: SegmentIndexes): void {
    this.active = indexes
    this.maxTimestamp = indexes.times.maxTimestamp
    this.#parts.indexes.forget(this.path)
  }

  /** Notes a batch that was written at the end, at `position`. At least `intervalBytes` of log lie between two index entries. */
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
   * Writes the indexes of the active segment to their files, which are durable once the caller has synced the directory. The last time
   * entry is then the largest timestamp of the segment.
   */
  async writeIndexes(): Promise<void> {
    if (this.active === undefined) return
    this.#finishTimes(this.active.times)
    const { offsets, times } = this.active
    await allOf([this.#writeIndex(OFFSET_INDEX_SUFFIX, offsets.bytes), this.#writeIndex(TIME_INDEX_SUFFIX, times.bytes)])
  }

  /** Makes the active segment a sealed one. Its indexes must be on disk. */
  seal(): void {
    if (this.active !== undefined) this.#parts.indexes.put(this.path, this.active)
    this.active = undefined
  }

  /** The indexes from memory, the cache or the files. They are rebuilt from the log when the files are missing or wrong. */
  async indexes(intervalBytes: number): Promise<SegmentIndexes> {
    const present = this.active ?? this.#parts.indexes.get(this.path)
    if (present !== undefined) return present
    const loaded = await this.loadIndexes(intervalBytes)
    // The segment may have become active while the files were read. Its own indexes are ahead of them.
    if (this.active !== undefined) return this.active
    this.maxTimestamp ??= loaded.times.maxTimestamp
    this.#parts.indexes.put(this.path, loaded)
    return loaded
  }

  /**
   * Reads the indexes from the files, or rebuilds them when those are missing or cannot be right. Times at or behind `endOffset` are left
   * out.
   */
  async loadIndexes(intervalBytes: number, endOffset = Number.POSITIVE_INFINITY): Promise<SegmentIndexes> {
    const [offsetBytes, timeBytes] = await Promise.all([
      readLogFile(this.#parts.files, this.pathOf(OFFSET_INDEX_SUFFIX)),
      readLogFile(this.#parts.files, this.pathOf(TIME_INDEX_SUFFIX)),
    ])
    const offsets = offsetBytes && OffsetIndex.parse(offsetBytes, this.sizeBytes)
    const times = timeBytes && TimeIndex.parse(timeBytes)
    times?.truncate(endOffset - this.baseOffset)
    // A segment with batches has a largest timestamp. Retention relies on it: one that is too small would delete the segment too early.
    const isSound =
      offsets !== undefined &&
      times !== undefined &&
      times.entryCount > 0 === this.sizeBytes > 0 &&
      (times.last === undefined || (await this.#isTrue(times.last, offsets)))
    return isSound ? { offsets, times } : this.#rebuildIndexes(intervalBytes)
  }

  /** An offset at or before the first record whose timestamp is `timestampMs` or later. */
  async lookUpTime(timestampMs: number, intervalBytes: number): Promise<number> {
    const { offsets, times } = await this.indexes(intervalBytes)
    const entry = times.lastBefore(timestampMs)
    const isOlder = entry !== undefined && (await this.#isTrue(entry, offsets))
    return this.baseOffset + (isOlder ? entry.relativeOffset + 1 : 0)
  }

  /** Whether a batch ends where an entry of the time index says, and has its timestamp. */
  async #isTrue({ timestampMs, relativeOffset }: TimeEntry, offsets: OffsetIndex): Promise<boolean> {
    const offset = this.baseOffset + relativeOffset
    const wanted = { offset, maxBytes: 1, endOffset: offset + 1, sparseBelow: 0, checkCrc: false }
    const found = await this.#readFrom(offsets.lookup(relativeOffset), wanted)
    return found.kind === 'batches' && found.nextOffset === offset + 1 && readMaxTimestamp(found.batches) === timestampMs
  }

  /**
   * Reads whole batches, as `Wanted` says, from the first that ends at or behind `offset`. Undefined when there are none. Throws
   * `CORRUPT_LOG` when lengths or offsets cannot be right, or when a checksum that is compared is wrong.
   */
  async read(wanted: Wanted, intervalBytes: number): Promise<Buffer | undefined> {
    const end = this.#readEnds?.take(wanted.offset)
    const start = end ?? (await this.indexes(intervalBytes)).offsets.lookup(wanted.offset - this.baseOffset)
    const found = await this.#readFrom(start, wanted)
    // The batch is certainly the first: none lies before it, or the one before was seen to end too early.
    const isCertain = end !== undefined || start === 0 || found.position > start
    const missing = missingOf(found, wanted, isCertain)
    if (missing === undefined) return found.kind === 'batches' ? found.batches : undefined
    const isIndexSure = this.active !== undefined || this.#isIndexRebuilt
    if (isIndexSure) throw this.#damaged(missing)
    // The index has no checksum. When it leads to the wrong place, it is rebuilt, and then the log is at fault if it happens again.
    this.#parts.indexes.put(this.path, await this.#rebuildIndexes(intervalBytes))
    // The wrong files must not come back when the cache drops the right indexes. A disk that accepts no changes keeps them; then the cache
    // has to do.
    for (const suffix of [OFFSET_INDEX_SUFFIX, TIME_INDEX_SUFFIX]) await this.#parts.files.remove(this.pathOf(suffix)).catch(() => {})
    return this.read(wanted, intervalBytes)
  }

  /**
   * Walks the batches of a part of the file. Stops at the first damage, or at the first batch that `visit` refuses. `taken` gets the
   * batches before that, a chunk at a time.
   */
  async scan(range: ScanRange, visit: BatchVisitor, taken?: (batches: readonly PlacedBatch[]) => Promise<void>): Promise<ScanEnd> {
    const lease = await this.#parts.pool.lease(this.path)
    try {
      const chunks = batchChunks(lease.handle, range)
      for (let chunk = await chunks.next(); ; chunk = await chunks.next()) {
        if (chunk.done) return chunk.value
        const at = chunk.value.findIndex(({ batch, position }) => visit(batch, position) === false)
        const refused = chunk.value[at]
        await taken?.(refused === undefined ? chunk.value : chunk.value.slice(0, at))
        if (refused !== undefined) return { position: refused.position, damage: undefined }
      }
    } finally {
      lease.release()
    }
  }

  /** Throws `CORRUPT_LOG` when the log itself is damaged. */
  async #rebuildIndexes(intervalBytes: number): Promise<SegmentIndexes> {
    if (this.#damage !== undefined) throw this.#damage
    const scratch = new Segment(this.#parts, this.directory, this.baseOffset, 0)
    const indexes = { offsets: new OffsetIndex(), times: new TimeIndex() }
    scratch.activate(indexes)
    const { damage } = await this.scan(
      { from: 0, to: this.sizeBytes, firstOffset: this.baseOffset, checkCrc: false },
      (batch, position) => {
        scratch.noteBatch(batch, position, intervalBytes, 0)
        return true
      },
    )
    if (damage !== undefined) {
      this.#damage = this.#damaged(damage)
      throw this.#damage
    }
    scratch.#finishTimes(indexes.times)
    this.#isIndexRebuilt = true
    return indexes
  }

  /** Adds the largest timestamp as the last entry, unless it is there already. */
  #finishTimes(times: TimeIndex): void {
    if (this.maxTimestamp !== undefined && this.maxTimestamp >= 0) times.append(this.maxTimestamp, this.#maxTimestampOffset)
  }

  async #readFrom(start: number, wanted: Wanted): Promise<Found> {
    const fileBytes = this.sizeBytes
    let position = start
    let nextOffset = this.baseOffset
    let chunkBytes = Math.max(wanted.maxBytes, BATCH_HEADER_BYTES) + READ_SLACK_BYTES
    const lease = await this.#parts.pool.lease(this.path)
    try {
      while (position < fileBytes) {
        const length = Math.min(chunkBytes, fileBytes - position)
        const chunk = await readChunk(lease.handle, position, length, memoryForRead(length))
        if (!Buffer.isBuffer(chunk)) return { kind: 'damage', ...chunk }
        if (chunk.length < length) return { kind: 'damage', position: position + chunk.length, what: 'the file ends early' }
        const cut = cutBatches(chunk, position, fileBytes, nextOffset, wanted)
        if (cut.kind === 'batches') {
          this.#readEnds ??= new ReadEnds()
          this.#readEnds.note(cut.nextOffset, cut.position + cut.batches.length)
        }
        if (cut.kind !== 'more') return cut
        position = cut.position
        nextOffset = cut.nextOffset
        chunkBytes = Math.max(cut.neededBytes, chunkBytes)
      }
      return { kind: 'none', position, firstOffset: undefined }
    } finally {
      lease.release()
    }
  }

  #damaged(damage: Damage): TidemarkError {
    return new TidemarkError('CORRUPT_LOG', `${this.path} at byte ${damage.position}: ${damage.what}`)
  }

  async #writeIndex(suffix: string, bytes: Buffer): Promise<void> {
    const { files } = this.#parts
    const path = this.pathOf(suffix)
    // A crash may leave a part of a new file, which could look like a whole index. So a new file is replaced atomically. A file that is
    // already there only grows, and is written in place.
    if (bytes.length > 0 && (this.#isIndexRebuilt || (await files.stat(path)) === undefined))
      return replaceFile(files, this.directory, path.slice(this.directory.length + 1), bytes)
    const handle = await files.open(path, 'create')
    try {
      const { sizeBytes } = await handle.stat()
      // An empty index in an empty file: there is nothing to make durable.
      if (bytes.length === 0 && sizeBytes === 0) return
      await handle.truncate(bytes.length)
      await handle.write([bytes], 0)
      await handle.datasync()
    } finally {
      await handle.close()
    }
  }
}

/** Says what is wrong with the batches that were found. Undefined when they are the wanted ones. */
function missingOf(found: Found, { offset, sparseBelow }: Wanted, isCertain: boolean): Damage | undefined {
  if (found.kind === 'damage') return found
  const { firstOffset = offset } = found
  if (firstOffset <= Math.max(offset, sparseBelow) && (isCertain || (found.kind === 'batches' && firstOffset <= offset))) return undefined
  return { position: found.position, what: `offset ${offset} is missing` }
}

/**
 * Where the latest reads of a segment ended. A reader that goes on from there needs no look-up in the index, which would point one batch
 * too far back.
 */
class ReadEnds {
  /** Oldest first. */
  readonly #ends: { readonly offset: number; readonly position: number }[] = []

  /** A read ended before the batch at `offset`, which begins at `position`. */
  note(offset: number, position: number): void {
    if (this.#ends.length >= READ_ENDS_MAX) this.#ends.shift()
    this.#ends.push({ offset, position })
  }

  /** Where the batch at `offset` begins, if a read ended there. */
  take(offset: number): number | undefined {
    const at = this.#ends.findIndex((end) => end.offset === offset)
    return at < 0 ? undefined : this.#ends.splice(at, 1)[0]?.position
  }
}
