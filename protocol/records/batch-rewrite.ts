/**
 * Rewrites batches with fewer records, for compaction. The base and last offset, producer, sequence and leader epoch are preserved, so
 * removed records leave offset gaps.
 *
 * A batch that retains a tombstone is marked with a delete horizon, the time after which its tombstones can be removed. Attribute bit 6
 * indicates that `baseTimestamp` holds the horizon; record timestamps are then relative to it.
 */
import {
  AT,
  BATCH_HEADER_BYTES,
  BATCH_LENGTH_OVERHEAD_BYTES,
  CODEC_MASK,
  CONTROL_BIT,
  DELETE_HORIZON_BIT,
  isTransactional,
  readAttributes,
  readBaseOffset,
  readBaseSequence,
  readBaseTimestamp,
  readLastOffsetDelta,
  readLeaderEpoch,
  readMaxTimestamp,
  readProducerId,
  readRecordCount,
  TRANSACTIONAL_BIT,
  updateChecksum,
  writeInt64,
} from './batch-header.ts'
import { codecNumber, compress } from '../compression/compression.ts'
import { NO_SEQUENCE } from '../naming/ids.ts'

const NO_TIMESTAMP = -1

/** Returns the batch's delete horizon, the time after which compaction can remove its tombstones. Undefined if the batch has none. */
export function readDeleteHorizon(batch: Buffer): number | undefined {
  return (readAttributes(batch) & DELETE_HORIZON_BIT) === 0 ? undefined : readBaseTimestamp(batch)
}

/** The records of a batch that survive compaction. */
export interface RetainedRecords {
  /** The encoded records, compressed with the codec of the batch. */
  readonly records: Buffer
  readonly recordCount: number
  readonly maxTimestamp: number
  /** If set, becomes the delete horizon of the batch. The timestamps in `records` must be relative to it. */
  readonly deleteHorizonMs: number | undefined
}

/** Returns a copy of the batch with its records replaced. */
export function withRecords(batch: Buffer, { records, recordCount, maxTimestamp, deleteHorizonMs }: RetainedRecords): Buffer {
  const rewritten = Buffer.allocUnsafeSlow(BATCH_HEADER_BYTES + records.length)
  batch.copy(rewritten, 0, 0, BATCH_HEADER_BYTES)
  records.copy(rewritten, BATCH_HEADER_BYTES)
  rewritten.writeInt32BE(rewritten.length - BATCH_LENGTH_OVERHEAD_BYTES, AT.batchLength)
  rewritten.writeInt32BE(recordCount, AT.recordCount)
  writeInt64(rewritten, maxTimestamp, AT.maxTimestamp)
  if (deleteHorizonMs !== undefined) {
    rewritten.writeInt16BE(readAttributes(batch) | DELETE_HORIZON_BIT, AT.attributes)
    writeInt64(rewritten, deleteHorizonMs, AT.baseTimestamp)
  }
  updateChecksum(rewritten, 0)
  return rewritten
}

/**
 * Returns an empty copy of the batch, which preserves its offsets, producer sequence and leader epoch. It is not transactional.
 *
 * A transactional `batch` must be a marker or aborted (see `asPlainBatch`). Its copy has no base timestamp, for `isAbortedOrMarker`.
 */
export function withoutRecords(batch: Buffer): Buffer {
  const empty = Buffer.from(batch.subarray(0, BATCH_HEADER_BYTES))
  empty.writeInt32BE(BATCH_HEADER_BYTES - BATCH_LENGTH_OVERHEAD_BYTES, AT.batchLength)
  empty.writeInt16BE(readAttributes(batch) & ~(CODEC_MASK | DELETE_HORIZON_BIT | TRANSACTIONAL_BIT | CONTROL_BIT), AT.attributes)
  empty.writeInt32BE(0, AT.recordCount)
  writeInt64(empty, isTransactional(readAttributes(batch)) ? NO_TIMESTAMP : readMaxTimestamp(batch), AT.baseTimestamp)
  updateChecksum(empty, 0)
  return empty
}

/**
 * Whether this is the empty copy of an aborted batch or of a marker, and not of committed records that compaction has removed. False for an
 * aborted batch that an older node has emptied, or whose records had no timestamps.
 */
export function isAbortedOrMarker(batch: Buffer): boolean {
  if (readRecordCount(batch) > 0) return false
  const isMarker = readProducerId(batch) >= 0 && readBaseSequence(batch) === NO_SEQUENCE
  return isMarker || (readBaseTimestamp(batch) === NO_TIMESTAMP && readMaxTimestamp(batch) !== NO_TIMESTAMP)
}

/** Returns a copy of a committed batch without the transactional flag, so that readers do not need its marker. */
export function asPlainBatch(batch: Buffer): Buffer {
  const plain = Buffer.from(batch)
  plain.writeInt16BE(readAttributes(batch) & ~TRANSACTIONAL_BIT, AT.attributes)
  updateChecksum(plain, 0)
  return plain
}

/** Whether two different batches can be copies of one batch, at least one of which compaction has rewritten. */
export function mayDifferByCompaction(one: Buffer, other: Buffer): boolean {
  const retained = [readBaseOffset, readLastOffsetDelta, readLeaderEpoch, readProducerId, readBaseSequence]
  if (retained.some((read) => read(one) !== read(other))) return false
  const isRewritten = (batch: Buffer): boolean =>
    readRecordCount(batch) <= readLastOffsetDelta(batch) || readDeleteHorizon(batch) !== undefined
  return isRewritten(one) || isRewritten(other) || isTransactional(readAttributes(one)) !== isTransactional(readAttributes(other))
}

/**
 * Compresses an uncompressed batch if it exceeds `maxBytes`. Returns undefined if it still does not fit. gzip is tried first because every
 * Kafka client supports it.
 */
export async function compressToFit(batch: Buffer, maxBytes: number): Promise<Buffer | undefined> {
  if (batch.length <= maxBytes) return batch
  for (const codec of ['gzip', 'zstd'] as const) {
    const compressed = await compressBatch(batch, codec)
    if (compressed.length <= maxBytes) return compressed
  }
  return undefined
}

/** Returns a compressed copy of an uncompressed batch. */
export async function compressBatch(batch: Buffer, codec: 'gzip' | 'zstd'): Promise<Buffer> {
  const records = await compress(codec, batch.subarray(BATCH_HEADER_BYTES))
  const header = Buffer.from(batch.subarray(0, BATCH_HEADER_BYTES))
  header.writeInt16BE(readAttributes(batch) | codecNumber(codec), AT.attributes)
  const [recordCount, maxTimestamp] = [readRecordCount(batch), readMaxTimestamp(batch)]
  return withRecords(header, { records, recordCount, maxTimestamp, deleteHorizonMs: undefined })
}
