/**
 * A partition's `checkpoint.json`, the starting point of recovery.
 *
 * When the file was written, all records below `recoveryOffset` were durable and the segments had at least the listed sizes. All segments
 * but the last are sealed, so their sizes are exact and final. The file is replaced atomically, after the indexes and the producer snapshot
 * for the same offset are durable. Like every `jsonFile` it has a checksum, because a flipped bit in a number could make recovery truncate
 * acknowledged records.
 */
import { TidemarkError } from '../protocol/errors.ts'
import { jsonFile, parseJsonFile, whyUnreadable } from './directory/data-dir-files.ts'
import type { SegmentId } from './file-names.ts'

export interface SegmentMark extends SegmentId {
  readonly sizeBytes: number
  /** The last time that a batch with old timestamps was appended (see `Segment.lateAppendMs`), or undefined if there was none. */
  readonly lateAppendMs?: number | undefined
}

export interface CompactionState {
  /** The log is compacted below this offset. */
  readonly cleanOffset: number
  /** Compaction gaps may exist below this offset. Offsets are contiguous from here on. */
  readonly sparseBelow: number
  /** Wall-clock time at which the last tombstone below `cleanOffset` becomes removable, or 0 if there is none. */
  readonly tombstonesUntilMs: number
  /** No tombstone at or above this offset has expired. If it is unknown, `sparseBelow` is the best bound. */
  readonly expiredBelow?: number
}

export const NEVER_COMPACTED: CompactionState = { cleanOffset: 0, sparseBelow: 0, tombstonesUntilMs: 0 }

export interface Checkpoint {
  /** Records below this offset are deleted. */
  readonly logStartOffset: number
  readonly recoveryOffset: number
  /** The records below this offset were known to be committed. Undefined if there were none, and in checkpoints of earlier versions. */
  readonly committedOffset?: number | undefined
  /** Wall-clock time of the first append to the active segment, or 0 while it is empty. */
  readonly activeSinceMs: number
  /** The segments, sorted by offset. The last one is the active segment. */
  readonly segments: readonly SegmentMark[]
  readonly compaction: CompactionState
}

export function serializeCheckpoint({ logStartOffset, recoveryOffset, committedOffset, activeSinceMs, ...rest }: Checkpoint): Buffer {
  const segments = rest.segments.map(({ baseOffset, sizeBytes, generation }) =>
    generation === 0 ? [baseOffset, sizeBytes] : [baseOffset, sizeBytes, generation],
  )
  const late = rest.segments.flatMap(({ baseOffset, lateAppendMs }) => (lateAppendMs === undefined ? [] : [[baseOffset, lateAppendMs]]))
  // Omit the compaction state while it is all zero. That keeps the file small, and a checkpoint must fit on a nearly full disk.
  const compaction = Object.values(rest.compaction).some((value) => value !== 0) ? rest.compaction : undefined
  return jsonFile({
    logStartOffset,
    recoveryOffset,
    committedOffset,
    activeSinceMs,
    segments,
    ...(late.length > 0 && { late }),
    compaction,
  })
}

/** Parses `checkpoint.json`. Throws `CORRUPT_LOG` if the content is not a valid checkpoint. */
export function parseCheckpoint(content: Buffer, path: string): Checkpoint {
  const fields = parseJsonFile(content) ?? {}
  const { logStartOffset, recoveryOffset, activeSinceMs } = fields
  const late = parseLate(fields.late)
  const segments = Array.isArray(fields.segments) ? fields.segments.map((mark) => parseMark(mark, late)) : [undefined]
  const compaction = parseCompaction(fields.compaction ?? NEVER_COMPACTED)
  const isValid =
    compaction !== undefined &&
    isCount(logStartOffset) &&
    isCount(recoveryOffset) &&
    isCount(activeSinceMs) &&
    segments.every(
      (mark, at) => mark !== undefined && mark.baseOffset > (segments[at - 1]?.baseOffset ?? -1) && mark.baseOffset <= recoveryOffset,
    )
  if (!isValid) {
    throw new TidemarkError(
      'CORRUPT_LOG',
      `${path} ${whyUnreadable(content)}. Restore it from a backup, or move it away. Without it the next start scans the whole log: deleted records may reappear, and records after a damaged batch are lost`,
    )
  }
  // A truncation lowers only the recovery offset.
  const committedOffset = isCount(fields.committedOffset) ? Math.min(fields.committedOffset, recoveryOffset) : undefined
  return { logStartOffset, recoveryOffset, committedOffset, activeSinceMs, segments: segments as SegmentMark[], compaction }
}

/** Parses the `late` field, which holds each segment's `lateAppendMs` by base offset. Earlier versions did not write it. */
function parseLate(value: unknown): ReadonlyMap<unknown, number> {
  const entries = Array.isArray(value) ? (value as unknown[]) : []
  return new Map(entries.flatMap((entry) => (Array.isArray(entry) && isCount(entry[1]) ? [[entry[0], entry[1]] as const] : [])))
}

function parseMark(value: unknown, late: ReadonlyMap<unknown, number>): SegmentMark | undefined {
  if (!Array.isArray(value) || value.length < 2 || value.length > 3) return undefined
  const [baseOffset, sizeBytes, generation = 0] = value as unknown[]
  return isCount(baseOffset) && isCount(sizeBytes) && isCount(generation)
    ? { baseOffset, sizeBytes, generation, lateAppendMs: late.get(baseOffset) }
    : undefined
}

function parseCompaction(value: unknown): CompactionState | undefined {
  if (typeof value !== 'object' || value === null) return undefined
  const { cleanOffset, sparseBelow, tombstonesUntilMs, expiredBelow } = value as Record<string, unknown>
  return isCount(cleanOffset) && isCount(sparseBelow) && isCount(tombstonesUntilMs)
    ? { cleanOffset, sparseBelow, tombstonesUntilMs, ...(isCount(expiredBelow) && { expiredBelow }) }
    : undefined
}

function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0
}
