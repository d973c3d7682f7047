/**
 * Builds a record batch. Records are encoded directly into one growing buffer, without allocating an object per record. The header is
 * written last.
 */
import { BATCH_HEADER_BYTES, writeBatchHeader } from './batch-header.ts'
import { CODECS, type CompressionName, codecNumber } from '../compression/compression.ts'
import { TidemarkError } from '../errors.ts'
import { NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE } from '../naming/ids.ts'
import { varintSize, writeVarint } from './varint.ts'

/** A record header: a name and a value that may be absent. */
export type HeaderEntry = readonly [name: string, value: Buffer | null]

/** The producer fields of a batch header, used for idempotence and transactions. */
export interface ProducerStamp {
  readonly id: number
  readonly epoch: number
  readonly baseSequence: number
  readonly isTransactional?: boolean
}

export const NO_PRODUCER: ProducerStamp = { id: NO_PRODUCER_ID, epoch: NO_PRODUCER_EPOCH, baseSequence: NO_SEQUENCE }

/** The default and minimum initial size of a `BatchBuilder`'s buffer. */
export const BATCH_BYTES_INITIAL = 1024
const NO_HEADERS: readonly HeaderEntry[] = []

/** Upper bound on a record's size excluding key, value and headers: its length, attributes, two deltas and three counts. */
export const RECORD_OVERHEAD_BYTES_MAX = 32

export class BatchBuilder {
  #buffer: Buffer
  #end = BATCH_HEADER_BYTES
  #recordCount = 0
  #baseTimestamp = 0
  #maxTimestamp = 0

  /** `capacity` is the expected size in bytes, or a buffer to build the batch in. The buffer is replaced if the batch outgrows it. */
  constructor(capacity: number | Buffer = BATCH_BYTES_INITIAL) {
    this.#buffer = typeof capacity === 'number' ? Buffer.allocUnsafe(Math.max(BATCH_BYTES_INITIAL, capacity)) : capacity
  }

  /** The builder's working buffer. An uncompressed batch is a slice of this buffer; a compressed batch is built in a separate one. */
  get buffer(): Buffer {
    return this.#buffer
  }

  get recordCount(): number {
    return this.#recordCount
  }

  /** The uncompressed size, including the header. */
  get sizeBytes(): number {
    return this.#end
  }

  get maxTimestamp(): number {
    return this.#maxTimestamp
  }

  /** Upper bound on the bytes that appending this record adds. */
  static sizeBoundBytes(key: Buffer | null, value: Buffer | null, headers: readonly HeaderEntry[] = NO_HEADERS): number {
    const bytes = RECORD_OVERHEAD_BYTES_MAX + (key?.length ?? 0) + (value?.length ?? 0)
    return headers.length === 0 ? bytes : bytes + headersSizeBound(headers)
  }

  /** Adds a record at the next offset of the batch. Throws `INVALID_TIMESTAMP` unless the timestamp is a non-negative integer. */
  append(key: Buffer | null, value: Buffer | null, timestampMs: number, headers: readonly HeaderEntry[] = NO_HEADERS): void {
    if (!Number.isSafeInteger(timestampMs) || timestampMs < 0) throw badTimestamp(timestampMs)
    if (this.#recordCount === 0) {
      this.#baseTimestamp = timestampMs
      this.#maxTimestamp = timestampMs
    } else if (timestampMs > this.#maxTimestamp) {
      this.#maxTimestamp = timestampMs
    }
    const timestampDelta = timestampMs - this.#baseTimestamp
    const headersBytes = headers.length === 0 ? 1 : headersSize(headers)
    const bodyBytes = 1 + varintSize(timestampDelta) + varintSize(this.#recordCount) + fieldSize(key) + fieldSize(value) + headersBytes
    if (this.#end + bodyBytes + 5 > this.#buffer.length) this.#grow(this.#end + bodyBytes + 5)
    const buffer = this.#buffer
    let at = writeVarint(buffer, bodyBytes, this.#end)
    buffer[at++] = 0
    at = writeVarint(buffer, timestampDelta, at)
    at = writeVarint(buffer, this.#recordCount, at)
    at = writeBytes(buffer, key, at)
    at = writeBytes(buffer, value, at)
    if (headers.length === 0) buffer[at++] = 0
    else at = writeHeaders(buffer, headers, at)
    this.#end = at
    this.#recordCount++
  }

  /** Returns the finished batch. The builder must not be used afterwards. */
  buildSync(compression: CompressionName = 'none', producer: ProducerStamp = NO_PRODUCER): Buffer {
    if (this.#recordCount === 0) throw new TidemarkError('INTERNAL', 'an empty batch cannot be built')
    const codec = codecNumber(compression)
    const batch = compression === 'none' ? this.#buffer.subarray(0, this.#end) : this.#compressed(compression)
    writeBatchHeader(batch, 0, batch.length, {
      codec,
      recordCount: this.#recordCount,
      baseTimestamp: this.#baseTimestamp,
      maxTimestamp: this.#maxTimestamp,
      producerId: producer.id,
      producerEpoch: producer.epoch,
      baseSequence: producer.baseSequence,
      isTransactional: producer.isTransactional,
    })
    return batch
  }

  #compressed(compression: CompressionName): Buffer {
    const compressed = CODECS[compression].compress(this.#buffer.subarray(BATCH_HEADER_BYTES, this.#end))
    const batch = Buffer.allocUnsafe(BATCH_HEADER_BYTES + compressed.length)
    compressed.copy(batch, BATCH_HEADER_BYTES)
    return batch
  }

  #grow(neededBytes: number): void {
    const grown = Buffer.allocUnsafe(Math.max(neededBytes, this.#buffer.length * 2))
    this.#buffer.copy(grown, 0, 0, this.#end)
    this.#buffer = grown
  }
}

function badTimestamp(timestampMs: number): TidemarkError {
  return new TidemarkError('INVALID_TIMESTAMP', `timestamp ${timestampMs} is not a whole number of milliseconds since 1970`, {
    outcome: 'failed',
  })
}

function headersSizeBound(headers: readonly HeaderEntry[]): number {
  let bytes = 0
  for (const [name, value] of headers) bytes += 10 + name.length * 3 + (value?.length ?? 0)
  return bytes
}

/** Records repeat a few header names, and encoding one takes longer than copying it. */
const ENCODED_NAMES = new Map<string, Buffer>()
const ENCODED_NAMES_MAX = 256
const ENCODED_NAME_BYTES_MAX = 128

function encodedName(name: string): Buffer {
  const known = ENCODED_NAMES.get(name)
  if (known !== undefined) return known
  const bytes = Buffer.from(name)
  if (ENCODED_NAMES.size >= ENCODED_NAMES_MAX) ENCODED_NAMES.clear()
  if (bytes.length <= ENCODED_NAME_BYTES_MAX) ENCODED_NAMES.set(name, bytes)
  return bytes
}

/** The encoded size of the header count and the headers. */
function headersSize(headers: readonly HeaderEntry[]): number {
  let bytes = varintSize(headers.length)
  for (const header of headers) bytes += fieldSize(encodedName(header[0])) + fieldSize(header[1])
  return bytes
}

function writeHeaders(buffer: Buffer, headers: readonly HeaderEntry[], position: number): number {
  let at = writeVarint(buffer, headers.length, position)
  for (const header of headers) at = writeBytes(buffer, header[1], writeBytes(buffer, encodedName(header[0]), at))
  return at
}

function fieldSize(field: Buffer | null): number {
  return field === null ? 1 : varintSize(field.length) + field.length
}

/** Fields up to this size are copied in a loop, which is faster than calling `Buffer.set`. */
const LOOP_COPY_BYTES_MAX = 24

function writeBytes(buffer: Buffer, field: Buffer | null, position: number): number {
  if (field === null) {
    buffer[position] = 1
    return position + 1
  }
  const { length } = field
  const at = writeVarint(buffer, length, position)
  if (length <= LOOP_COPY_BYTES_MAX) for (let index = 0; index < length; index++) buffer[at + index] = field[index] as number
  else buffer.set(field, at)
  return at + length
}
