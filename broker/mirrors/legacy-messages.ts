/**
 * Converts Kafka's message formats 0 and 1 to record batches with the same offsets.
 *
 * ```
 * message = int64 offset, int32 size, uint32 CRC-32, int8 magic, int8 attributes, int64 timestamp (format 1), bytes key, bytes value
 * ```
 *
 * The value of a compressed message is a list of messages, and its offset is that of the last one.
 */
import { crc32 } from 'node:zlib'
import { CODECS, compressionOfNumber, DECOMPRESSED_BYTES_MAX_DEFAULT } from '../../protocol/compression/compression.ts'
import { withHeaderChecksum } from '../../protocol/compression/compression-lz4.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { RECORD_OVERHEAD_BYTES_MAX } from '../../protocol/records/batch-builder.ts'
import {
  AT,
  BATCH_HEADER_BYTES,
  codecOf,
  isAppendTime,
  patchBatch,
  readBaseOffset,
  readBatchSize,
  readRoundedInt64,
  stampAppendTime,
  TIMESTAMP_MAX,
  updateChecksum,
  writeBatchHeader,
} from '../../protocol/records/batch-header.ts'
import { varintSize, writeVarint } from '../../protocol/records/varint.ts'

interface LegacyMessage {
  readonly offset: number
  readonly attributes: number
  /** -1 in format 0, and if it is out of range. */
  readonly timestampMs: number
  readonly key: Buffer | null
  readonly value: Buffer | null
}

const MESSAGE_BYTES_MIN = 26
const MESSAGES_MAX = 500_000

/** Returns an uncompressed batch. Throws `CORRUPT_BATCH` or a codec error. */
export function convertMessage(bytes: Buffer): Buffer {
  const outer = readMessage(bytes)
  const messages = codecOf(outer.attributes) === 0 ? [outer] : unwrap(outer, bytes[AT.magic] === 0)
  const [first, last] = [messages[0], messages.at(-1)]
  if (first === undefined || last === undefined || last.offset - first.offset >= 2 ** 31) throw corrupt()
  const batch = encode(messages, first)
  batch.writeInt32BE(last.offset - first.offset, AT.lastOffsetDelta)
  // Inner offsets are absolute in format 0 and relative in format 1. Their distances are the same in both.
  patchBatch(batch, 0, outer.offset - (last.offset - first.offset), -1)
  if (isAppendTime(outer.attributes)) stampAppendTime(batch, 0, outer.timestampMs)
  else updateChecksum(batch, 0)
  return batch
}

function unwrap({ attributes, value }: LegacyMessage, isFormat0: boolean): LegacyMessage[] {
  if (value === null) throw corrupt()
  const [codec, max] = [compressionOfNumber(codecOf(attributes)), DECOMPRESSED_BYTES_MAX_DEFAULT]
  const messages: LegacyMessage[] = []
  for (let rest = CODECS[codec].decompress(codec === 'lz4' && isFormat0 ? withHeaderChecksum(value) : value, max); rest.length > 0;) {
    const size = rest.length < MESSAGE_BYTES_MIN ? 0 : readBatchSize(rest)
    if (size <= 0 || size > rest.length || messages.length === MESSAGES_MAX) throw corrupt()
    const message = readMessage(rest.subarray(0, size))
    if (codecOf(message.attributes) !== 0 || message.offset <= (messages.at(-1)?.offset ?? -1)) throw corrupt()
    messages.push(message)
    rest = rest.subarray(size)
  }
  return messages
}

function readMessage(bytes: Buffer): LegacyMessage {
  const magic = bytes[AT.magic] as number
  if (bytes.length < MESSAGE_BYTES_MIN || magic > 1 || crc32(bytes.subarray(AT.magic)) !== bytes.readUInt32BE(12)) throw corrupt()
  const stored = magic === 0 ? -1 : readRoundedInt64(bytes, 18)
  const timestampMs = stored >= 0 && stored <= TIMESTAMP_MAX ? stored : -1
  let at = magic === 0 ? 18 : 26
  const field = (): Buffer | null => {
    if (at + 4 > bytes.length) throw corrupt()
    const length = bytes.readInt32BE(at)
    at += 4 + Math.max(0, length)
    if (at > bytes.length) throw corrupt()
    return length < 0 ? null : bytes.subarray(at - length, at)
  }
  return { offset: readBaseOffset(bytes), attributes: bytes[17] as number, timestampMs, key: field(), value: field() }
}

/** `BatchBuilder` supports neither offset gaps nor records without a timestamp. */
function encode(messages: readonly LegacyMessage[], first: LegacyMessage): Buffer {
  const sizeOf = (field: Buffer | null): number => varintSize(field?.length ?? -1) + (field?.length ?? 0)
  const batch = Buffer.allocUnsafe(
    messages.reduce((sum, { key, value }) => sum + RECORD_OVERHEAD_BYTES_MAX + sizeOf(key) + sizeOf(value), BATCH_HEADER_BYTES),
  )
  let [at, maxTimestamp] = [BATCH_HEADER_BYTES, first.timestampMs]
  for (const { offset, timestampMs, key, value } of messages) {
    const [timeDelta, offsetDelta] = [timestampMs - first.timestampMs, offset - first.offset]
    const length = 2 + varintSize(timeDelta) + varintSize(offsetDelta) + sizeOf(key) + sizeOf(value)
    for (const number of [length, 0, timeDelta, offsetDelta]) at = writeVarint(batch, number, at)
    for (const field of [key, value]) {
      at = writeVarint(batch, field?.length ?? -1, at)
      at += field?.copy(batch, at) ?? 0
    }
    at = writeVarint(batch, 0, at)
    maxTimestamp = Math.max(maxTimestamp, timestampMs)
  }
  const producer = { producerId: -1, producerEpoch: -1, baseSequence: -1 }
  writeBatchHeader(batch, 0, at, { codec: 0, recordCount: messages.length, baseTimestamp: first.timestampMs, maxTimestamp, ...producer })
  return batch.subarray(0, at)
}

function corrupt(): TidemarkError {
  return new TidemarkError('CORRUPT_BATCH', 'a message of the source is corrupt, or has an unknown format')
}
