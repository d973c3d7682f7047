/**
 * Determines which files make up a partition's log (the segments in the checkpoint plus those created after it), and validates them against
 * the checkpoint.
 *
 * The checkpoint has a checksum, but it could have been edited by hand or restored from a different backup than the segments. Trusting such
 * a checkpoint could truncate valid data, leave a gap, or prevent the replica from ever finding where it diverges from the leader. The
 * log's start and end offsets are therefore compared with the checkpoint, which takes reading a few KiB after the last offset index entry.
 * Corruption between the two ends is detected when that data is read.
 */
import { readLastOffset } from '../../protocol/records/batch-header.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { isTemporary } from '../../runtime/atomic-file.ts'
import { follows } from './batch-walk.ts'
import { type Checkpoint, NEVER_COMPACTED, parseCheckpoint } from '../checkpoint.ts'
import { readLogFile } from '../directory/data-dir-files.ts'
import {
  CHECKPOINT_FILE,
  CLEANED_SUFFIX,
  DELETED_SUFFIX,
  LOG_SUFFIX,
  OFFSET_INDEX_SUFFIX,
  SEGMENT_SUFFIXES,
  type SegmentId,
  segmentName,
  segmentOfName,
} from '../file-names.ts'
import { OffsetIndex } from './offset-index.ts'
import { RELATIVE_OFFSET_MAX, Segment, type SegmentParts } from './segment.ts'

/** Reads the partition's checkpoint. Returns undefined if there is none. */
export async function readCheckpoint(parts: Pick<SegmentParts, 'files'>, directory: string): Promise<Checkpoint | undefined> {
  const path = `${directory}/${CHECKPOINT_FILE}`
  const content = await readLogFile(parts.files, path)
  return content && parseCheckpoint(content, path)
}

/** Builds a substitute checkpoint for a partition that is new or whose checkpoint was removed. It treats no data as durable. */
export function withoutCheckpoint(names: readonly string[]): Checkpoint {
  const ids = names.flatMap((name) => segmentOfName(name, LOG_SUFFIX) ?? [])
  const bases = ids.map(({ baseOffset }) => baseOffset).sort((a, b) => a - b)
  const first = bases[0] ?? 0
  // A restored log can have a gap that no segment can span, even if this replica has never compacted it.
  const hasWideGap = bases.some((base, at) => base - (bases[at - 1] ?? base) > RELATIVE_OFFSET_MAX + 1)
  // Without the checkpoint, the extent of the compaction gaps is unknown, so allow gaps anywhere in a log that has been compacted.
  const sparseBelow = hasWideGap || ids.some(({ generation }) => generation > 0) ? Number.MAX_SAFE_INTEGER : 0
  const compaction = { ...NEVER_COMPACTED, sparseBelow }
  return { logStartOffset: first, recoveryOffset: first, activeSinceMs: 0, segments: [], compaction }
}

/** Returns the segments listed in the checkpoint and those created after it, keyed by base offset. */
export function chooseSegments(names: readonly string[], start: Checkpoint): ReadonlyMap<number, SegmentId> {
  const marked = new Set(start.segments.map(({ baseOffset }) => baseOffset))
  const chosen = new Map<number, SegmentId>(start.segments.map((mark) => [mark.baseOffset, mark]))
  for (const one of names.flatMap((name) => segmentOfName(name, LOG_SUFFIX) ?? [])) {
    // Without a checkpoint, both a segment and its compacted replacement may exist. Use the one with the higher generation.
    const isLater = one.baseOffset >= start.recoveryOffset && !marked.has(one.baseOffset)
    if (isLater && one.generation >= (chosen.get(one.baseOffset)?.generation ?? 0)) chosen.set(one.baseOffset, one)
  }
  return new Map([...chosen].sort(([a], [b]) => a - b))
}

/** Whether a file is left over from an interrupted operation. Such a file is not part of the log and is removed at startup. */
export function isStray(name: string, chosen: ReadonlyMap<number, SegmentId>): boolean {
  if (isTemporary(name) || name.endsWith(CLEANED_SUFFIX) || name.endsWith(DELETED_SUFFIX)) return true
  const [id] = SEGMENT_SUFFIXES.flatMap((suffix) => segmentOfName(name, suffix) ?? [])
  return id !== undefined && chosen.get(id.baseOffset)?.generation !== id.generation
}

/**
 * Returns the log's segments in order, with their sizes on disk. Throws `CORRUPT_LOG` if a checkpointed segment is missing or too short.
 */
export async function findSegments(
  parts: SegmentParts,
  directory: string,
  names: readonly string[],
  start: Checkpoint,
): Promise<{ segments: Segment[]; strays: string[] }> {
  const present = new Set(names)
  const missing = start.segments.find((mark) => !present.has(segmentName(mark, LOG_SUFFIX)))
  if (missing !== undefined)
    throw corruptLogError(`${directory}/${segmentName(missing, LOG_SUFFIX)} is missing, ${missing.sizeBytes} bytes of it were durable`)
  const marks = new Map(start.segments.map((mark) => [mark.baseOffset, mark]))
  const chosen = chooseSegments(names, start)
  const segments = await Promise.all(
    [...chosen.values()].map(async ({ baseOffset, generation }) => {
      const segment = new Segment(parts, directory, baseOffset, 0, generation)
      const fileBytes = (await parts.files.stat(segment.path))?.sizeBytes ?? 0
      const durableBytes = marks.get(baseOffset)?.sizeBytes ?? 0
      if (fileBytes < durableBytes) throw corruptLogError(`${segment.path} has ${fileBytes} bytes, ${durableBytes} were durable`)
      // A sealed segment keeps its checkpointed size. The checkpoint's active segment and later ones use their file size.
      segment.sizeBytes = baseOffset >= (start.segments.at(-1)?.baseOffset ?? 0) ? fileBytes : durableBytes
      segment.lateAppendMs = marks.get(baseOffset)?.lateAppendMs ?? 0
      return segment
    }),
  )
  return { segments, strays: names.filter((name) => isStray(name, chosen)).map((name) => `${directory}/${name}`) }
}

/** Throws `CORRUPT_LOG` if the first segment does not cover the checkpoint's log start offset. Performs no I/O. */
export function checkBegin(directory: string, { logStartOffset, recoveryOffset, segments, compaction }: Checkpoint): void {
  const first = segments[0]?.baseOffset ?? recoveryOffset
  if (first > logStartOffset && !follows(first, logStartOffset, compaction.sparseBelow))
    throw corruptLogError(`${directory} starts at offset ${first}, but its checkpoint says ${logStartOffset}`)
}

/** Throws `CORRUPT_LOG` if the durable data does not end at the checkpoint's recovery offset. */
export async function checkEnd(parts: SegmentParts, directory: string, { recoveryOffset, segments }: Checkpoint): Promise<void> {
  const mark = segments.at(-1)
  if (mark === undefined) return
  const { baseOffset, sizeBytes, generation } = mark
  const segment = new Segment(parts, directory, baseOffset, sizeBytes, generation)
  const end = sizeBytes === 0 ? baseOffset : await endOf(parts, segment)
  if (end !== recoveryOffset)
    throw corruptLogError(
      `${segment.path} ends after ${sizeBytes} bytes at offset ${end ?? '(none)'}, its checkpoint says ${recoveryOffset}`,
    )
}

/** Returns the offset after the segment's last batch, or undefined if the segment does not end at a batch boundary. */
async function endOf({ files }: SegmentParts, segment: Segment): Promise<number | undefined> {
  const content = await readLogFile(files, segment.pathOf(OFFSET_INDEX_SUFFIX))
  const from = (content && OffsetIndex.parse(content, segment.sizeBytes))?.lookup(RELATIVE_OFFSET_MAX) ?? 0
  // The index may be wrong, so fall back to scanning the whole segment.
  return (await walk(segment, from)) ?? (from > 0 ? walk(segment, 0) : undefined)
}

async function walk(segment: Segment, from: number): Promise<number | undefined> {
  const { baseOffset: firstOffset, sizeBytes: to } = segment
  let end: number | undefined
  const { damage } = await segment.scan({ from, to, firstOffset, checkCrc: false }, (batch) => {
    end = readLastOffset(batch) + 1
    return true
  })
  if (damage?.isUnreadable === true) throw corruptLogError(`${segment.path} at byte ${damage.position}: ${damage.what}`)
  return damage === undefined ? end : undefined
}

export function corruptLogError(detail: string): TidemarkError {
  return new TidemarkError(
    'CORRUPT_LOG',
    `${detail}. Nothing was changed. Run \`tidemark log verify\` for details, then restore the file from a backup or delete the topic`,
  )
}
