/** Compares imported batches of the source with local ones. */
import { isDeepStrictEqual } from 'node:util'
import {
  AT,
  readBaseOffset,
  readLastOffset,
  readMaxTimestamp,
  readProducerId,
  readRecordCount,
} from '../../protocol/records/batch-header.ts'
import { readRecords } from '../../protocol/records/batch-reader.ts'
import { readMarker } from '../../protocol/records/control-batch.ts'
import { readLog } from '../partitions/log-reads.ts'
import type { Partition } from '../partitions/partition.ts'

/** Larger batches are not decoded, because their records would take too much memory. */
const DECODED_RECORDS_MAX = 200_000

/**
 * Returns the base offset of the first batch that differs. With `mayBeCompacted`, a record that only one side has is not a difference,
 * because the clusters compact independently.
 */
export async function firstDifference(
  theirs: readonly Buffer[],
  ours: readonly Buffer[],
  mayBeCompacted: boolean,
): Promise<number | undefined> {
  const [left, right] = [theirs, ours].map((batches) => batches.filter((batch) => readRecordCount(batch) > 0).reverse()) as [
    Buffer[],
    Buffer[],
  ]
  const baseOf = (batches: Buffer[]): number => (batches.length === 0 ? Number.POSITIVE_INFINITY : readBaseOffset(batches.at(-1) as Buffer))
  while (left.length + right.length > 0) {
    const [earlier, later] = baseOf(left) <= baseOf(right) ? [left, right] : [right, left]
    const batch = earlier.pop() as Buffer
    const other = baseOf(later) <= readLastOffset(batch) ? later.pop() : undefined
    if (other !== undefined && isIdentical(batch, other)) continue
    if (!mayBeCompacted || (other !== undefined && !(await hasSameOrigin(batch, other)))) return readBaseOffset(batch)
  }
  return undefined
}

function isIdentical(one: Buffer, other: Buffer): boolean {
  return readBaseOffset(one) === readBaseOffset(other) && one.subarray(AT.crc).equals(other.subarray(AT.crc))
}

/** Whether compaction can have produced both batches from the same one. */
async function hasSameOrigin(one: Buffer, other: Buffer): Promise<boolean> {
  if (readProducerId(one) !== readProducerId(other) || !isDeepStrictEqual(readMarker(one), readMarker(other))) return false
  if (readMarker(one) !== undefined) return readMaxTimestamp(one) === readMaxTimestamp(other)
  if (Math.max(readRecordCount(one), readRecordCount(other)) > DECODED_RECORDS_MAX) return readRecordCount(one) !== readRecordCount(other)
  const byOffset = new Map((await readRecords(one)).map((record) => [record.offset, record]))
  return (await readRecords(other)).every((record) => isDeepStrictEqual(byOffset.get(record.offset) ?? record, record))
}

/** Returns the last batch of the partition, unless it has been deleted. */
export async function readLastBatch({ records, log }: Partition): Promise<Buffer | undefined> {
  const { logStartOffset, logEndOffset } = records
  if (logEndOffset <= logStartOffset) return undefined
  await log.flush()
  return (await readLog(records, logEndOffset - 1, logEndOffset, 1, 'uncommitted'))[0]
}
