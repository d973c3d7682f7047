/** Finds the exact record offset for a timestamp. */
import { readBaseOffset, readBatchSize, readLastOffset, readMaxTimestamp } from '../../protocol/records/batch-header.ts'
import { scanBatch } from '../../protocol/records/record-scanner.ts'
import type { Segment } from './segment.ts'

export interface TimedOffset {
  readonly offset: number
  readonly timestampMs: number
}

/** The offsets to search, `[startOffset, endOffset)`. Compaction gaps are allowed below `sparseBelow`. */
export interface OffsetRange {
  readonly startOffset: number
  readonly endOffset: number
  readonly sparseBelow: number
}

/** Read size while scanning for a batch. */
const STEP_BYTES = 128 * 1024

/** The first record in the range whose timestamp is `timestampMs` or later. */
export async function findTimestamp(
  segments: readonly Segment[],
  timestampMs: number,
  range: OffsetRange,
  intervalBytes: number,
): Promise<TimedOffset | undefined> {
  for (const segment of [...segments]) {
    if (segment.baseOffset >= range.endOffset) break
    const { times } = await segment.indexes(intervalBytes)
    if ((segment.maxTimestamp ?? times.maxTimestamp) < timestampMs) continue
    const from = Math.max(range.startOffset, await segment.lookUpTime(timestampMs, intervalBytes))
    for await (const batch of batchesOf(segment, { ...range, startOffset: from }, intervalBytes)) {
      if (readMaxTimestamp(batch) < timestampMs) continue
      const found = await findInBatch(batch, range, (_, recordMs) => recordMs >= timestampMs)
      // The maximum timestamp in the batch header comes from the producer and may exceed that of every record. If no record matches,
      // continue with the next batch.
      if (found !== undefined) return found
    }
  }
  return undefined
}

/** The first record that has the largest timestamp in the range. */
export async function findMaxTimestamp(
  segments: readonly Segment[],
  range: OffsetRange,
  intervalBytes: number,
): Promise<TimedOffset | undefined> {
  let largest = -1
  for (const segment of [...segments]) {
    if (segment.baseOffset >= range.endOffset) break
    const { times } = await segment.indexes(intervalBytes)
    largest = Math.max(largest, segment.maxTimestamp ?? times.maxTimestamp)
  }
  if (largest < 0) return undefined
  // The record with the largest timestamp may be deleted or uncommitted. In that case, scan the whole range.
  return (await findTimestamp(segments, largest, range, intervalBytes)) ?? scanForMax(segments, range, intervalBytes)
}

async function scanForMax(segments: readonly Segment[], range: OffsetRange, intervalBytes: number): Promise<TimedOffset | undefined> {
  let best: TimedOffset | undefined
  for (const segment of [...segments]) {
    for await (const batch of batchesOf(segment, range, intervalBytes)) {
      if (readMaxTimestamp(batch) <= (best?.timestampMs ?? -1)) continue
      await findInBatch(batch, range, (offset, timestampMs) => {
        if (timestampMs > (best?.timestampMs ?? -1)) best = { offset, timestampMs }
        return false
      })
    }
  }
  return best
}

/** Returns the first matching record in the range, without decoding keys or values. */
export async function findInBatch(
  batch: Buffer,
  { startOffset, endOffset }: Omit<OffsetRange, 'sparseBelow'>,
  matches: (offset: number, timestampMs: number) => boolean,
): Promise<TimedOffset | undefined> {
  let found: TimedOffset | undefined
  await scanBatch(batch, {
    select: (offset, timestampMs) => {
      if (offset >= startOffset && offset < endOffset && matches(offset, timestampMs)) found = { offset, timestampMs }
      return found === undefined ? 'skip' : 'stop'
    },
  })
  return found
}

/** The batches of a segment that have an offset in the range, in order. */
async function* batchesOf(segment: Segment, range: OffsetRange, intervalBytes: number): AsyncGenerator<Buffer> {
  let next = Math.max(range.startOffset, segment.baseOffset)
  while (next < range.endOffset) {
    const { endOffset, sparseBelow } = range
    const batches = await segment.read({ offset: next, maxBytes: STEP_BYTES, endOffset, sparseBelow, checkCrc: true }, intervalBytes)
    if (batches === undefined) return
    for (let at = 0; at < batches.length; at += readBatchSize(batches, at)) {
      if (readBaseOffset(batches, at) >= range.endOffset) return
      yield batches.subarray(at, at + readBatchSize(batches, at))
      next = readLastOffset(batches, at) + 1
    }
  }
}
