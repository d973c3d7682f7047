/**
 * Opens the files of a partition after a start. Nothing is trusted that was not durable.
 *
 * The checkpoint says how far the log was durable and how large each segment was. Beyond it the batches are checked one by one, with their
 * checksums, and the log is cut at the first that is not whole, as a crash leaves it. Damage before the checkpoint is not cut, nor is a
 * whole batch in the format of another version: the partition is refused with `CORRUPT_LOG`, and nothing is changed. Batches that survive
 * beyond the checkpoint are written again and synced before anyone sees them, because they may only have been in the kernel's memory.
 * Recovering twice gives the same log.
 */
import { readBaseOffset, readLastOffset, readLeaderEpoch } from '../protocol/batch-header.ts'
import type { Log } from '../runtime/runtime.ts'
import { producerOf } from './append-checks.ts'
import { replaceFile } from '../runtime/atomic-file.ts'
import { type Damage, follows, type PlacedBatch } from './batch-walk.ts'
import type { Checkpoint, CompactionState } from './checkpoint.ts'
import { readLogFile } from './data-dir-files.ts'
import { isDiskFull } from './directory-health.ts'
import { LEADER_EPOCHS_FILE, offsetName, SNAPSHOT_SUFFIX } from './file-names.ts'
import { LeaderEpochs } from './leader-epochs.ts'
import { OffsetIndex } from './offset-index.ts'
import { ProducerState } from './producer-state.ts'
import { isLate, type Segment, type SegmentParts } from './segment.ts'
import { checkBegin, checkEnd, damaged, findSegments, readCheckpoint, withoutCheckpoint } from './segment-files.ts'
import { TimeIndex } from './time-index.ts'

export interface RecoveredLog {
  /** In order of offset; the last is active. Empty for a new partition. */
  readonly segments: Segment[]
  readonly checkpoint: Checkpoint
  readonly logEndOffset: number
  readonly producers: ProducerState
  readonly epochs: LeaderEpochs
  readonly compaction: CompactionState
  /** The checkpoint does not cover the whole log. */
  readonly isDirty: boolean
  /** Files that an interrupted roll, retention or compaction has left over. */
  readonly strays: readonly string[]
}

export interface RecoveryOptions {
  readonly directory: string
  readonly indexIntervalBytes: number
  readonly nowMs: number
  readonly log: Log
  /** The last process that used the directory stopped in order. */
  readonly isClean: boolean
}

export async function recoverLog(parts: SegmentParts, options: RecoveryOptions): Promise<RecoveredLog> {
  const { directory, nowMs } = options
  const names = await parts.files.list(directory)
  const start = (await readCheckpoint(parts, directory)) ?? withoutCheckpoint(names)
  const { segments, strays } = await findSegments(parts, directory, names, start)
  checkBegin(directory, start)
  // After a clean stop there is nothing to cut, and no segment is read. The end of the log is then checked before the first write.
  if (!options.isClean || isLonger(segments, start)) await checkEnd(parts, directory, start)
  const epochs = await readEpochs(parts, directory, start.recoveryOffset)
  const snapshot = await readSnapshot(parts, directory, start.recoveryOffset)
  const isRebuilt = start.segments.length > 0 && (epochs === undefined || snapshot === undefined)
  const replay = isRebuilt
    ? new Replay(new LeaderEpochs(), new ProducerState(), nowMs)
    : new Replay(epochs ?? new LeaderEpochs(), snapshot ?? new ProducerState(), nowMs)
  if (isRebuilt) {
    options.log.warn('partition.state-rebuilt', {
      directory,
      isEpochsMissing: epochs === undefined,
      isSnapshotMissing: snapshot === undefined,
    })
    await replayDurablePart(segments, start, replay)
    await saveState(parts, directory, start.recoveryOffset, replay)
  }
  const tail = await recoverTail(segments, start, replay, options)
  if (tail.endOffset < start.logStartOffset)
    throw damaged(`${directory} ends at offset ${tail.endOffset}, before its start ${start.logStartOffset}`)
  replay.epochs.truncateFromStart(start.logStartOffset)
  return {
    segments: tail.segments,
    checkpoint: start,
    logEndOffset: tail.endOffset,
    producers: replay.producers,
    epochs: replay.epochs,
    compaction: { ...start.compaction, sparseBelow: Math.min(start.compaction.sparseBelow, tail.endOffset) },
    isDirty: tail.isDirty || isRebuilt,
    strays: [...strays, ...tail.dropped.map((segment) => segment.path)],
  }
}

/** Whether the log reaches beyond the checkpoint. */
function isLonger(segments: readonly Segment[], start: Checkpoint): boolean {
  const mark = start.segments.at(-1)
  const last = segments.at(-1)
  return last !== undefined && (last.baseOffset !== mark?.baseOffset || last.sizeBytes > mark.sizeBytes)
}

/** Applies batches to the leader epochs and producers of the checkpoint. */
class Replay {
  readonly epochs: LeaderEpochs
  readonly producers: ProducerState
  readonly #nowMs: number

  constructor(epochs: LeaderEpochs, producers: ProducerState, nowMs: number) {
    this.epochs = epochs
    this.producers = producers
    this.#nowMs = nowMs
  }

  apply(batch: Buffer): void {
    const baseOffset = readBaseOffset(batch)
    this.epochs.assign(readLeaderEpoch(batch), baseOffset)
    const producer = producerOf(batch)
    if (producer === undefined) return
    this.producers.update(producer, baseOffset, this.#nowMs, readLastOffset(batch) + 1)
  }
}

/** Saves rebuilt epochs and producers at once: only the segments have them, and some of those may be deleted next. */
async function saveState({ files }: SegmentParts, directory: string, recoveryOffset: number, { epochs, producers }: Replay): Promise<void> {
  try {
    await replaceFile(files, directory, offsetName(recoveryOffset, SNAPSHOT_SUFFIX), producers.serialize(recoveryOffset))
    await replaceFile(files, directory, LEADER_EPOCHS_FILE, epochs.serialize())
  } catch (error) {
    // On a full disk they are rebuilt again at the next start.
    if (!isDiskFull(error)) throw error
  }
}

interface RecoveredTail {
  readonly segments: Segment[]
  /** Empty segments that an interrupted roll has left over. */
  readonly dropped: readonly Segment[]
  readonly endOffset: number
  readonly isDirty: boolean
}

/** Checks everything beyond the checkpoint. A segment was durable as a whole before the next was begun, so only the last one may be cut. */
async function recoverTail(
  segments: readonly Segment[],
  start: Checkpoint,
  replay: Replay,
  options: RecoveryOptions,
): Promise<RecoveredTail> {
  const vouched = start.segments.at(-1)
  const firstAt = segments.findIndex((segment) => segment.baseOffset >= (vouched?.baseOffset ?? 0))
  if (firstAt < 0) return { segments: [...segments], dropped: [], endOffset: start.recoveryOffset, isDirty: false }
  let endOffset = start.recoveryOffset
  let isDirty = false
  for (let at = firstAt; at < segments.length; at++) {
    const segment = segments[at] as Segment
    const later = segments.slice(at + 1)
    const isVouched = segment.baseOffset === vouched?.baseOffset
    if (isVouched && vouched.sizeBytes > 0) segment.firstAppendMs = start.activeSinceMs
    const { sparseBelow } = start.compaction
    if (!isVouched && !follows(segment.baseOffset, endOffset, sparseBelow))
      throw damaged(`${segment.path} begins where offset ${endOffset} is expected`)
    const isLast = later.every((one) => one.sizeBytes === 0)
    const endsAt = isLast ? undefined : later[0]?.baseOffset
    const place = { from: isVouched ? vouched.sizeBytes : 0, nextOffset: endOffset, endsAt, sparseBelow }
    const tail = await recoverSegment(segment, place, replay, options)
    isDirty ||= tail.isChanged || !isVouched
    endOffset = tail.endOffset
    if (isLast) return { segments: segments.slice(0, at + 1), dropped: later, endOffset, isDirty }
    segment.seal()
  }
  return { segments: [...segments], dropped: [], endOffset, isDirty }
}

/** The part of a segment that is checked. */
interface Place {
  readonly from: number
  readonly nextOffset: number
  /**
   * Where the next segment begins, and this one ended when it was sealed. Later batches come from a truncation that the disk has lost.
   * Undefined for the last segment.
   */
  readonly endsAt: number | undefined
  /** Offsets may be missing below this one. */
  readonly sparseBelow: number
}

/**
 * Checks one segment from `from` on, where `nextOffset` is expected. The last segment is cut at the first damage; any other is refused for
 * it.
 */
async function recoverSegment(
  segment: Segment,
  { from, nextOffset, endsAt, sparseBelow }: Place,
  replay: Replay,
  options: RecoveryOptions,
): Promise<{ endOffset: number; isChanged: boolean }> {
  const fileBytes = segment.sizeBytes
  segment.sizeBytes = from
  if (from === fileBytes) return { endOffset: nextOffset, isChanged: false }
  await takeUpIndexes(segment, nextOffset, options.indexIntervalBytes)
  let expected = nextOffset
  let objection: Damage | undefined
  const end = await segment.scan(
    { from, to: fileBytes, firstOffset: nextOffset, checkCrc: true },
    (batch, position) => {
      const offset = readBaseOffset(batch)
      if (expected === endsAt) objection = { position, what: `the next segment begins at offset ${endsAt}` }
      else if (!follows(offset, expected, sparseBelow)) objection = { position, what: `offset ${offset} follows ${expected - 1}` }
      if (objection !== undefined) return false
      expected = readLastOffset(batch) + 1
      replay.apply(batch)
      segment.noteBatch(batch, position, options.indexIntervalBytes, options.nowMs)
      // Only the checkpoint has the time of a late append. Without this, retention would delete old timestamps at once.
      if (isLate(batch, options.nowMs)) segment.lateAppendMs = Math.max(segment.lateAppendMs, options.nowMs)
      return true
    },
    (batches) => writeAgain(segment, batches),
  )
  const damage = end.damage ?? objection
  if (damage !== undefined && endsAt !== undefined && expected !== endsAt)
    throw damaged(`${segment.path} at byte ${damage.position}: ${damage.what}, and a later segment exists`)
  // What the disk does not give back may be sound, and acknowledged since the checkpoint.
  if (damage?.isUnreadable === true && expected !== endsAt) throw damaged(`${segment.path} at byte ${damage.position}: ${damage.what}`)
  // The version that wrote the records may have acknowledged them.
  if (damage?.isOtherFormat === true)
    throw damaged(
      `${segment.path} at byte ${damage.position}: ${damage.what}, and whole: another version of tidemark wrote this. Start that one`,
    )
  if (damage !== undefined)
    options.log.warn('segment.tail-cut', {
      path: segment.path,
      position: end.position,
      cutBytes: fileBytes - end.position,
      reason: damage.what,
    })
  await makeTailDurable(segment, end.position, fileBytes)
  if (endsAt !== undefined) await segment.writeIndexes()
  return { endOffset: expected, isChanged: true }
}

/** Makes a segment active whose batches end at `endOffset`, with the indexes it has on disk. */
export async function takeUpIndexes(segment: Segment, endOffset: number, intervalBytes: number): Promise<void> {
  if (segment.sizeBytes === 0) {
    segment.activate({ offsets: new OffsetIndex(), times: new TimeIndex() })
    return
  }
  segment.activate(await segment.loadIndexes(intervalBytes, endOffset))
}

/**
 * Writes checked batches again, the same bytes in the same place. A sync alone would not do: after a failed sync the kernel takes the pages
 * it could not write for written, and may drop them at any time.
 */
async function writeAgain(segment: Segment, batches: readonly PlacedBatch[]): Promise<void> {
  const [first, last] = [batches[0], batches.at(-1)]
  if (first === undefined || last === undefined) return
  const lease = await segment.leaseLog()
  try {
    // The batches lie back to back in one buffer.
    const bytes = last.position + last.batch.length - first.position
    await lease.handle.write([Buffer.from(first.batch.buffer, first.batch.byteOffset, bytes)], first.position)
  } finally {
    lease.release()
  }
}

/** Cuts the segment at `endPosition`, and syncs the batches that were written again. */
async function makeTailDurable(segment: Segment, endPosition: number, fileBytes: number): Promise<void> {
  const lease = await segment.leaseLog()
  try {
    if (endPosition < fileBytes) await lease.handle.truncate(endPosition)
    await lease.handle.datasync()
  } finally {
    lease.release()
  }
}

/** The leader epochs up to the checkpoint. Undefined when the file is missing or damaged. */
async function readEpochs(parts: SegmentParts, directory: string, recoveryOffset: number): Promise<LeaderEpochs | undefined> {
  const content = await readLogFile(parts.files, `${directory}/${LEADER_EPOCHS_FILE}`)
  const epochs = content && LeaderEpochs.parse(content)
  epochs?.truncateFromEnd(recoveryOffset)
  return epochs
}

/** The producer snapshot of the checkpoint. Undefined when it is missing or damaged. */
async function readSnapshot(parts: SegmentParts, directory: string, recoveryOffset: number): Promise<ProducerState | undefined> {
  const content = await readLogFile(parts.files, `${directory}/${offsetName(recoveryOffset, SNAPSHOT_SUFFIX)}`)
  return content && ProducerState.parse(content)
}

/** Rebuilds producers and leader epochs from everything before the checkpoint. */
async function replayDurablePart(segments: readonly Segment[], start: Checkpoint, replay: Replay): Promise<void> {
  for (const mark of start.segments) {
    const segment = segments.find((one) => one.baseOffset === mark.baseOffset)
    let wrong: Damage | undefined
    const end = await segment?.scan({ from: 0, to: mark.sizeBytes, firstOffset: mark.baseOffset, checkCrc: false }, (batch, position) => {
      const epoch = readLeaderEpoch(batch)
      // No checksum covers the epoch, and a wrong entry could make a replica cut off sound records.
      if (epoch < replay.epochs.latest) wrong = { position, what: `leader epoch ${epoch} follows ${replay.epochs.latest}` }
      else replay.apply(batch)
      return wrong === undefined
    })
    const damage = wrong ?? end?.damage
    if (damage !== undefined) throw damaged(`${segment?.path} at byte ${damage.position}: ${damage.what}`)
  }
}
