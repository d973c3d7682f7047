/**
 * Makes batches with fewer records than they were produced with, for compaction. Base and last offset, producer, sequence and leader epoch
 * stay; the offsets of removed records are missing.
 *
 * A batch that keeps a record without a value (a tombstone) is marked with its delete horizon, the time from which on its tombstones may
 * go. Bit 6 of the attributes says that `baseTimestamp` is that time. The timestamps of the records then count from there.
 */
import {
  AT,
  BATCH_HEADER_BYTES,
  BATCH_LENGTH_OVERHEAD_BYTES,
  CODEC_MASK,
  DELETE_HORIZON_BIT,
  readAttributes,
  readBaseTimestamp,
  readMaxTimestamp,
  readRecordCount,
  renewChecksum,
  writeInt64,
} from './batch-header.ts'
import { codecNumber, compressAside } from './compression.ts'

/** The delete horizon of a batch. Undefined for a batch without one. */
export function readDeleteHorizon(batch: Buffer): number | undefined {
  return (readAttributes(batch) & DELETE_HORIZON_BIT) === 0 ? undefined : readBaseTimestamp(batch)
}

/** What is left of a batch. */
export interface Remainder {
  /** The records as they follow the header, compressed with the codec of the batch. */
  readonly records: Buffer
  readonly recordCount: number
  readonly maxTimestamp: number
  /** When set, the batch gets this horizon, and the timestamps of `records` count from it. */
  readonly deleteHorizonMs: number | undefined
}

/** The batch with these records in place of its own. */
export function withRecords(batch: Buffer, { records, recordCount, maxTimestamp, deleteHorizonMs }: Remainder): Buffer {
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
  renewChecksum(rewritten, 0)
  return rewritten
}

/** The batch without records. It is kept for its offsets, its sequence or its leader epoch. */
export function withoutRecords(batch: Buffer): Buffer {
  const empty = Buffer.from(batch.subarray(0, BATCH_HEADER_BYTES))
  empty.writeInt32BE(BATCH_HEADER_BYTES - BATCH_LENGTH_OVERHEAD_BYTES, AT.batchLength)
  empty.writeInt16BE(readAttributes(batch) & ~(CODEC_MASK | DELETE_HORIZON_BIT), AT.attributes)
  empty.writeInt32BE(0, AT.recordCount)
  writeInt64(empty, readMaxTimestamp(batch), AT.baseTimestamp)
  renewChecksum(empty, 0)
  return empty
}

/**
 * An uncompressed batch as it is if it has at most `maxBytes`, else compressed. Undefined if that is too large as well. gzip is tried first
 * because every Kafka client can read it.
 */
export async function compressToFit(batch: Buffer, maxBytes: number): Promise<Buffer | undefined> {
  if (batch.length <= maxBytes) return batch
  for (const codec of ['gzip', 'zstd'] as const) {
    const records = await compressAside(codec, batch.subarray(BATCH_HEADER_BYTES))
    if (BATCH_HEADER_BYTES + records.length > maxBytes) continue
    const header = Buffer.from(batch.subarray(0, BATCH_HEADER_BYTES))
    header.writeInt16BE(readAttributes(batch) | codecNumber(codec), AT.attributes)
    const [recordCount, maxTimestamp] = [readRecordCount(batch), readMaxTimestamp(batch)]
    return withRecords(header, { records, recordCount, maxTimestamp, deleteHorizonMs: undefined })
  }
  return undefined
}
