/**
 * Decodes selected records of a batch in bounded memory.
 *
 * A compressed batch can be thousands of times larger than its stored size, and a decoded record costs far more than its bytes. So a large
 * batch is decompressed chunk by chunk and only as far as it is read, and nothing is allocated for a record until the caller has accepted it.
 */
import { BATCH_HEADER_BYTES, type BatchHeader, codecOf, isAppendTime, isControl, NODE_PRODUCER_ID_MIN } from './batch-header.ts'
import { badOffset, badRecord, checkedHeader, readField, readHeaderCount, readHeaders, type RecordView } from './batch-reader.ts'
import { CODECS, type Codec, compressionOfNumber, DECOMPRESSED_BYTES_MAX_DEFAULT } from '../compression/compression.ts'
import { TidemarkError } from '../errors.ts'
import { type Cursor, readVarint, VARINT_MAX_BYTES } from './varint.ts'

/** The estimated memory overhead of a decoded record and of each of its headers, in bytes, in addition to their content. */
export const RECORD_OVERHEAD_BYTES = 400
const HEADER_OVERHEAD_BYTES = 250

/** The largest record that is decoded. It exceeds what a producer may send, because a dead letter adds headers to its original. */
const RECORD_BYTES_MAX = DECOMPRESSED_BYTES_MAX_DEFAULT + 1024 * 1024
const HEADERS_MAX = 131_072

/** The maximum encoded size of a record's first four fields: length, attributes, timestamp delta and offset delta. */
const PREFIX_BYTES_MAX = 1 + 3 * VARINT_MAX_BYTES

const WHOLE_BYTES_DEFAULT = 2 * 1024 * 1024

/**
 * A conservative compression ratio for estimating decompressed size. If even this estimate exceeds the limit for a single call, the batch
 * is decompressed in chunks from the start.
 */
const LOW_RATIO = 3

const EMPTY = Buffer.alloc(0)

export interface ScannerOptions {
  /** Whether to verify the checksum of the batch. Default true. */
  readonly checkCrc?: boolean
  /** A batch that decompresses to at most this size is decompressed in one synchronous call. Default 2 MiB. */
  readonly wholeBytesMax?: number
  /** Each record gets its own copy of its bytes, so that it keeps no larger buffer alive. */
  readonly copies?: boolean
  /** Wraps the chunk iterator of a batch that exceeds `wholeBytesMax`, for example to limit how many batches are decompressed at once. */
  readonly throttle?: (chunks: AsyncIterable<Buffer> | Iterable<Buffer>) => AsyncIterable<Buffer>
  /** Spreads the synchronous decompression of many scanners over several turns of the event loop. */
  readonly pacer?: DecompressionPacer
}

export interface DecompressionPacer {
  /** A promise that resolves in the next event loop turn. Set only while the decompression budget of the current turn is used up. */
  readonly pause: Promise<void> | undefined
  count(bytes: number): void
}

export interface RecordSelector {
  /**
   * Decides, for each record in order, whether to decode it, skip it or stop the scan. After `stop`, the next scan begins with the same
   * record.
   */
  select(offset: number, timestampMs: number): 'take' | 'skip' | 'stop'
  /**
   * Decides whether the selected record may use `bytes` of memory once decoded. If it returns false, the scan stops before the record. For
   * a record with headers, it is called a second time with their memory added.
   */
  admit?(bytes: number): boolean
  /** Receives a selected record, and the memory that it takes. */
  accept?(record: RecordView, bytes: number): void
}

/** Estimates the memory usage of a decoded record. */
export function memoryOf({ key, value, headers }: RecordView): number {
  let bytes = RECORD_OVERHEAD_BYTES + (key?.length ?? 0) + (value?.length ?? 0)
  for (const [name, content] of headers) bytes += HEADER_OVERHEAD_BYTES + name.length + (content?.length ?? 0)
  return bytes
}

/**
 * Runs one scan over a batch, then closes the scanner. Resolves with true if the scan reached the end of the batch. Rejects as
 * `RecordScanner.scan` does.
 */
export async function scanBatch(batch: Buffer, selector: RecordSelector, options: ScannerOptions = {}): Promise<boolean> {
  const scanner = new RecordScanner(batch, options)
  try {
    return await scanner.scan(selector)
  } finally {
    await scanner.close()
  }
}

export class RecordScanner {
  readonly #batch: Buffer
  readonly #header: BatchHeader
  readonly #options: ScannerOptions
  #isOpen = false
  /** Decompressed bytes. Between records, its position is the start of the next record. */
  #cursor: Cursor = cursorOf(EMPTY)
  /** The decompressed chunks that follow the bytes in `#cursor`. Undefined if no more chunks follow. */
  #chunks: AsyncIterator<Buffer> | undefined
  #remainingRecords: number
  #previousOffset: number
  #oversizedOffset: number | undefined

  /** Prepares to scan `batch`. Throws `CORRUPT_BATCH` if the length or the checksum of the batch is wrong. */
  constructor(batch: Buffer, options: ScannerOptions = {}) {
    this.#batch = batch
    this.#header = checkedHeader(batch, options)
    this.#options = options
    this.#remainingRecords = this.#header.recordCount
    this.#previousOffset = this.#header.baseOffset - 1
  }

  /** Whether the scanner has not passed `offset` yet, so that continuing the scan visits every record from `offset` on. */
  isBefore(offset: number): boolean {
    return this.#previousOffset < offset && this.#oversizedOffset === undefined
  }

  /** The offset of the record that was too large to decode, if that is why `scan` has failed. */
  get oversizedOffset(): number | undefined {
    return this.#oversizedOffset
  }

  /**
   * Scans from the current position until the selector stops the scan or the batch ends. Resolves with true at the end of the batch.
   * Rejects with `CORRUPT_BATCH`, a codec error, or `LIMIT_EXCEEDED` for a selected record that is too large to decode.
   */
  async scan(selector: RecordSelector): Promise<boolean> {
    const header = this.#header
    if (isControl(header.attributes) || header.recordCount === 0) return true
    if (header.recordCount < 0) throw badRecord(header)
    const codecId = codecOf(header.attributes)
    if (!this.#isOpen) {
      const codec = codecId === 0 ? undefined : CODECS[compressionOfNumber(codecId)]
      const pacer = codec && this.#options.pacer
      for (let pause = pacer?.pause; pause !== undefined; pause = pacer?.pause) await pause
      this.#open(codec)
    }
    for (let need = this.#scanBuffered(selector); need !== 'end'; need = this.#scanBuffered(selector)) {
      if (need === 'stop') return false
      if ('skipBytes' in need) await this.#skip(need.skipBytes)
      else await this.#buffer(need.bufferBytes)
    }
    if (this.#chunks !== undefined) await this.#buffer(1)
    if (this.#cursor.position !== this.#cursor.end)
      throw new TidemarkError('CORRUPT_BATCH', `the batch at offset ${header.baseOffset} has bytes after its last record`)
    return true
  }

  /** Frees the decompressor at once instead of at the next garbage collection. */
  async close(): Promise<void> {
    await this.#chunks?.return?.()
  }

  #open(codec: Codec | undefined): void {
    this.#isOpen = true
    const compressed = this.#batch.subarray(BATCH_HEADER_BYTES)
    if (codec === undefined) {
      this.#cursor = cursorOf(compressed)
      return
    }
    const { wholeBytesMax = WHOLE_BYTES_DEFAULT, throttle = unthrottled, pacer } = this.#options
    const uncompressed = decompressIfSmall(codec, compressed, wholeBytesMax)
    pacer?.count(uncompressed?.length ?? wholeBytesMax)
    if (uncompressed === undefined) this.#chunks = throttle(codec.decompressChunks(compressed))[Symbol.asyncIterator]()
    else this.#cursor = cursorOf(uncompressed)
  }

  /**
   * Scans the records that are already decompressed. If it needs more data, it returns how many bytes to skip or buffer, counted from the
   * cursor position.
   */
  #scanBuffered(selector: RecordSelector): 'end' | 'stop' | { readonly skipBytes: number } | { readonly bufferBytes: number } {
    const [cursor, header] = [this.#cursor, this.#header]
    const hasMore = this.#chunks !== undefined
    const fixedTimestamp = isAppendTime(header.attributes) ? header.maxTimestamp : undefined
    while (this.#remainingRecords > 0) {
      const start = cursor.position
      if (hasMore && cursor.end - start < PREFIX_BYTES_MAX) return { bufferBytes: PREFIX_BYTES_MAX }
      const length = readVarint(cursor)
      const end = cursor.position++ + length
      const timestampDelta = readVarint(cursor)
      const timestampMs = fixedTimestamp ?? header.baseTimestamp + timestampDelta
      const offset = header.baseOffset + readVarint(cursor)
      if (end <= cursor.position || (end > cursor.end && !hasMore)) throw badRecord(header)
      // A consumer continues after the last offset it received, so an invalid offset would make it skip or repeat records.
      if (offset <= this.#previousOffset || offset > header.lastOffset) throw badOffset(header, offset)
      const choice = selector.select(offset, timestampMs)
      if (choice === 'take' && length > RECORD_BYTES_MAX) throw this.#oversized(offset, length, RECORD_BYTES_MAX, 'bytes')
      const bytes = length + RECORD_OVERHEAD_BYTES
      const isStopped = choice === 'stop' || (choice === 'take' && selector.admit?.(bytes) === false)
      if (isStopped || (choice === 'take' && (end > cursor.end || !this.#decode(selector, end, offset, timestampMs, bytes)))) {
        cursor.position = start
        return isStopped || end <= cursor.end ? 'stop' : { bufferBytes: end - start }
      }
      this.#remainingRecords--
      this.#previousOffset = offset
      if (end > cursor.end) return { skipBytes: end - cursor.position }
      cursor.position = end
    }
    return 'end'
  }

  /** Decodes the record whose key is at the cursor. Returns false if the selector does not admit the memory for its headers. */
  #decode(selector: RecordSelector, recordEnd: number, offset: number, timestampMs: number, recordBytes: number): boolean {
    const header = this.#header
    const { buffer, position } = this.#cursor
    // A record that fills most of its buffer needs no copy.
    const isCopied = this.#options.copies === true && (recordEnd - position) * 1.25 < buffer.buffer.byteLength
    const cursor = isCopied ? cursorOf(copyOf(buffer, position, recordEnd)) : this.#cursor
    const end = isCopied ? cursor.end : recordEnd
    const key = readField(cursor, end, header)
    const value = readField(cursor, end, header)
    const headerCount = readHeaderCount(cursor, end, header)
    if (headerCount > HEADERS_MAX) throw this.#oversized(offset, headerCount, HEADERS_MAX, 'headers')
    const bytes = recordBytes + headerCount * HEADER_OVERHEAD_BYTES
    if (headerCount > 0 && selector.admit?.(bytes) === false) return false
    const record = { offset, timestampMs, key, value, headers: readHeaders(cursor, end, headerCount, header) }
    selector.accept?.(header.producerId < NODE_PRODUCER_ID_MIN ? record : { ...record, isFromNode: true }, bytes)
    return true
  }

  /** Makes `bytes` contiguous bytes available at the cursor, or all that are left. */
  async #buffer(bytes: number): Promise<void> {
    let { buffer, position, end } = this.#cursor
    let isOwn = false
    while (end - position < bytes) {
      const chunk = await this.#nextChunk()
      if (chunk === undefined) break
      if (end === position) [buffer, position, end] = [chunk, 0, chunk.length]
      else {
        if (!isOwn || end + chunk.length > buffer.length) {
          const grown = Buffer.allocUnsafeSlow(bytes + chunk.length)
          end = buffer.copy(grown, 0, position, end)
          ;[buffer, position, isOwn] = [grown, 0, true]
        }
        end += chunk.copy(buffer, end)
      }
    }
    this.#cursor = { buffer, position, end }
  }

  async #skip(bytes: number): Promise<void> {
    let remainingBytes = bytes
    while (remainingBytes > this.#cursor.end - this.#cursor.position) {
      remainingBytes -= this.#cursor.end - this.#cursor.position
      const chunk = await this.#nextChunk()
      if (chunk === undefined) throw badRecord(this.#header)
      this.#cursor = cursorOf(chunk)
    }
    this.#cursor.position += remainingBytes
  }

  async #nextChunk(): Promise<Buffer | undefined> {
    const next = await this.#chunks?.next().catch((caught: unknown) => {
      const error = TidemarkError.from(caught)
      const batch = `the batch at offsets ${this.#header.baseOffset} to ${this.#header.lastOffset}`
      throw new TidemarkError(error.code, `${batch} cannot be decompressed: ${error.message}`, { cause: error })
    })
    if (next !== undefined && next.done !== true) return next.value
    this.#chunks = undefined
    return undefined
  }

  #oversized(offset: number, count: number, max: number, unit: string): TidemarkError {
    this.#oversizedOffset = offset
    const problem = `the record at offset ${offset} has ${count} ${unit}, and at most ${max} can be decoded`
    return new TidemarkError('LIMIT_EXCEEDED', `${problem}; to skip it, read from offset ${offset + 1} or reset the group to that offset`)
  }
}

/** Decompresses in one synchronous call. Undefined if the result exceeds `maxBytes`, or probably would. */
export function decompressIfSmall(codec: Codec, compressed: Buffer, maxBytes: number): Buffer | undefined {
  if (compressed.length * LOW_RATIO > maxBytes) return undefined
  try {
    return codec.decompress(compressed, maxBytes)
  } catch (error) {
    if (TidemarkError.is(error) && error.code === 'LIMIT_EXCEEDED') return undefined
    throw error
  }
}

async function* unthrottled(chunks: AsyncIterable<Buffer> | Iterable<Buffer>): AsyncIterable<Buffer> {
  yield* chunks
}

function cursorOf(buffer: Buffer): Cursor {
  return { buffer, position: 0, end: buffer.length }
}

function copyOf(buffer: Buffer, start: number, end: number): Buffer {
  const copy = Buffer.allocUnsafe(end - start)
  buffer.copy(copy, 0, start, end)
  return copy
}
