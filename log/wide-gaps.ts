/**
 * Finds the offset gaps that no segment can span. A copy of a restored partition has such a gap, of which its metadata knows nothing. The
 * gaps follow from the segments, so they need no storage.
 */
import { TidemarkError } from '../protocol/errors.ts'
import type { Gaps } from '../protocol/records/offset-gaps.ts'
import { readLastOffset } from '../protocol/records/batch-header.ts'
import { splitBatches } from '../protocol/records/batch-reader.ts'
import { RELATIVE_OFFSET_MAX, type Segment } from './segments/segment.ts'

const READ_BYTES = 64 * 1024

/** Adds the range to the end of `gaps` if it is wide. */
export function withWideGap(gaps: Gaps, startOffset: number, endOffset: number): Gaps {
  return endOffset - startOffset > RELATIVE_OFFSET_MAX ? { ranges: [...(gaps?.ranges ?? []), { startOffset, endOffset }] } : gaps
}

/** Reads only the segments that can precede a wide gap. */
export async function findWideGaps(segments: readonly Segment[], logStartOffset: number, indexIntervalBytes: number): Promise<Gaps> {
  let [gaps, previous]: [Gaps, Segment | undefined] = [undefined, undefined]
  for (const segment of segments) {
    if (segment.sizeBytes === 0) continue
    if (segment.baseOffset - (previous?.baseOffset ?? logStartOffset) > RELATIVE_OFFSET_MAX) {
      const startOffset = previous === undefined ? logStartOffset : await endOffsetOf(previous, segment.baseOffset, indexIntervalBytes)
      gaps = withWideGap(gaps, startOffset, segment.baseOffset)
    }
    previous = segment
  }
  return gaps
}

/** Returns `limit` for a corrupt segment, which its readers report. */
async function endOffsetOf(segment: Segment, limit: number, intervalBytes: number): Promise<number> {
  try {
    let offset = segment.baseOffset
    for (const { relativeOffset } of (await segment.indexes(intervalBytes)).offsets.entries()) offset = segment.baseOffset + relativeOffset
    for (;;) {
      const read = await segment.read({ offset, maxBytes: READ_BYTES, endOffset: limit, sparseBelow: limit, checkCrc: true }, intervalBytes)
      if (read === undefined) return offset
      offset = readLastOffset(splitBatches(read).at(-1) as Buffer) + 1
    }
  } catch (error) {
    if (TidemarkError.from(error).code === 'CORRUPT_LOG') return limit
    throw error
  }
}
