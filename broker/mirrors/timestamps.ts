/**
 * Removes the timestamps that tidemark cannot represent, such as those in nanoseconds, which Kafka accepts. Their records get -1, "no
 * timestamp": lookups by time skip them, and retention counts from their arrival. Any other value would be a guess.
 */
import { CODECS, compressionOfNumber, DECOMPRESSED_BYTES_MAX_DEFAULT } from '../../protocol/compression/compression.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import {
  AT,
  BATCH_HEADER_BYTES,
  CODEC_MASK,
  codecOf,
  DELETE_HORIZON_BIT,
  isAppendTime,
  isChecksumValid,
  readAttributes,
  readBaseOffset,
  readRecordCount,
  readRoundedInt64,
  TIMESTAMP_MAX,
  writeInt64,
} from '../../protocol/records/batch-header.ts'
import { withRecords } from '../../protocol/records/batch-rewrite.ts'
import { type Cursor, readVarint, VARINT_MAX_BYTES, varintSize, writeVarint } from '../../protocol/records/varint.ts'

const NO_TIMESTAMP = -1

/** The size of a 64-bit varint, and that of the smallest record. */
const DELTA_BYTES_MAX = 10
const RECORD_BYTES_MIN = 7

/** Receives a record's position in the uncompressed records: its timestamp delta is from `deltaAt` to `restAt`. */
type Visit = (deltaAt: number, restAt: number, end: number) => void

/** Returns the same batch, or an uncompressed one with other timestamps. `decodedBytes` is the size of the records that had to be read. */
export function withValidTimestamps(batch: Buffer): { readonly batch: Buffer; readonly decodedBytes: number } {
  const unchanged = { batch, decodedBytes: 0 }
  if (batch.length < BATCH_HEADER_BYTES) return unchanged
  const isHeaderValid = [AT.baseTimestamp, AT.maxTimestamp].every((at) => Math.abs(readRoundedInt64(batch, at)) <= TIMESTAMP_MAX)
  // With log append time, the records still have the producer's timestamps, but the header shows only the first.
  const mayHideOne = isAppendTime(readAttributes(batch)) && readRecordCount(batch) > 1
  if ((isHeaderValid && !mayHideOne) || !isChecksumValid(batch)) return unchanged
  let decodedBytes = DECOMPRESSED_BYTES_MAX_DEFAULT
  try {
    const codec = compressionOfNumber(readRecordCount(batch) === 0 ? 0 : codecOf(readAttributes(batch)))
    const records = CODECS[codec].decompress(batch.subarray(BATCH_HEADER_BYTES), DECOMPRESSED_BYTES_MAX_DEFAULT)
    decodedBytes = records.length
    let isValid = isHeaderValid
    forEachRecord(records, (deltaAt, restAt) => {
      isValid &&= restAt - deltaAt < VARINT_MAX_BYTES
    })
    return { batch: isValid ? batch : rewrite(batch, records), decodedBytes }
  } catch (error) {
    // Like any other batch with undecodable records, it is copied as it is.
    if (isHeaderValid) return { batch, decodedBytes }
    const cause = `has a timestamp that is out of range, and undecodable records: ${TidemarkError.from(error).message}`
    throw new TidemarkError('CORRUPT_BATCH', `the batch of the source at offset ${readBaseOffset(batch)} ${cause}`)
  }
}

function rewrite(batch: Buffer, records: Buffer): Buffer {
  const attributes = readAttributes(batch)
  const sourceBase = batch.readBigInt64BE(AT.baseTimestamp)
  const appendMs = isAppendTime(attributes) ? validOrNone(batch.readBigInt64BE(AT.maxTimestamp)) : undefined
  const hasHorizon = (attributes & DELETE_HORIZON_BIT) !== 0 && validOrNone(sourceBase) !== NO_TIMESTAMP
  let baseTimestamp = hasHorizon ? Number(sourceBase) : appendMs
  let maxTimestamp = appendMs ?? NO_TIMESTAMP
  // A delta grows by less than its largest size, and the record's length by a byte.
  const out = Buffer.allocUnsafe(records.length + Math.ceil(records.length / RECORD_BYTES_MIN) * VARINT_MAX_BYTES)
  let at = 0
  forEachRecord(records, (deltaAt, restAt, end) => {
    const timestampMs = appendMs ?? validOrNone(BigInt.asIntN(64, sourceBase + readDelta(records, deltaAt, restAt)))
    baseTimestamp ??= timestampMs
    maxTimestamp = Math.max(maxTimestamp, timestampMs)
    at = writeVarint(out, 1 + varintSize(timestampMs - baseTimestamp) + end - restAt, at)
    out[at++] = records[deltaAt - 1] as number
    at = writeVarint(out, timestampMs - baseTimestamp, at)
    at += records.copy(out, at, restAt, end)
  })
  const header = Buffer.from(batch.subarray(0, BATCH_HEADER_BYTES))
  header.writeInt16BE(attributes & ~(hasHorizon ? CODEC_MASK : CODEC_MASK | DELETE_HORIZON_BIT), AT.attributes)
  writeInt64(header, baseTimestamp ?? NO_TIMESTAMP, AT.baseTimestamp)
  return withRecords(header, {
    records: out.subarray(0, at),
    recordCount: readRecordCount(batch),
    maxTimestamp,
    deleteHorizonMs: undefined,
  })
}

function validOrNone(timestampMs: bigint): number {
  return timestampMs >= 0n && timestampMs <= TIMESTAMP_MAX ? Number(timestampMs) : NO_TIMESTAMP
}

/** `RecordCursor` would reject a delta beyond 2^53. */
function forEachRecord(records: Buffer, visit: Visit): void {
  for (const cursor: Cursor = { buffer: records, position: 0, end: records.length }; cursor.position < cursor.end;) {
    const length = readVarint(cursor)
    const [deltaAt, end] = [cursor.position + 1, cursor.position + length]
    let restAt = deltaAt + 1
    while (restAt < deltaAt + DELTA_BYTES_MAX && (records[restAt - 1] ?? 0) >= 0x80) restAt++
    if (length < RECORD_BYTES_MIN - 1 || restAt > end || end > cursor.end)
      throw new TidemarkError('CORRUPT_BATCH', 'a record has inconsistent lengths')
    visit(deltaAt, restAt, end)
    cursor.position = end
  }
}

function readDelta(records: Buffer, from: number, end: number): bigint {
  let zigzag = 0n
  for (let at = end - 1; at >= from; at--) zigzag = (zigzag << 7n) | BigInt((records[at] as number) & 0x7f)
  return (zigzag >> 1n) ^ -(zigzag & 1n)
}
