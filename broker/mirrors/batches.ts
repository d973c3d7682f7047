/** Validates the batches of a source, and converts them to the form in which they are stored. Records are rarely decompressed. */
import { BATCH_BYTES_MAX } from '../../log/segments/batch-walk.ts'
import type { OpenTransaction } from '../../log/transactions/transaction-state.ts'
import { compressionOfNumber } from '../../protocol/compression/compression.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { OFFSET_MAX } from '../../protocol/naming/ids.ts'
import {
  AT,
  BATCH_HEADER_BYTES,
  type BatchHeader,
  CODEC_MASK,
  CONTROL_BIT,
  codecOf,
  DELETE_HORIZON_BIT,
  isControl,
  isTransactional,
  patchBatch,
  readBatchSize,
  TRANSACTIONAL_BIT,
  updateChecksum,
} from '../../protocol/records/batch-header.ts'
import { checkedHeader, readField } from '../../protocol/records/batch-reader.ts'
import { withoutRecords } from '../../protocol/records/batch-rewrite.ts'
import { buildMarker, NO_TRANSACTION_NUMBER } from '../../protocol/records/control-batch.ts'
import { readVarint } from '../../protocol/records/varint.ts'
import { emptyBatch } from '../partitions/gap-batches.ts'
import { convertMessage } from './legacy-messages.ts'
import { withValidTimestamps } from './timestamps.ts'

/** Batches grow when they are decoded. The remaining ones are fetched again. */
const CONVERTED_BYTES_MAX = 16 * 1024 * 1024

/** A filler cannot occupy more offsets. In practice, only a restore of the source leaves a wider gap. */
export const FILLER_OFFSETS_MAX: number = 2 ** 31 - 1

/** Returns the complete batches in `records`, with the source's producer ids. Throws `CORRUPT_BATCH` or a codec error if one is invalid. */
export function readSourceBatches(records: Buffer): Buffer[] {
  const batches: Buffer[] = []
  for (let at = 0, bytes = 0; records.length - at > AT.magic && bytes < CONVERTED_BYTES_MAX;) {
    const size = readBatchSize(records, at)
    if (size <= AT.magic || size > BATCH_BYTES_MAX) throw corrupt(`has ${size} bytes, at most ${BATCH_BYTES_MAX} are supported`)
    if (size > records.length - at) break
    const stored = records.subarray(at, at + size)
    const { batch, decodedBytes } = withValidTimestamps(stored[AT.magic] === 2 ? stored : convertMessage(stored))
    batches.push(importBatch(batch))
    bytes += Math.max(batch.length, decodedBytes)
    at += size
  }
  return batches
}

function importBatch(batch: Buffer): Buffer {
  const header = checkedHeader(batch, {})
  const { baseOffset, lastOffset, recordCount, attributes, producerId } = header
  const hasValidOffsets = baseOffset >= 0 && lastOffset >= baseOffset && lastOffset < OFFSET_MAX
  const hasValidSize = recordCount >= 0 && recordCount <= lastOffset - baseOffset + 1 && batch.length <= BATCH_BYTES_MAX
  if (!hasValidOffsets || !hasValidSize || (isTransactional(attributes) && producerId < 0))
    throw corrupt(`at offset ${baseOffset} has an invalid header`)
  compressionOfNumber(codecOf(attributes))
  // A plain empty batch is kept as it is, because its base timestamp can mark the aborted records of a tidemark source.
  const isPlain = (attributes & (CODEC_MASK | DELETE_HORIZON_BIT | TRANSACTIONAL_BIT | CONTROL_BIT)) === 0
  if (recordCount === 0 && batch.length === BATCH_HEADER_BYTES && isPlain) return batch
  // Kafka's compaction keeps the flags of a batch or marker that it has emptied. Here they would open a transaction.
  if (recordCount === 0 || (isControl(attributes) && !isTransactional(attributes))) return withoutRecords(batch)
  return isControl(attributes) ? rebuildMarker(batch, header) : batch
}

/** The log recognizes markers by their fixed layout, which changes when Kafka's compaction adds a delete horizon. */
function rebuildMarker(batch: Buffer, header: BatchHeader): Buffer {
  const cursor = { buffer: batch, position: BATCH_HEADER_BYTES, end: batch.length }
  // Skip the length, the attributes, and the deltas of the timestamp and the offset.
  for (let field = 0; field < 4; field++) readVarint(cursor)
  const key = readField(cursor, cursor.end, header)
  const type = key !== null && key.length >= 4 ? key.readInt16BE(2) : -1
  if ((type !== 0 && type !== 1) || header.lastOffset !== header.baseOffset)
    throw corrupt(`at offset ${header.baseOffset} is an unknown marker`)
  const marker = buildMarker(
    { producerId: header.producerId, epoch: header.producerEpoch, number: NO_TRANSACTION_NUMBER, committed: type === 1 },
    Math.max(0, header.maxTimestamp),
  )
  patchBatch(marker, 0, header.baseOffset, header.leaderEpoch)
  return marker
}

/** Returns an empty batch that occupies the offsets from `from` up to `endOffset`. */
export function fillerBatch(from: number, endOffset: number): Buffer {
  const batch = emptyBatch(from, 0)
  batch.writeInt32BE(endOffset - from - 1, AT.lastOffsetDelta)
  updateChecksum(batch, 0)
  return batch
}

/** Returns a marker at `offset` that ends the transaction. */
export function markerAt(offset: number, { producerId, epoch }: OpenTransaction, committed: boolean, timestampMs: number): Buffer {
  const marker = buildMarker({ producerId, epoch, number: NO_TRANSACTION_NUMBER, committed }, timestampMs)
  patchBatch(marker, 0, offset, -1)
  return marker
}

function corrupt(detail: string): TidemarkError {
  return new TidemarkError('CORRUPT_BATCH', `a batch of the source ${detail}`)
}
