/**
 * The header of a Kafka record batch (format v2, magic 2): layout, accessors, and validation of produced batches. All numbers are
 * big-endian.
 *
 * ```
 * position  bytes  field
 *        0      8  baseOffset            set by the leader
 *        8      4  batchLength           bytes after this field
 *       12      4  partitionLeaderEpoch  set by the leader
 *       16      1  magic                 2
 *       17      4  crc                   CRC-32C of everything from `attributes` to the end
 *       21      2  attributes            bits 0-2 codec, 3 timestamp type, 4 transactional, 5 control, 6 delete horizon,
 *                                         8-15 the highest job priority, set by the leader (Kafka's clients ignore these bits)
 *       23      4  lastOffsetDelta       last offset = baseOffset + this
 *       27      8  baseTimestamp
 *       35      8  maxTimestamp
 *       43      8  producerId            -1: none
 *       51      2  producerEpoch
 *       53      4  baseSequence
 *       57      4  recordCount
 *       61      …  records
 * ```
 *
 * The checksum does not cover the two fields that the leader sets. An append therefore validates the batch once, patches those fields in
 * place, and stores the rest as the client sent it.
 */
import { crc32c } from './crc32c.ts'
import { TidemarkError } from '../errors.ts'
import { OFFSET_MAX } from '../naming/ids.ts'
import { PRIORITY_HEADER, parsePriority } from './priorities.ts'
import { type Cursor, readVarint } from './varint.ts'

export const AT = {
  baseOffset: 0,
  batchLength: 8,
  leaderEpoch: 12,
  magic: 16,
  crc: 17,
  attributes: 21,
  lastOffsetDelta: 23,
  baseTimestamp: 27,
  maxTimestamp: 35,
  producerId: 43,
  producerEpoch: 51,
  baseSequence: 53,
  recordCount: 57,
} as const

export const BATCH_HEADER_BYTES = 61
/** The size of the `baseOffset` and `batchLength` fields, which the value of `batchLength` does not include. */
export const BATCH_LENGTH_OVERHEAD_BYTES = 12

const MAGIC = 2
export const CODEC_MASK = 0x07
const CODEC_MAX = 4
const APPEND_TIME_BIT = 0x08
export const TRANSACTIONAL_BIT = 0x10
export const CONTROL_BIT = 0x20
export const DELETE_HORIZON_BIT = 0x40
const UNKNOWN_BIT = 0x80

const PRIORITY_NAME = Buffer.from(PRIORITY_HEADER)

/** The smallest record: its length and six more fields, of one byte each. */
const RECORD_MIN_BYTES = 7

/** Marks a record without a timestamp. Kafka clients can send this; tidemark's client does not. */
const NO_TIMESTAMP = -1

/** The largest absolute timestamp accepted, in milliseconds. It is the limit of a JavaScript `Date`. */
export const TIMESTAMP_MAX = 8.64e15

/**
 * The maximum number of headers in a produced record. It bounds memory, because a two-byte header takes about 250 bytes once decoded.
 * Readers allow more headers, because dead-lettering adds some.
 */
const PRODUCED_HEADERS_MAX = 100_000

/** Sequences and offset deltas are 31-bit. */
const INT31_MAX = 0x7fffffff

/**
 * Producer ids at or above this value mark batches built by a node: dead letters, redriven records and results. The controller never
 * allocates such ids and leaders reject them from clients, so the record headers in these batches can be trusted. Kafka clients and older
 * nodes see an ordinary producer id, and compaction preserves it.
 */
export const NODE_PRODUCER_ID_MIN: number = 2 ** 52

/**
 * A mirror moves producer ids to the range from here to `NODE_PRODUCER_ID_MIN`, which the controller never reaches. The copied
 * batches therefore cannot deduplicate or fence a local producer, on any replica and after any restore.
 */
export const MIRRORED_PRODUCER_ID_MIN: number = 2 ** 51

/** The fields of a batch header. Timestamps in milliseconds since 1970. */
export interface BatchHeader {
  readonly baseOffset: number
  /** The size of the batch, including the header. */
  readonly sizeBytes: number
  readonly leaderEpoch: number
  readonly crc: number
  readonly attributes: number
  readonly lastOffset: number
  readonly baseTimestamp: number
  readonly maxTimestamp: number
  /** -1 if the producer is not idempotent. */
  readonly producerId: number
  readonly producerEpoch: number
  readonly baseSequence: number
  readonly recordCount: number
}

/** Reads the header of a complete batch. Throws `CORRUPT_BATCH` if a 64-bit field exceeds 2^53. */
export function readBatchHeader(buffer: Buffer, at = 0): BatchHeader {
  const baseOffset = readBaseOffset(buffer, at)
  return {
    baseOffset,
    sizeBytes: readBatchSize(buffer, at),
    leaderEpoch: buffer.readInt32BE(at + AT.leaderEpoch),
    crc: buffer.readUInt32BE(at + AT.crc),
    attributes: readAttributes(buffer, at),
    lastOffset: baseOffset + readLastOffsetDelta(buffer, at),
    baseTimestamp: readBaseTimestamp(buffer, at),
    maxTimestamp: readMaxTimestamp(buffer, at),
    producerId: readProducerId(buffer, at),
    producerEpoch: readProducerEpoch(buffer, at),
    baseSequence: readBaseSequence(buffer, at),
    recordCount: readRecordCount(buffer, at),
  }
}

export function readBaseOffset(buffer: Buffer, at = 0): number {
  return readInt64(buffer, at + AT.baseOffset)
}

/** The batch size according to the header, without validation. Use `batchSizeAt` for untrusted data. */
export function readBatchSize(buffer: Buffer, at = 0): number {
  return buffer.readInt32BE(at + AT.batchLength) + BATCH_LENGTH_OVERHEAD_BYTES
}

export function readLeaderEpoch(buffer: Buffer, at = 0): number {
  return buffer.readInt32BE(at + AT.leaderEpoch)
}

export function readAttributes(buffer: Buffer, at = 0): number {
  return buffer.readInt16BE(at + AT.attributes)
}

/** The highest job priority among the records of a stored batch. */
export function readPriority(buffer: Buffer, at = 0): number {
  return buffer.readUInt8(at + AT.attributes)
}

export function readLastOffsetDelta(buffer: Buffer, at = 0): number {
  return buffer.readInt32BE(at + AT.lastOffsetDelta)
}

export function readLastOffset(buffer: Buffer, at = 0): number {
  return readBaseOffset(buffer, at) + readLastOffsetDelta(buffer, at)
}

export function readBaseTimestamp(buffer: Buffer, at = 0): number {
  return readInt64(buffer, at + AT.baseTimestamp)
}

export function readMaxTimestamp(buffer: Buffer, at = 0): number {
  return readInt64(buffer, at + AT.maxTimestamp)
}

export function readProducerId(buffer: Buffer, at = 0): number {
  return readInt64(buffer, at + AT.producerId)
}

/** Whether the batch has a producer id that is reserved for nodes. Safe for bytes that have not been validated. */
export function hasNodeProducerId(batch: Buffer): boolean {
  return batch.length >= BATCH_HEADER_BYTES && batch.readInt32BE(AT.producerId) >= NODE_PRODUCER_ID_MIN / 0x1_0000_0000
}

/** Whether the batch has a producer id in the range of clients. Safe for bytes that have not been validated. */
export function hasClientProducerId(batch: Buffer): boolean {
  return batch.length >= BATCH_HEADER_BYTES && batch.readInt32BE(AT.producerId) >= 0 && !hasNodeProducerId(batch)
}

export function readProducerEpoch(buffer: Buffer, at = 0): number {
  return buffer.readInt16BE(at + AT.producerEpoch)
}

export function readBaseSequence(buffer: Buffer, at = 0): number {
  return buffer.readInt32BE(at + AT.baseSequence)
}

export function readRecordCount(buffer: Buffer, at = 0): number {
  return buffer.readInt32BE(at + AT.recordCount)
}

/** The codec number of a batch: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd. */
export function codecOf(attributes: number): number {
  return attributes & CODEC_MASK
}

/** Whether the batch uses log append time, in which case `maxTimestamp` is the timestamp of all its records. */
export function isAppendTime(attributes: number): boolean {
  return (attributes & APPEND_TIME_BIT) !== 0
}

/** Whether the batch belongs to a transaction. This includes the transaction's marker. */
export function isTransactional(attributes: number): boolean {
  return (attributes & TRANSACTIONAL_BIT) !== 0
}

/** Whether a produced batch belongs to a transaction. Safe for bytes that have not been validated. */
export function isTransactionalBatch(batch: Buffer): boolean {
  return batch.length >= BATCH_HEADER_BYTES && isTransactional(readAttributes(batch))
}

export function isControl(attributes: number): boolean {
  return (attributes & CONTROL_BIT) !== 0
}

/**
 * Reads and validates the size of the batch at `at`. Returns undefined if the length field extends past `end`. Throws `CORRUPT_BATCH` if
 * the size is smaller than a header or larger than `maxBytes`.
 */
export function batchSizeAt(buffer: Buffer, at: number, end: number, maxBytes: number): number | undefined {
  if (end - at < BATCH_LENGTH_OVERHEAD_BYTES) return undefined
  const sizeBytes = readBatchSize(buffer, at)
  if (sizeBytes < BATCH_HEADER_BYTES || sizeBytes > maxBytes) {
    throw new TidemarkError('CORRUPT_BATCH', `a batch claims ${sizeBytes} bytes, expected ${BATCH_HEADER_BYTES} to ${maxBytes}`)
  }
  return sizeBytes
}

export function isChecksumValid(buffer: Buffer, at = 0): boolean {
  return crc32c(buffer, at + AT.attributes, at + readBatchSize(buffer, at)) === buffer.readUInt32BE(at + AT.crc)
}

export interface ProducedBatchRules {
  /** Every record must have a key. */
  readonly needsKeys?: boolean
  /** Decompresses the records of a compressed batch. If omitted, the records of compressed batches are not validated. */
  readonly decompress?: (batch: Buffer) => Buffer
}

/**
 * Validates a produced batch, including its records, so that clients cannot store data that consumers cannot read. `buffer` must contain
 * exactly one batch. Throws `CORRUPT_BATCH`, `INVALID_RECORD`, `INVALID_TIMESTAMP` or `UNSUPPORTED_COMPRESSION`.
 *
 * Returns the earliest record timestamp, or infinity if no record has one.
 */
export function validateProducedBatch(buffer: Buffer, { needsKeys = false, decompress }: ProducedBatchRules = {}): number {
  if (buffer.length < BATCH_HEADER_BYTES)
    throw corrupt(`a batch of ${buffer.length} bytes is shorter than its header (${BATCH_HEADER_BYTES})`)
  const claimedBytes = readBatchSize(buffer)
  if (claimedBytes !== buffer.length)
    throw corrupt(`a batch claims ${claimedBytes} bytes but has ${buffer.length}; send one batch per partition in each request`)
  const magic = buffer[AT.magic]
  if (magic !== MAGIC) throw corrupt(`record format ${magic} is not supported, only ${MAGIC}`)
  if (!isChecksumValid(buffer)) throw corrupt('the checksum of a batch is wrong')
  validateAttributes(readAttributes(buffer))
  validateCounts(buffer)
  validateTimestamps(buffer)
  validateProducer(buffer)
  if (codecOf(readAttributes(buffer)) === 0)
    return validateRecords(buffer, { buffer, position: BATCH_HEADER_BYTES, end: buffer.length }, needsKeys)
  if (decompress === undefined) return Number.POSITIVE_INFINITY
  const records = decompress(buffer)
  return validateRecords(buffer, { buffer: records, position: 0, end: records.length }, needsKeys)
}

function validateAttributes(attributes: number): void {
  if ((attributes & UNKNOWN_BIT) !== 0) throw corrupt(`unknown attribute bits 0x${(attributes & 0xffff).toString(16)}`)
  if (codecOf(attributes) > CODEC_MAX)
    throw new TidemarkError('UNSUPPORTED_COMPRESSION', `compression codec ${codecOf(attributes)} is unknown`)
  if ((attributes & APPEND_TIME_BIT) !== 0) throw new TidemarkError('INVALID_TIMESTAMP', 'only the node may mark a batch as append time')
  if ((attributes & (CONTROL_BIT | DELETE_HORIZON_BIT)) !== 0) {
    throw new TidemarkError('INVALID_RECORD', 'control and delete-horizon batches are not accepted from producers')
  }
}

function validateCounts(buffer: Buffer): void {
  const recordCount = readRecordCount(buffer)
  const lastOffsetDelta = readLastOffsetDelta(buffer)
  if (recordCount <= 0) throw new TidemarkError('INVALID_RECORD', `a batch has ${recordCount} records, at least one is needed`)
  if (lastOffsetDelta !== recordCount - 1) throw corrupt(`a batch of ${recordCount} records has the last offset delta ${lastOffsetDelta}`)
  const isUncompressed = codecOf(readAttributes(buffer)) === 0
  if (isUncompressed && recordCount > (buffer.length - BATCH_HEADER_BYTES) / RECORD_MIN_BYTES) {
    throw corrupt(`${recordCount} records cannot fit into ${buffer.length} bytes`)
  }
}

function validateTimestamps(buffer: Buffer): void {
  for (const at of [AT.baseTimestamp, AT.maxTimestamp])
    if (Math.abs(readRoundedInt64(buffer, at)) > TIMESTAMP_MAX) throw impossibleTimestamp('a record', buffer.readBigInt64BE(at))
}

function validateProducer(buffer: Buffer): void {
  const producerId = readProducerId(buffer)
  if (isTransactional(readAttributes(buffer)) && !hasClientProducerId(buffer))
    throw new TidemarkError('INVALID_RECORD', `a transactional batch needs the producer id of a transaction, but has ${producerId}`)
  if (producerId === -1) return
  if (producerId < 0) throw corrupt(`producer id ${producerId}`)
  if (readProducerEpoch(buffer) < 0 || readBaseSequence(buffer) < 0)
    throw corrupt('a batch with a producer id needs an epoch and a sequence')
}

/**
 * Validates the records of `batch` without allocating; `cursor` points at the uncompressed records. Each record must lie within the batch
 * and have its index as offset delta, and no bytes may remain. Throws `CORRUPT_BATCH`, `INVALID_TIMESTAMP` or `INVALID_RECORD`.
 *
 * Some Kafka clients send a `maxTimestamp` that is lower than a record's timestamp. Lookups by timestamp would skip such a batch, so the
 * header is corrected. It also gets the highest priority. Returns the earliest timestamp.
 */
function validateRecords(batch: Buffer, cursor: Cursor, needsKeys: boolean): number {
  const recordCount = readRecordCount(batch)
  const baseTimestamp = readBaseTimestamp(batch)
  const claimedMaxTimestamp = readMaxTimestamp(batch)
  let maxTimestamp = claimedMaxTimestamp
  let minTimestamp = Number.POSITIVE_INFINITY
  let priority = 0
  for (let index = 0; index < recordCount; index++) {
    const length = readVarint(cursor)
    const recordEnd = cursor.position + length
    if (length < 0 || recordEnd > cursor.end) throw corrupt(`record ${index} claims ${length} bytes, more than the batch has left`)
    cursor.position++
    const timestamp = baseTimestamp + readVarint(cursor)
    if (Math.abs(timestamp) > TIMESTAMP_MAX) throw impossibleTimestamp(`record ${index}`, timestamp)
    if (timestamp < minTimestamp && timestamp !== NO_TIMESTAMP) minTimestamp = timestamp
    if (timestamp > maxTimestamp) maxTimestamp = timestamp
    const offsetDelta = readVarint(cursor)
    if (offsetDelta !== index) throw corrupt(`record ${index} has the offset delta ${offsetDelta}`)
    if (skipBytes(cursor, recordEnd, index) < 0 && needsKeys) throw missingKey(index)
    skipBytes(cursor, recordEnd, index)
    const headerCount = readVarint(cursor)
    if (headerCount !== 0) priority = Math.max(priority, skipHeaders(cursor, recordEnd, headerCount, index))
    if (headerCount > PRODUCED_HEADERS_MAX && !hasNodeProducerId(batch)) throw tooManyHeaders(index, headerCount)
    if (cursor.position !== recordEnd) throw corrupt(`record ${index} does not match its declared length`)
  }
  if (cursor.position !== cursor.end) throw corrupt(`${cursor.end - cursor.position} bytes are left after the last record`)
  if (maxTimestamp !== claimedMaxTimestamp || priority !== readPriority(batch)) {
    batch.writeUInt8(priority, AT.attributes)
    writeInt64(batch, maxTimestamp, AT.maxTimestamp)
    updateChecksum(batch, 0)
  }
  return minTimestamp
}

/** Returns the record's priority, or 0. */
function skipHeaders(cursor: Cursor, recordEnd: number, count: number, index: number): number {
  // A header takes at least two bytes.
  if (count < 0 || count > (recordEnd - cursor.position) / 2) throw corrupt(`record ${index} claims ${count} headers`)
  let priority = 0
  for (let header = 0; header < count; header++) {
    const nameBytes = skipBytes(cursor, recordEnd, index)
    if (nameBytes < 0) throw corrupt(`a header of record ${index} has no name`)
    const { buffer, position } = cursor
    const isPriority = nameBytes === PRIORITY_NAME.length && PRIORITY_NAME.compare(buffer, position - nameBytes, position) === 0
    const valueBytes = skipBytes(cursor, recordEnd, index)
    if (isPriority) priority = parsePriority(buffer, cursor.position - valueBytes, cursor.position) ?? 0
  }
  return priority
}

/** Skips a length-prefixed field and returns its length, or -1 for null. */
function skipBytes(cursor: Cursor, recordEnd: number, index: number): number {
  const length = readVarint(cursor)
  if (length < -1 || cursor.position + length > recordEnd) throw corrupt(`a field of record ${index} claims ${length} bytes`)
  if (length > 0) cursor.position += length
  return length
}

function impossibleTimestamp(record: string, timestamp: number | bigint): TidemarkError {
  const message = `${record} has the timestamp ${timestamp}, more than 270,000 years from 1970; timestamps are in milliseconds`
  return new TidemarkError('INVALID_TIMESTAMP', message, { outcome: 'failed' })
}

function tooManyHeaders(index: number, count: number): TidemarkError {
  const message = `record ${index} has ${count} headers, at most ${PRODUCED_HEADERS_MAX} are allowed`
  return new TidemarkError('INVALID_RECORD', message, { outcome: 'failed' })
}

function missingKey(index: number): TidemarkError {
  return new TidemarkError('INVALID_RECORD', `record ${index} has no key, but the topic is compacted and requires a key in every record`, {
    outcome: 'failed',
  })
}

/** Writes the base offset and leader epoch into a batch header. `baseOffset + lastOffsetDelta` must stay below 2^53. */
export function patchBatch(buffer: Buffer, at: number, baseOffset: number, leaderEpoch: number): void {
  writeInt64(buffer, baseOffset, at + AT.baseOffset)
  buffer.writeInt32BE(leaderEpoch, at + AT.leaderEpoch)
}

/** Sets the log append time of the batch and updates the checksum. */
export function stampAppendTime(buffer: Buffer, at: number, timestampMs: number): void {
  buffer.writeInt16BE(readAttributes(buffer, at) | APPEND_TIME_BIT, at + AT.attributes)
  writeInt64(buffer, timestampMs, at + AT.maxTimestamp)
  updateChecksum(buffer, at)
}

/** Replaces the producer id, epoch, sequence and transactional flag of a batch, and updates the checksum. */
export function patchProducer(
  buffer: Buffer,
  at: number,
  producer: { readonly id: number; readonly epoch: number; readonly baseSequence: number; readonly isTransactional?: boolean },
): void {
  const others = readAttributes(buffer, at) & ~TRANSACTIONAL_BIT
  buffer.writeInt16BE(producer.isTransactional === true ? others | TRANSACTIONAL_BIT : others, at + AT.attributes)
  writeInt64(buffer, producer.id, at + AT.producerId)
  buffer.writeInt16BE(producer.epoch, at + AT.producerEpoch)
  buffer.writeInt32BE(producer.baseSequence, at + AT.baseSequence)
  updateChecksum(buffer, at)
}

/** Writes a complete header at `at`. The records must already be in place, because the checksum covers them. */
export function writeBatchHeader(
  buffer: Buffer,
  at: number,
  sizeBytes: number,
  fields: {
    readonly codec: number
    readonly recordCount: number
    readonly baseTimestamp: number
    readonly maxTimestamp: number
    readonly producerId: number
    readonly producerEpoch: number
    readonly baseSequence: number
    readonly isTransactional?: boolean | undefined
  },
): void {
  writeInt64(buffer, 0, at + AT.baseOffset)
  buffer.writeInt32BE(sizeBytes - BATCH_LENGTH_OVERHEAD_BYTES, at + AT.batchLength)
  buffer.writeInt32BE(-1, at + AT.leaderEpoch)
  buffer[at + AT.magic] = MAGIC
  buffer.writeInt16BE(fields.isTransactional === true ? fields.codec | TRANSACTIONAL_BIT : fields.codec, at + AT.attributes)
  buffer.writeInt32BE(fields.recordCount - 1, at + AT.lastOffsetDelta)
  writeInt64(buffer, fields.baseTimestamp, at + AT.baseTimestamp)
  writeInt64(buffer, fields.maxTimestamp, at + AT.maxTimestamp)
  writeInt64(buffer, fields.producerId, at + AT.producerId)
  buffer.writeInt16BE(fields.producerEpoch, at + AT.producerEpoch)
  buffer.writeInt32BE(fields.baseSequence, at + AT.baseSequence)
  buffer.writeInt32BE(fields.recordCount, at + AT.recordCount)
  updateChecksum(buffer, at)
}

/** Recomputes the checksum of the batch. Call it after changing any byte from `attributes` onwards. */
export function updateChecksum(buffer: Buffer, at: number): void {
  buffer.writeUInt32BE(crc32c(buffer, at + AT.attributes, at + readBatchSize(buffer, at)), at + AT.crc)
}

/** The sequence that follows `sequence` after `count` records, in arithmetic modulo 2^31. */
export function sequenceAfter(sequence: number, count: number): number {
  const sum = sequence + count
  return sum > INT31_MAX ? sum - INT31_MAX - 1 : sum
}

/** Reads a big-endian 64-bit integer. Throws `CORRUPT_BATCH` if the value is not a safe integer. */
function readInt64(buffer: Buffer, at: number): number {
  const value = readRoundedInt64(buffer, at)
  if (value > OFFSET_MAX || value < -OFFSET_MAX)
    throw new TidemarkError('CORRUPT_BATCH', `the 64-bit number at byte ${at} exceeds 2^53`, { outcome: 'failed' })
  return value
}

/** Reads a big-endian 64-bit integer as a `number`. Values beyond 2^53 are rounded. */
export function readRoundedInt64(buffer: Buffer, at: number): number {
  return buffer.readInt32BE(at) * 0x1_0000_0000 + buffer.readUInt32BE(at + 4)
}

export function writeInt64(buffer: Buffer, value: number, at: number): void {
  const high = Math.floor(value / 0x1_0000_0000)
  buffer.writeInt32BE(high, at)
  buffer.writeUInt32BE(value - high * 0x1_0000_0000, at + 4)
}

function corrupt(detail: string): TidemarkError {
  return new TidemarkError('CORRUPT_BATCH', detail, { outcome: 'failed' })
}
