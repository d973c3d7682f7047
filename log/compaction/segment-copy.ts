/**
 * A new segment written by compaction. Its file has the suffix `.cleaned` until `finish` makes it durable under its final name. It becomes
 * part of the log only when a checkpoint lists it.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { type FileHandle, isOutOfFiles } from '../../runtime/runtime.ts'
import { asStorageError, type DirectoryHealth, isDiskFull } from '../directory/directory-health.ts'
import { CLEANED_SUFFIX, SEGMENT_SUFFIXES } from '../file-names.ts'
import { OffsetIndex } from '../segments/offset-index.ts'
import { Segment, type SegmentParts } from '../segments/segment.ts'
import { TimeIndex } from '../segments/time-index.ts'

/** Maximum size of the write buffer. It grows on demand, because most segments of internal topics are tiny. */
const WRITE_BYTES = 1024 * 1024

/** Bytes written between fsyncs. A single fsync of the whole segment would delay the fsyncs of other logs. */
const SYNC_BYTES = 8 * 1024 * 1024

/** Maximum segment size. The offset index stores file positions in 31 bits. */
const SEGMENT_BYTES_MAX = 2 ** 31 - 1

export interface CopyParts extends SegmentParts {
  readonly health: DirectoryHealth
}

export class SegmentCopy {
  readonly segment: Segment
  readonly #parts: CopyParts
  readonly #intervalBytes: number
  readonly #file: FileHandle
  #pending = Buffer.alloc(0)
  #pendingBytes = 0
  #writtenBytes = 0
  #unsyncedBytes = 0
  #isClosed = false

  private constructor(parts: CopyParts, segment: Segment, intervalBytes: number, file: FileHandle) {
    this.#parts = parts
    this.segment = segment
    this.#intervalBytes = intervalBytes
    this.#file = file
  }

  /** Starts writing `segment`, which must be empty. */
  static async begin(parts: CopyParts, segment: Segment, intervalBytes: number): Promise<SegmentCopy> {
    const file = await withWriteErrors(parts, segment, async () => {
      const path = `${segment.path}${CLEANED_SUFFIX}`
      // An earlier attempt may have left a file.
      await parts.files.remove(path)
      return parts.files.open(path, 'create')
    })
    segment.activate({ offsets: new OffsetIndex(), times: new TimeIndex() })
    return new SegmentCopy(parts, segment, intervalBytes, file)
  }

  /** Appends a batch. The caller may reuse the buffer once this resolves. */
  async add(batch: Buffer): Promise<void> {
    const position = this.#writtenBytes + this.#pendingBytes
    if (position + batch.length > SEGMENT_BYTES_MAX)
      throw new TidemarkError('LIMIT_EXCEEDED', `${this.segment.path} would have more than ${SEGMENT_BYTES_MAX} bytes`)
    this.segment.noteBatch(batch, position, this.#intervalBytes, 0)
    if (this.#pendingBytes + batch.length > WRITE_BYTES) await withWriteErrors(this.#parts, this.segment, () => this.#writePending())
    if (batch.length > WRITE_BYTES) return withWriteErrors(this.#parts, this.segment, () => this.#write(batch))
    const neededBytes = this.#pendingBytes + batch.length
    if (neededBytes > this.#pending.length) this.#pending = Buffer.concat([this.#pending], Math.min(4 * neededBytes, WRITE_BYTES))
    this.#pendingBytes += batch.copy(this.#pending, this.#pendingBytes)
  }

  /** Makes the segment durable under its final name. */
  async finish(): Promise<void> {
    const { segment } = this
    await withWriteErrors(this.#parts, segment, async () => {
      await this.#writePending()
      await this.#file.datasync()
      await this.#close()
      await segment.writeIndexes()
      await this.#parts.files.rename(`${segment.path}${CLEANED_SUFFIX}`, segment.path)
      await this.#parts.files.syncDirectory(segment.directory)
    })
    segment.seal()
  }

  /** Removes the copy's files. Failures are ignored, because the next start removes leftovers. */
  async discard(): Promise<void> {
    await this.#close().catch(() => {})
    this.segment.forgetFiles()
    for (const path of [`${this.segment.path}${CLEANED_SUFFIX}`, ...SEGMENT_SUFFIXES.map((suffix) => this.segment.pathOf(suffix))])
      await this.#parts.files.remove(path).catch(() => {})
  }

  async #close(): Promise<void> {
    if (this.#isClosed) return
    this.#isClosed = true
    await this.#file.close()
  }

  async #writePending(): Promise<void> {
    const bytes = this.#pendingBytes
    this.#pendingBytes = 0
    if (bytes > 0) await this.#write(this.#pending.subarray(0, bytes))
  }

  async #write(bytes: Buffer): Promise<void> {
    await this.#file.write([bytes], this.#writtenBytes)
    this.#writtenBytes += bytes.length
    this.#unsyncedBytes += bytes.length
    if (this.#unsyncedBytes < SYNC_BYTES) return
    await this.#file.datasync()
    this.#unsyncedBytes = 0
  }
}

/**
 * Runs `work` and converts its errors to storage errors. A full disk or a lack of file descriptors only aborts the compacted copy; any
 * other error marks the data directory as failed.
 */
async function withWriteErrors<T>({ health }: CopyParts, segment: Segment, work: () => Promise<T>): Promise<T> {
  try {
    return await work()
  } catch (error) {
    if (isDiskFull(error)) throw new TidemarkError('DISK_FULL', `${segment.path}: no space for the compacted segment`, { cause: error })
    const failure = asStorageError(error, segment.directory)
    if (!isOutOfFiles(error)) health.fail(`${segment.path}: writing failed`, failure)
    throw failure
  }
}
