/**
 * Recovers a partition's log at startup. Only data that the checkpoint records as durable is trusted.
 *
 * Batches after the checkpoint are verified one by one, including their checksums, and the log is truncated at the first invalid one, which
 * is the normal result of a crash. Corruption before the checkpoint and intact batches in an unsupported format version are never
 * truncated: recovery fails with `CORRUPT_LOG` and changes nothing. Valid batches after the checkpoint are rewritten and synced before they
 * are served, because they may exist only in the page cache. Recovery is idempotent.
 */
import {
  isChecksumValid,
  isControl,
  isTransactional,
  readAttributes,
  readBaseOffset,
  readLastOffset,
  readLeaderEpoch,
} from '../protocol/records/batch-header.ts'
import type { Log } from '../runtime/runtime.ts'
import type { LogDirectory } from './transactions/aborted-index.ts'
import { producerOf } from './append-checks.ts'
import { replaceFile } from '../runtime/atomic-file.ts'
import { beyondSegment, type Damage, follows, type PlacedBatch } from './segments/batch-walk.ts'
import type { Checkpoint, CompactionState } from './checkpoint.ts'
import { readLogFile } from './directory/data-dir-files.ts'
import { isDiskFull } from './directory/directory-health.ts'
import { LEADER_EPOCHS_FILE, offsetName, SNAPSHOT_SUFFIX } from './file-names.ts'
import { LeaderEpochs } from './leader-epochs.ts'
import { OffsetIndex } from './segments/offset-index.ts'
import { ProducerState } from './producer-state.ts'
import { isLate, type Segment, type SegmentParts } from './segments/segment.ts'
import { checkBegin, checkEnd, corruptLogError, findSegments, readCheckpoint, withoutCheckpoint } from './segments/segment-files.ts'
import { TimeIndex } from './segments/time-index.ts'
import { findWideGaps } from './wide-gaps.ts'
import type { Gaps } from '../protocol/records/offset-gaps.ts'

export interface RecoveredLog {
  /** The segments, sorted by offset; the last one is the active segment. Empty for a new partition. */
  readonly segments: Segment[]
  readonly checkpoint: Checkpoint
  readonly logEndOffset: number
  readonly producers: ProducerState
  readonly epochs: LeaderEpochs
  readonly compaction: CompactionState
  readonly wideGaps: Gaps
  /** True if a new checkpoint is needed, because recovery found data after the last one or rebuilt its state. */
  readonly isDirty: boolean
  /** Files left over from an interrupted roll, deletion or compaction. */
  readonly strays: readonly string[]
}

export interface RecoveryOptions {
  readonly directory: string
  readonly indexIntervalBytes: number
  readonly nowMs: number
  readonly log: Log
  /** Whether the previous process shut down cleanly. */
  readonly isClean: boolean
  /** Set if the log was just truncated, which removes its saved state on purpose: the state of the producers before its first batch. */
  readonly earlierProducers?: Buffer | undefined
}

export async function recoverLog(parts: SegmentParts, options: RecoveryOptions): Promise<RecoveredLog> {
  const { directory, nowMs } = options
  const names = await parts.files.list(directory)
  const start = (await readCheckpoint(parts, directory)) ?? withoutCheckpoint(names)
  const { segments, strays } = await findSegments(parts, directory, names, start)
  checkBegin(directory, start)
  // After a clean shutdown no segment is read here. The log end is validated before the first write instead.
  if (!options.isClean || extendsPastCheckpoint(segments, start)) await checkEnd(parts, directory, start)
  const epochs = await readEpochs(parts, directory, start.recoveryOffset)
  const location = { files: parts.files, directory }
  const snapshot = await readSnapshot(location, start.recoveryOffset)
  const isRebuilt = start.segments.length > 0 && (epochs === undefined || snapshot === undefined)
  const initial = (options.earlierProducers && ProducerState.parse(options.earlierProducers)) ?? new ProducerState()
  const replay = isRebuilt
    ? new Replay(new LeaderEpochs(), initial, nowMs)
    : new Replay(epochs ?? new LeaderEpochs(), snapshot ?? initial, nowMs)
  if (isRebuilt) {
    options.log[options.earlierProducers === undefined ? 'warn' : 'debug']('partition.state-rebuilt', {
      directory,
      isEpochsMissing: epochs === undefined,
      isSnapshotMissing: snapshot === undefined,
    })
    await replayDurablePart(location, segments, start, replay)
    await saveState(parts, directory, start.recoveryOffset, replay)
  }
  const tail = await recoverTail(segments, start, replay, options)
  if (tail.endOffset < start.logStartOffset)
    throw corruptLogError(`${directory} ends at offset ${tail.endOffset}, before its start ${start.logStartOffset}`)
  replay.epochs.truncateFromStart(start.logStartOffset)
  return {
    segments: tail.segments,
    checkpoint: start,
    logEndOffset: tail.endOffset,
    producers: replay.producers,
    epochs: replay.epochs,
    compaction: { ...start.compaction, sparseBelow: Math.min(start.compaction.sparseBelow, tail.endOffset) },
    wideGaps: await findWideGaps(tail.segments, start.logStartOffset, options.indexIntervalBytes),
    isDirty: tail.isDirty || isRebuilt || (snapshot === undefined && (initial.producerCount > 0 || initial.transactions !== undefined)),
    strays: [...strays, ...tail.dropped.map((segment) => segment.path)],
  }
}

/** Whether the log extends beyond the checkpoint. */
function extendsPastCheckpoint(segments: readonly Segment[], start: Checkpoint): boolean {
  const mark = start.segments.at(-1)
  const last = segments.at(-1)
  return last !== undefined && (last.baseOffset !== mark?.baseOffset || last.sizeBytes > mark.sizeBytes)
}

/** Replays batches into the leader epoch cache and the producer state. */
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
    const endOffset = readLastOffset(batch) + 1
    if (producer !== undefined) this.producers.update(producer, baseOffset, this.#nowMs, endOffset)
    this.producers.updateTransactions(batch, this.#nowMs, endOffset)
    this.producers.updatePriorities(batch)
  }
}

/** Saves rebuilt epochs and producer state immediately, because the segments they came from may be deleted next. */
async function saveState({ files }: SegmentParts, directory: string, recoveryOffset: number, { epochs, producers }: Replay): Promise<void> {
  try {
    await replaceFile(files, directory, offsetName(recoveryOffset, SNAPSHOT_SUFFIX), producers.serialize(recoveryOffset))
    await replaceFile(files, directory, LEADER_EPOCHS_FILE, epochs.serialize())
  } catch (error) {
    ignoreFullDisk(error)
  }
}

/** Rebuilt state that does not fit on the disk stays in memory, and is rebuilt again at the next start. */
function ignoreFullDisk(error: unknown): void {
  if (!isDiskFull(error)) throw error
}

interface RecoveredTail {
  readonly segments: Segment[]
  /** Empty segments left over from an interrupted roll. */
  readonly dropped: readonly Segment[]
  readonly endOffset: number
  readonly isDirty: boolean
}

/**
 * Recovers all data after the checkpoint. Each segment was fully durable before the next was created, so only the last may be truncated.
 */
async function recoverTail(
  segments: readonly Segment[],
  start: Checkpoint,
  replay: Replay,
  options: RecoveryOptions,
): Promise<RecoveredTail> {
  const checkpointed = start.segments.at(-1)
  const firstAt = segments.findIndex((segment) => segment.baseOffset >= (checkpointed?.baseOffset ?? 0))
  if (firstAt < 0) return { segments: [...segments], dropped: [], endOffset: start.recoveryOffset, isDirty: false }
  let endOffset = start.recoveryOffset
  let isDirty = false
  for (let at = firstAt; at < segments.length; at++) {
    const segment = segments[at] as Segment
    const later = segments.slice(at + 1)
    const isCheckpointed = segment.baseOffset === checkpointed?.baseOffset
    if (isCheckpointed && checkpointed.sizeBytes > 0) segment.firstAppendMs = start.activeSinceMs
    const { sparseBelow } = start.compaction
    if (!isCheckpointed && !follows(segment.baseOffset, endOffset, sparseBelow))
      throw corruptLogError(`${segment.path} does not start at the expected offset ${endOffset}`)
    const isLast = later.every((one) => one.sizeBytes === 0)
    const endsAt = isLast ? undefined : later[0]?.baseOffset
    const range = { from: isCheckpointed ? checkpointed.sizeBytes : 0, nextOffset: endOffset, endsAt, sparseBelow }
    const tail = await recoverSegment(segment, range, replay, options)
    isDirty ||= tail.isChanged || !isCheckpointed
    endOffset = tail.endOffset
    if (isLast) return { segments: segments.slice(0, at + 1), dropped: later, endOffset, isDirty }
    segment.seal()
  }
  return { segments: [...segments], dropped: [], endOffset, isDirty }
}

/** The part of a segment to recover. */
interface RecoveryRange {
  readonly from: number
  readonly nextOffset: number
  /**
   * The offset at which this segment must end: the base offset of the next segment, or undefined for the last segment. Any later batches in
   * this file are left from a truncation that did not reach the disk.
   */
  readonly endsAt: number | undefined
  /** Compaction gaps are allowed below this offset. */
  readonly sparseBelow: number
}

/**
 * Verifies one segment from position `from`, where `nextOffset` is expected. The last segment is truncated at the first corruption;
 * corruption in any other segment fails recovery.
 */
async function recoverSegment(
  segment: Segment,
  { from, nextOffset, endsAt, sparseBelow }: RecoveryRange,
  replay: Replay,
  options: RecoveryOptions,
): Promise<{ endOffset: number; isChanged: boolean }> {
  const fileBytes = segment.sizeBytes
  segment.sizeBytes = from
  if (from === fileBytes) return { endOffset: nextOffset, isChanged: false }
  await activateSegment(segment, nextOffset, options.indexIntervalBytes)
  let expected = nextOffset
  let offsetError: Damage | undefined
  const end = await segment.scan(
    { from, to: fileBytes, firstOffset: nextOffset, checkCrc: true },
    (batch, position) => {
      const offset = readBaseOffset(batch)
      if (expected === endsAt) offsetError = { position, what: `the next segment begins at offset ${endsAt}` }
      else if (!follows(offset, expected, sparseBelow)) offsetError = { position, what: `offset ${offset} follows ${expected - 1}` }
      if (offsetError !== undefined) return false
      // A torn write cannot cause this, and truncating here could keep the batch whose epoch is wrong.
      const problem = epochProblem(batch, replay.epochs.latest)
      if (problem !== undefined) throw corruptLogError(`${segment.path} at byte ${position}: ${problem}`)
      expected = readLastOffset(batch) + 1
      replay.apply(batch)
      segment.noteBatch(batch, position, options.indexIntervalBytes, options.nowMs)
      // The append time of a batch with old timestamps is stored only in the checkpoint, so it was lost in the crash. Use the current time,
      // or retention could delete the records immediately.
      if (isLate(batch, options.nowMs)) segment.lateAppendMs = Math.max(segment.lateAppendMs, options.nowMs)
      return true
    },
    (batches) => rewriteInPlace(segment, batches),
  )
  const damage = end.damage ?? offsetError
  if (damage !== undefined && endsAt !== undefined && expected !== endsAt)
    throw corruptLogError(`${segment.path} at byte ${damage.position}: ${damage.what}, and a later segment exists`)
  // Do not truncate unreadable data: it may be intact, and may have been acknowledged since the checkpoint.
  if (damage?.isUnreadable === true && expected !== endsAt)
    throw corruptLogError(`${segment.path} at byte ${damage.position}: ${damage.what}`)
  // Do not truncate an intact batch in another format: the tidemark version that wrote it may have acknowledged its records.
  if (damage?.isOtherFormat === true)
    throw corruptLogError(
      `${segment.path} at byte ${damage.position}: ${damage.what}, with a valid checksum: another version of tidemark wrote this batch. Start that version`,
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

/** Activates a segment that ends at `endOffset`, loading its indexes from disk. */
export async function activateSegment(segment: Segment, endOffset: number, intervalBytes: number): Promise<void> {
  if (segment.sizeBytes === 0) {
    segment.activate({ offsets: new OffsetIndex(), times: new TimeIndex() })
    return
  }
  segment.activate(await segment.loadIndexes(intervalBytes, endOffset))
}

/**
 * Writes verified batches back to the same position, so that the next fsync covers them. After a failed fsync, the kernel marks the
 * unwritten pages as clean, so another fsync alone would not write them, and they may be evicted at any time.
 */
async function rewriteInPlace(segment: Segment, batches: readonly PlacedBatch[]): Promise<void> {
  const [first, last] = [batches[0], batches.at(-1)]
  if (first === undefined || last === undefined) return
  const lease = await segment.leaseLog()
  try {
    // The batches are contiguous in one buffer.
    const bytes = last.position + last.batch.length - first.position
    await lease.handle.write([Buffer.from(first.batch.buffer, first.batch.byteOffset, bytes)], first.position)
  } finally {
    lease.release()
  }
}

/** Truncates the segment at `endPosition` and syncs the rewritten batches. */
async function makeTailDurable(segment: Segment, endPosition: number, fileBytes: number): Promise<void> {
  const lease = await segment.leaseLog()
  try {
    if (endPosition < fileBytes) await lease.handle.truncate(endPosition)
    await lease.handle.datasync()
  } finally {
    lease.release()
  }
}

/** Reads the leader epochs up to the checkpoint. Returns undefined if the file is missing or corrupt. */
async function readEpochs(parts: SegmentParts, directory: string, recoveryOffset: number): Promise<LeaderEpochs | undefined> {
  const content = await readLogFile(parts.files, `${directory}/${LEADER_EPOCHS_FILE}`)
  const epochs = content && LeaderEpochs.parse(content)
  epochs?.truncateFromEnd(recoveryOffset)
  return epochs
}

/** Reads the checkpoint's producer snapshot. Returns undefined if it, or a file of the aborted index that it lists, is missing or corrupt. */
async function readSnapshot(location: LogDirectory, recoveryOffset: number): Promise<ProducerState | undefined> {
  const content = await readLogFile(location.files, `${location.directory}/${offsetName(recoveryOffset, SNAPSHOT_SUFFIX)}`)
  const state = content && ProducerState.parse(content)
  if (state?.transactions === undefined) return state
  return (await state.transactions.aborted.damagedFiles(location)).length === 0 ? state : undefined
}

/** Rebuilds the producer state and leader epochs from all batches before the checkpoint. */
async function replayDurablePart(location: LogDirectory, segments: readonly Segment[], start: Checkpoint, replay: Replay): Promise<void> {
  for (const [at, mark] of start.segments.entries()) {
    const segment = segments.find((one) => one.baseOffset === mark.baseOffset)
    const endOffset = start.segments[at + 1]?.baseOffset ?? start.recoveryOffset
    let batchError: Damage | undefined
    const end = await segment?.scan({ from: 0, to: mark.sizeBytes, firstOffset: mark.baseOffset, checkCrc: false }, (batch, position) => {
      const what = epochProblem(batch, replay.epochs.latest) ?? replayProblem(batch, endOffset)
      if (what === undefined) replay.apply(batch)
      else batchError = { position, what }
      return batchError === undefined
    })
    const damage = batchError ?? end?.damage
    if (damage !== undefined) throw corruptLogError(`${segment?.path} at byte ${damage.position}: ${damage.what}`)
    await replay.producers.transactions?.aborted.writeFiles(location, start.recoveryOffset).catch(ignoreFullDisk)
  }
}

/** The checksum does not cover the leader epoch, and a wrong one could make a replica truncate valid records. */
function epochProblem(batch: Buffer, latestEpoch: number): string | undefined {
  const epoch = readLeaderEpoch(batch)
  return epoch < latestEpoch ? `leader epoch ${epoch} follows ${latestEpoch}` : undefined
}

/** Describes corruption that would make the rebuilt state wrong for other batches too. `endOffset` is the end of the batch's segment. */
function replayProblem(batch: Buffer, endOffset: number): string | undefined {
  // A flipped bit in a marker or a transactional batch could change the outcome of other batches. A marker has both flags, so it is
  // verified even if one of them has flipped.
  const attributes = readAttributes(batch)
  if (!isTransactional(attributes) && !isControl(attributes)) return undefined
  if (!isChecksumValid(batch)) return `the checksum of the batch at offset ${readBaseOffset(batch)} is wrong`
  return readLastOffset(batch) < endOffset ? undefined : beyondSegment(batch, endOffset)
}
