/**
 * Truncates a closed log, to remove records that diverge from the leader's.
 *
 * The steps are ordered so that a crash between any two leaves a log that can be opened. First the checkpoint is rewritten to cover only
 * the retained data. Then the later segments are deleted, newest first, and finally the segment with the truncation point is shortened.
 * After a crash, recovery may restore some of the old records, and the replica checks for divergence again. The producer state and leader
 * epochs are rebuilt from the remaining data.
 */
import { readLastOffset } from '../protocol/records/batch-header.ts'
import { TidemarkError } from '../protocol/errors.ts'
import { writeFileAtomic } from '../runtime/atomic-file.ts'
import { type Checkpoint, NEVER_COMPACTED, serializeCheckpoint } from './checkpoint.ts'
import {
  CHECKPOINT_FILE,
  LEADER_EPOCHS_FILE,
  LOG_SUFFIX,
  OFFSET_INDEX_SUFFIX,
  offsetName,
  offsetOfName,
  SEGMENT_SUFFIXES,
  SNAPSHOT_SUFFIX,
  segmentOfName,
  TIME_INDEX_SUFFIX,
} from './file-names.ts'
import { Segment, type SegmentParts } from './segments/segment.ts'
import { checkEnd, readCheckpoint } from './segments/segment-files.ts'

/** The segment and byte position at which to truncate, and the resulting log end offset. */
interface TruncationPoint {
  readonly segment: Segment
  readonly position: number
  readonly endOffset: number
}

/** Removes every batch that ends at or above `offset`. The log must be closed and fully durable. */
export async function truncateOnDisk(parts: SegmentParts, directory: string, offset: number): Promise<void> {
  const { files } = parts
  const checkpoint = await readCheckpoint(parts, directory)
  // A log without a checkpoint was never written to.
  if (checkpoint === undefined) return
  if (offset < checkpoint.logStartOffset)
    throw new TidemarkError(
      'OFFSET_OUT_OF_RANGE',
      `cannot truncate ${directory} at offset ${offset}: it starts at ${checkpoint.logStartOffset}`,
    )
  await checkEnd(parts, directory, checkpoint)
  const point = await findTruncationPoint(parts, directory, checkpoint, offset)
  if (point === undefined) return
  if (point.endOffset < checkpoint.logStartOffset)
    throw new TidemarkError(
      'OFFSET_OUT_OF_RANGE',
      `cannot truncate ${directory}: its start offset ${checkpoint.logStartOffset} is inside the batch to be removed`,
    )
  await writeFileAtomic(files, directory, CHECKPOINT_FILE, serializeCheckpoint(checkpointOf(point, checkpoint)))
  const names = await files.list(directory)
  const later = names.flatMap((name) => segmentOfName(name, LOG_SUFFIX) ?? []).filter((id) => id.baseOffset > point.segment.baseOffset)
  for (const { baseOffset, generation } of later.sort((a, b) => b.baseOffset - a.baseOffset)) {
    await removeSegment(parts, new Segment(parts, directory, baseOffset, 0, generation))
    // The deletions must become durable in this order, because a log with a missing middle segment cannot be opened.
    await files.syncDirectory(directory)
  }
  if (removesSegment(point)) await removeSegment(parts, point.segment)
  else await shorten(point)
  const state = names.filter((name) => name === LEADER_EPOCHS_FILE || offsetOfName(name, SNAPSHOT_SUFFIX) !== undefined)
  for (const name of state) await files.remove(`${directory}/${name}`)
  for (const suffix of [OFFSET_INDEX_SUFFIX, TIME_INDEX_SUFFIX]) await files.remove(point.segment.pathOf(suffix))
  await files.syncDirectory(directory)
}

/** The checkpoint of the truncated log. */
function checkpointOf(point: TruncationPoint, checkpoint: Checkpoint): Checkpoint {
  const { segment, position, endOffset } = point
  const { baseOffset, generation } = segment
  const lateAppendMs = checkpoint.segments.find((mark) => mark.baseOffset === baseOffset)?.lateAppendMs
  const kept = checkpoint.segments.filter((mark) => mark.baseOffset < baseOffset)
  return {
    ...checkpoint,
    recoveryOffset: endOffset,
    activeSinceMs: position > 0 ? checkpoint.activeSinceMs : 0,
    segments: removesSegment(point) ? kept : [...kept, { baseOffset, sizeBytes: position, generation, lateAppendMs }],
    // Leave `sparseBelow`, the offset below which gaps are allowed, unchanged. After a crash, recovery may restore the truncated records
    // along with their gaps.
    compaction: { ...checkpoint.compaction, cleanOffset: Math.min(checkpoint.compaction.cleanOffset, endOffset) },
  }
}

/** Initializes an empty directory as an empty log that starts at `offset`, optionally with a producer snapshot as of that offset. */
export async function beginAt(parts: SegmentParts, directory: string, offset: number, producers?: Buffer): Promise<void> {
  if (producers !== undefined) await writeFileAtomic(parts.files, directory, offsetName(offset, SNAPSHOT_SUFFIX), producers)
  const checkpoint: Checkpoint = {
    logStartOffset: offset,
    recoveryOffset: offset,
    activeSinceMs: 0,
    segments: [],
    compaction: NEVER_COMPACTED,
  }
  await writeFileAtomic(parts.files, directory, CHECKPOINT_FILE, serializeCheckpoint(checkpoint))
}

/**
 * Finds where to cut the log in order to remove every batch that ends at or above `offset`. Returns undefined if there is no such batch.
 */
async function findTruncationPoint(
  parts: SegmentParts,
  directory: string,
  { segments }: Checkpoint,
  offset: number,
): Promise<TruncationPoint | undefined> {
  const mark = segments.findLast(({ baseOffset }, at) => baseOffset <= offset || at === 0)
  if (mark === undefined) return undefined
  const segment = new Segment(parts, directory, mark.baseOffset, mark.sizeBytes, mark.generation)
  let endOffset = Math.min(mark.baseOffset, offset)
  const { position, damage } = await segment.scan(
    { from: 0, to: mark.sizeBytes, firstOffset: mark.baseOffset, checkCrc: false },
    (batch) => {
      if (readLastOffset(batch) >= offset) return false
      endOffset = readLastOffset(batch) + 1
      return true
    },
  )
  if (damage !== undefined) throw new TidemarkError('CORRUPT_LOG', `${segment.path} at byte ${damage.position}: ${damage.what}`)
  const isWhole = position === mark.sizeBytes && mark === segments.at(-1)
  return isWhole ? undefined : { segment, position, endOffset }
}

/** Whether the truncation point is in a gap before the first segment. In that case the segment is removed rather than emptied. */
function removesSegment({ segment, endOffset }: TruncationPoint): boolean {
  return segment.baseOffset > endOffset
}

async function shorten({ segment, position }: TruncationPoint): Promise<void> {
  const lease = await segment.leaseLog()
  try {
    await lease.handle.truncate(position)
    await lease.handle.datasync()
  } finally {
    lease.release()
    segment.forgetFiles()
  }
}

async function removeSegment({ files }: SegmentParts, segment: Segment): Promise<void> {
  segment.forgetFiles()
  for (const suffix of SEGMENT_SUFFIXES.toReversed()) await files.remove(segment.pathOf(suffix))
}
