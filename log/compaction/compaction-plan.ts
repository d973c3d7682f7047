/** Plans a compaction: finds the cleanable range of a log, decides whether compaction is due, and groups the segments. */
import { readMaxTimestamp } from '../../protocol/records/batch-header.ts'
import type { TopicConfig } from '../../protocol/settings/topic-config.ts'
import type { CompactionState } from '../checkpoint.ts'
import { RELATIVE_OFFSET_MAX, type Segment } from '../segments/segment.ts'

/** A sealed (no longer appended to) segment. `endOffset` is the base offset of the next segment. */
export interface SealedSegment {
  readonly segment: Segment
  readonly endOffset: number
}

/** The part of a log that may be compacted. */
export interface Cleanable {
  /** The segments that may be compacted, starting with the first segment of the log. */
  readonly segments: readonly SealedSegment[]
  /** The end offset of the last of `segments`. */
  readonly endOffset: number
  /** The log is already compacted below this offset. */
  readonly cleanOffset: number
  readonly dirtyBytes: number
  readonly totalBytes: number
}

type Lag = Pick<TopicConfig, 'minCompactionLagMs' | 'indexIntervalBytes'>

/** Finds the segments that may be compacted: sealed, below `stableOffset`, and without a record younger than `min.compaction.lag.ms`. */
export async function findCleanable(
  segments: readonly Segment[],
  state: CompactionState,
  stableOffset: number,
  config: Lag,
  nowMs: number,
): Promise<Cleanable> {
  const found: SealedSegment[] = []
  for (const [at, segment] of segments.slice(0, -1).entries()) {
    const endOffset = (segments[at + 1] as Segment).baseOffset
    if (endOffset > stableOffset || (await isWithinMinLag(segment, config, nowMs))) break
    found.push({ segment, endOffset })
  }
  const isDirty = ({ endOffset }: SealedSegment): boolean => endOffset > state.cleanOffset
  return {
    segments: found,
    endOffset: found.at(-1)?.endOffset ?? 0,
    cleanOffset: state.cleanOffset,
    dirtyBytes: bytesOf(found.filter(isDirty)),
    totalBytes: bytesOf(found),
  }
}

async function isWithinMinLag(segment: Segment, { minCompactionLagMs, indexIntervalBytes }: Lag, nowMs: number): Promise<boolean> {
  if (minCompactionLagMs === 0) return false
  if (segment.maxTimestamp === undefined) await segment.indexes(indexIntervalBytes)
  return nowMs - Math.max(segment.maxTimestamp ?? nowMs, segment.lateAppendMs) < minCompactionLagMs
}

/** The fraction of cleanable bytes that have not been compacted yet. */
export function dirtyRatioOf({ dirtyBytes, totalBytes }: Cleanable): number {
  return dirtyBytes === 0 ? 0 : dirtyBytes / totalBytes
}

/** Whether the oldest dirty records are older than `max.compaction.lag.ms`. */
export async function exceedsMaxLag({ segments, cleanOffset }: Cleanable, config: TopicConfig, nowMs: number): Promise<boolean> {
  const { maxCompactionLagMs, indexIntervalBytes } = config
  const first = segments.find(({ endOffset }) => endOffset > cleanOffset)
  if (maxCompactionLagMs === Number.POSITIVE_INFINITY || first === undefined) return false
  const { segment, endOffset } = first
  const oldest = { offset: segment.baseOffset, maxBytes: 0, endOffset, sparseBelow: endOffset, checkCrc: true }
  const batches = await segment.read(oldest, indexIntervalBytes)
  return batches !== undefined && nowMs - readMaxTimestamp(batches) > maxCompactionLagMs
}

/**
 * Splits the segments below `endOffset` into groups of adjacent segments, each of which compaction merges into one. A group is small enough
 * to fit in one segment even if no record is removed.
 */
export function groupSegments(segments: readonly SealedSegment[], endOffset: number, segmentBytes: number): SealedSegment[][] {
  const groups: SealedSegment[][] = []
  let bytes = 0
  for (const sealed of segments) {
    const { segment } = sealed
    if (segment.baseOffset >= endOffset) break
    const group = groups.at(-1)
    const isWithin = group !== undefined && sealed.endOffset - (group[0] as SealedSegment).segment.baseOffset <= RELATIVE_OFFSET_MAX
    if (isWithin && bytes + segment.sizeBytes <= segmentBytes) group.push(sealed)
    else {
      groups.push([sealed])
      bytes = 0
    }
    bytes += segment.sizeBytes
  }
  return groups
}

function bytesOf(segments: readonly SealedSegment[]): number {
  return segments.reduce((sum, { segment }) => sum + segment.sizeBytes, 0)
}
