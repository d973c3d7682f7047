/**
 * Scans a log incrementally for corruption that no reader has hit yet, verifying checksums, offsets and leader epochs.
 *
 * Only durable records are verified, including those in the active segment. Reads go through the page cache, so a flipped bit on disk is
 * found only after the page has been evicted, as is usual for old records.
 */
import { readBaseOffset, readLastOffset, readLeaderEpoch } from '../protocol/records/batch-header.ts'
import { TidemarkError } from '../protocol/errors.ts'
import type { Damage } from './segments/batch-walk.ts'
import type { LeaderEpochs } from './leader-epochs.ts'
import type { Segment } from './segments/segment.ts'
import { follows } from './segments/batch-walk.ts'

/** The position in a log at which the next scrub step starts. */
export interface ScrubCursor {
  /** The base offset and generation identify the segment. */
  readonly baseOffset: number
  readonly generation: number
  readonly position: number
  /** The offset expected at `position`. */
  readonly nextOffset: number
}

export interface ScrubStep {
  readonly bytes: number
  /** Where the next step starts. Undefined at the end of the log, or after corruption was found. */
  readonly next: ScrubCursor | undefined
  readonly isDamaged: boolean
}

export interface ScrubTarget {
  readonly log: {
    readonly compactor: { readonly sparseBelow: number }
    readonly leaderEpochs: LeaderEpochs
    readonly flushedOffset: number
    readonly logEndOffset: number
    damaged(error: TidemarkError): void
  }
  /** The log's segments, sorted by offset. The array is modified in place when segments are removed or replaced. */
  readonly segments: readonly Segment[]
}

export const SCRUB_BEGIN: ScrubCursor = { baseOffset: -1, generation: 0, position: 0, nextOffset: 0 }

/** Verifies about `maxBytes` of one segment. */
export async function scrubStep({ log, segments }: ScrubTarget, cursor: ScrubCursor, maxBytes: number): Promise<ScrubStep> {
  // Skip a segment that was deleted since the last step, and restart one that was compacted.
  const segment = segments.find(({ baseOffset }) => baseOffset >= cursor.baseOffset)
  if (segment === undefined) return { bytes: 0, next: undefined, isDamaged: false }
  const isSame = segment.baseOffset === cursor.baseOffset && segment.generation === cursor.generation
  const from = isSame ? cursor.position : 0
  let nextOffset = isSame ? cursor.nextOffset : segment.baseOffset
  const end = await scanSegment(segment, { from, nextOffset, maxBytes, log }, (offset) => {
    nextOffset = offset
  })
  const bytes = end.position - from
  // Errors in a file that was replaced or truncated during the scan do not indicate corruption.
  const isCurrent = segments.includes(segment) && nextOffset < log.flushedOffset
  if (end.damage !== undefined && isCurrent) {
    log.damaged(new TidemarkError('CORRUPT_LOG', `${segment.path} at byte ${end.damage.position}: ${end.damage.what}`))
    return { bytes, next: undefined, isDamaged: true }
  }
  const isDone = end.damage !== undefined || end.position >= segment.sizeBytes || nextOffset >= log.flushedOffset
  const next = isDone ? cursorAfter(segments, segment) : { ...cursorAtStart(segment), position: end.position, nextOffset }
  return { bytes, next, isDamaged: false }
}

interface ScrubRange {
  readonly from: number
  readonly nextOffset: number
  readonly maxBytes: number
  readonly log: ScrubTarget['log']
}

async function scanSegment(
  segment: Segment,
  { from, nextOffset, maxBytes, log }: ScrubRange,
  reached: (nextOffset: number) => void,
): Promise<{ readonly position: number; readonly damage: Damage | undefined }> {
  let mismatch: Damage | undefined
  let expected = nextOffset
  const end = await segment.scan({ from, to: segment.sizeBytes, firstOffset: nextOffset, checkCrc: true, maxBytes }, (batch, position) => {
    const baseOffset = readBaseOffset(batch)
    const lastOffset = readLastOffset(batch)
    // The checksum does not cover the base offset, so the batch's own offsets cannot show whether it is durable.
    if (expected >= log.flushedOffset) return false
    const epoch = readLeaderEpoch(batch)
    const known = log.leaderEpochs.at(lastOffset).epoch
    if (!follows(baseOffset, expected, log.compactor.sparseBelow))
      mismatch = { position, what: `offset ${baseOffset} where ${expected} is expected` }
    else if (lastOffset >= log.logEndOffset) mismatch = { position, what: `offset ${lastOffset} is beyond the end of the log` }
    else if (known >= 0 && epoch !== known) mismatch = { position, what: `leader epoch ${epoch} instead of ${known}` }
    if (mismatch !== undefined) return false
    expected = lastOffset + 1
    reached(expected)
    return true
  })
  return { position: end.position, damage: mismatch ?? end.damage }
}

function cursorAfter(segments: readonly Segment[], { baseOffset }: Segment): ScrubCursor | undefined {
  const next = segments.find((other) => other.baseOffset > baseOffset)
  return next && cursorAtStart(next)
}

function cursorAtStart({ baseOffset, generation }: Segment): ScrubCursor {
  return { baseOffset, generation, position: 0, nextOffset: baseOffset }
}
