/** Decodes the records of stored batches. Keys and values are slices of the batch, not copies. */
import {
  BATCH_HEADER_BYTES,
  type BatchHeader,
  batchSizeAt,
  codecOf,
  isAppendTime,
  isChecksumValid,
  isControl,
  NODE_PRODUCER_ID_MIN,
  readBatchHeader,
} from './batch-header.ts'
import { sliceOf } from '../bytes/buffers.ts'
import { CODECS, compressionOfNumber, DECOMPRESSED_BYTES_MAX_DEFAULT } from '../compression/compression.ts'
import { TidemarkError } from '../errors.ts'
import { type Cursor, readVarint } from './varint.ts'

/** A decoded record. Its buffers are slices of the batch, so they keep the batch in memory and must not be modified. */
export interface RecordView {
  readonly offset: number
  readonly timestampMs: number
  readonly key: Buffer | null
  readonly value: Buffer | null
  readonly headers: readonly (readonly [name: string, value: Buffer | null])[]
  /** True if a node built the batch, so that its dead-letter headers cannot have been forged by a producer. See `NODE_PRODUCER_ID_MIN`. */
  readonly isFromNode?: boolean
}

export interface BatchReadOptions {
  /** Whether to verify the checksum of the batch. Default true. */
  readonly checkCrc?: boolean
  /** The maximum decompressed size of a batch. Default 64 MiB. */
  readonly maxDecompressedBytes?: number
}

/** The largest valid batch size. A header that declares more is corrupt. */
const BATCH_BYTES_MAX = 2 ** 31 - 1

const NO_HEADERS: RecordView['headers'] = []

/** Splits concatenated batches. Throws `CORRUPT_BATCH` if one is truncated. */
export function splitBatches(buffer: Buffer): Buffer[] {
  const batches: Buffer[] = []
  for (let at = 0; at < buffer.length;) {
    const sizeBytes = batchSizeAt(buffer, at, buffer.length, BATCH_BYTES_MAX)
    if (sizeBytes === undefined || sizeBytes > buffer.length - at)
      throw new TidemarkError('CORRUPT_BATCH', `a batch is cut off: ${buffer.length - at} bytes are left`)
    batches.push(buffer.subarray(at, at + sizeBytes))
    at += sizeBytes
  }
  return batches
}

/**
 * Decodes all records of a batch; a control batch yields none. Throws `CORRUPT_BATCH` and codec errors. The result can be thousands of
 * times larger than the batch, so use `RecordScanner` for batches from producers.
 */
export async function readRecords(batch: Buffer, options: BatchReadOptions = {}): Promise<RecordView[]> {
  const header = checkedHeader(batch, options)
  if (isControl(header.attributes) || header.recordCount === 0) return []
  const codecId = codecOf(header.attributes)
  if (codecId === 0) return decodeRecords(batch, BATCH_HEADER_BYTES, header)
  const codec = CODECS[compressionOfNumber(codecId)]
  const plain = codec.decompress(batch.subarray(BATCH_HEADER_BYTES), options.maxDecompressedBytes ?? DECOMPRESSED_BYTES_MAX_DEFAULT)
  return decodeRecords(plain, 0, header)
}

/** Decodes all records of an uncompressed batch that this process built. Does not verify the checksum. */
export function readPlainRecords(batch: Buffer): RecordView[] {
  return decodeRecords(batch, BATCH_HEADER_BYTES, readBatchHeader(batch))
}

/** Reads the header of a batch. Throws `CORRUPT_BATCH` if the length or checksum is invalid. */
export function checkedHeader(batch: Buffer, options: BatchReadOptions): BatchHeader {
  const sizeBytes = batchSizeAt(batch, 0, batch.length, batch.length)
  if (sizeBytes !== batch.length) throw new TidemarkError('CORRUPT_BATCH', `a batch claims ${sizeBytes} bytes and has ${batch.length}`)
  const header = readBatchHeader(batch)
  if ((options.checkCrc ?? true) && !isChecksumValid(batch)) {
    throw new TidemarkError('CORRUPT_BATCH', `the checksum of the batch at offset ${header.baseOffset} is wrong`)
  }
  return header
}

function decodeRecords(bytes: Buffer, start: number, header: BatchHeader): RecordView[] {
  const { recordCount } = header
  // Every record takes at least seven bytes, so a larger count is invalid even if the checksum matches.
  if (recordCount < 0 || recordCount > (bytes.length - start) / 7) {
    throw new TidemarkError(
      'CORRUPT_BATCH',
      `the batch at offset ${header.baseOffset} claims ${recordCount} records in ${bytes.length - start} bytes`,
    )
  }
  const records = new Array<RecordView>(recordCount)
  const cursor: Cursor = { buffer: bytes, position: start, end: bytes.length }
  const fixedTimestamp = isAppendTime(header.attributes) ? header.maxTimestamp : undefined
  let previousOffset = header.baseOffset - 1
  for (let index = 0; index < recordCount; index++) {
    const record = decodeRecord(cursor, header, fixedTimestamp)
    // A consumer continues after the last offset it received, so an invalid offset would make it skip or repeat records.
    if (record.offset <= previousOffset || record.offset > header.lastOffset) throw badOffset(header, record.offset)
    previousOffset = record.offset
    records[index] = record
  }
  if (cursor.position !== cursor.end)
    throw new TidemarkError('CORRUPT_BATCH', `the batch at offset ${header.baseOffset} has bytes after its last record`)
  return header.producerId < NODE_PRODUCER_ID_MIN ? records : records.map((record) => ({ ...record, isFromNode: true }))
}

function decodeRecord(cursor: Cursor, header: BatchHeader, fixedTimestamp: number | undefined): RecordView {
  const length = readVarint(cursor)
  const end = cursor.position + length
  if (length < 0 || end > cursor.end) throw badRecord(header)
  cursor.position++
  const timestampMs = header.baseTimestamp + readVarint(cursor)
  const offset = header.baseOffset + readVarint(cursor)
  const key = readField(cursor, end, header)
  const value = readField(cursor, end, header)
  const headers = readHeaders(cursor, end, readHeaderCount(cursor, end, header), header)
  return { offset, timestampMs: fixedTimestamp ?? timestampMs, key, value, headers }
}

export function readHeaderCount(cursor: Cursor, end: number, header: BatchHeader): number {
  const count = readVarint(cursor)
  // A header takes at least two bytes.
  if (count < 0 || count > (end - cursor.position) / 2) throw badRecord(header)
  return count
}

/** Reads the headers of a record, which must end exactly at `end`. */
export function readHeaders(cursor: Cursor, end: number, count: number, header: BatchHeader): RecordView['headers'] {
  const headers = count === 0 ? NO_HEADERS : readHeaderList(cursor, end, count, header)
  if (cursor.position !== end) throw badRecord(header)
  return headers
}

function readHeaderList(cursor: Cursor, end: number, count: number, header: BatchHeader): RecordView['headers'] {
  const headers: [string, Buffer | null][] = []
  while (headers.length < count) {
    const name = readField(cursor, end, header)
    if (name === null) throw badRecord(header)
    headers.push([headerName(name, headers.length), readField(cursor, end, header)])
  }
  return headers
}

/** The last short name at each position of a header list. Records repeat their names, and comparing one is faster than decoding it. */
const LAST_NAMES: string[] = Array.from({ length: 16 }, () => '')
const LAST_NAME_BYTES_MAX = 32

function headerName(bytes: Buffer, position: number): string {
  const last = LAST_NAMES[position]
  if (last === undefined || bytes.length > LAST_NAME_BYTES_MAX) return bytes.toString()
  let at = 0
  while (at < last.length && last.charCodeAt(at) < 0x80 && last.charCodeAt(at) === bytes[at]) at++
  return at === last.length && at === bytes.length ? last : (LAST_NAMES[position] = bytes.toString())
}

/** Reads a length-prefixed key, value or header field as a slice of the buffer. `end` is the end position of the record. */
export function readField(cursor: Cursor, end: number, header: BatchHeader): Buffer | null {
  const length = readVarint(cursor)
  if (length === -1) return null
  const start = cursor.position
  if (length < -1 || start + length > end) throw badRecord(header)
  cursor.position = start + length
  return sliceOf(cursor.buffer, start, length)
}

export function badOffset(header: BatchHeader, offset: number): TidemarkError {
  return new TidemarkError('CORRUPT_BATCH', `a record of the batch ${header.baseOffset} to ${header.lastOffset} has the offset ${offset}`)
}

export function badRecord(header: BatchHeader): TidemarkError {
  return new TidemarkError('CORRUPT_BATCH', `a record of the batch at offset ${header.baseOffset} has inconsistent lengths`)
}
