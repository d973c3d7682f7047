/**
 * The segments of one log, and the checkpoint that lists them.
 *
 * All changes run on the log's writer, between two writes: rolling, checkpointing, advancing the log start offset, and swapping in
 * compacted segments. The steps of each change are ordered so that a crash at any point is recoverable. See `docs/internals/storage.md`.
 */
import { invariant } from '../../runtime/invariant.ts'
import { replaceFile, writeFileAtomic } from '../../runtime/atomic-file.ts'
import { allOf } from '../../runtime/concurrently.ts'
import { abortedFileName } from '../transactions/aborted-index.ts'
import { type Checkpoint, type CompactionState, type SegmentMark, serializeCheckpoint } from '../checkpoint.ts'
import { isDiskFull } from '../directory/directory-health.ts'
import {
  ABORTED_SUFFIX,
  CHECKPOINT_FILE,
  DELETED_SUFFIX,
  LEADER_EPOCHS_FILE,
  OFFSET_INDEX_SUFFIX,
  offsetName,
  offsetOfName,
  SEGMENT_SUFFIXES,
  SNAPSHOT_SUFFIX,
  TIME_INDEX_SUFFIX,
} from '../file-names.ts'
import type { LeaderEpochs } from '../leader-epochs.ts'
import type { LogParts } from '../log-parts.ts'
import { OffsetIndex } from './offset-index.ts'
import type { ProducerState } from '../producer-state.ts'
import { activateSegment, type RecoveredLog } from '../recovery.ts'
import { Segment } from './segment.ts'
import { checkEnd } from './segment-files.ts'
import { TimeIndex } from './time-index.ts'

export class LogSegments {
  /** The committed offset for the next checkpoint. */
  committedOffset: number | undefined
  readonly #parts: LogParts
  readonly #directory: string
  readonly #all: Segment[]
  readonly #producers: ProducerState
  readonly #epochs: LeaderEpochs
  /** The checkpoint on disk, or that of an empty log if none has been written. */
  #checkpoint: Checkpoint
  /** Whether data was written since the last checkpoint. */
  #isCheckpointDue: boolean
  #bytesSinceCheckpoint = 0
  /** The leader epoch file's content as last written by this process. */
  #savedEpochs: string | undefined
  /** The compaction state for the next checkpoint. */
  #compaction: CompactionState
  #removalCount = 0

  constructor(parts: LogParts, directory: string, recovered: RecoveredLog) {
    this.#parts = parts
    this.#directory = directory
    this.#all = recovered.segments
    this.#producers = recovered.producers
    this.#epochs = recovered.epochs
    this.#checkpoint = recovered.checkpoint
    this.committedOffset = recovered.checkpoint.committedOffset
    this.#isCheckpointDue = recovered.isDirty
    this.#compaction = recovered.compaction
  }

  /** All segments, sorted by offset; the last one is the active segment. Empty until the first append. */
  get all(): readonly Segment[] {
    return this.#all
  }

  get active(): Segment | undefined {
    return this.#all.at(-1)
  }

  get logStartOffset(): number {
    return this.#checkpoint.logStartOffset
  }

  get isCheckpointDue(): boolean {
    return this.#isCheckpointDue
  }

  get compaction(): CompactionState {
    return this.#compaction
  }

  /** Incremented whenever files are removed or replaced. A failed read is retried if this changed during the read. */
  get removalCount(): number {
    return this.#removalCount + (this.#producers.transactions?.aborted.dropCount ?? 0)
  }

  /** See `CompactionState.expiredBelow`. */
  get expiredBelow(): number {
    return this.#compaction.expiredBelow ?? this.#compaction.sparseBelow
  }

  /** Records that compaction, of this log or of the leader's, has removed tombstones below `offset` because they had expired. */
  noteExpired(offset: number): void {
    if (offset > this.expiredBelow) this.#compaction = { ...this.#compaction, expiredBelow: offset }
  }

  /** Allows offset gaps below `offset`, caused by compaction of this log or of the leader's. */
  allowGapsBelow(offset: number): void {
    if (offset > this.#compaction.sparseBelow)
      this.#compaction = { ...this.#compaction, sparseBelow: offset, expiredBelow: this.expiredBelow }
  }

  /**
   * Whether the range in which offset gaps are allowed (`sparseBelow`) has grown since the last checkpoint. If so, a checkpoint must
   * precede the next write, or recovery would mistake the new gaps for corruption.
   */
  get hasUncheckpointedGaps(): boolean {
    return this.#compaction.sparseBelow > this.#checkpoint.compaction.sparseBelow
  }

  /** The number of bytes that recovery would have to scan. */
  get bytesSinceCheckpoint(): number {
    return this.#bytesSinceCheckpoint
  }

  noteWritten(bytes: number): void {
    this.#bytesSinceCheckpoint += bytes
    this.#isCheckpointDue = true
  }

  /** Returns the active segment, ready for appends at `endOffset`. Creates the first segment of an empty log. */
  async prepareActive(endOffset: number, indexIntervalBytes: number): Promise<Segment> {
    const { active } = this
    if (active === undefined) return this.#createSegment(endOffset)
    if (active.active !== undefined) return active
    await checkEnd(this.#parts, this.#directory, this.#checkpoint)
    await activateSegment(active, endOffset, indexIntervalBytes)
    return active
  }

  /** Seals the active segment, which must be fully durable, and starts a new one at `endOffset`. */
  async roll(endOffset: number, indexIntervalBytes: number): Promise<Segment> {
    const active = await this.prepareActive(endOffset, indexIntervalBytes)
    if (active.sizeBytes === 0) return active
    await this.checkpoint(endOffset)
    const next = await this.#createSegment(endOffset)
    active.seal()
    this.#parts.runtime.log.debug('segment.rolled', { path: active.path, sizeBytes: active.sizeBytes, nextOffset: endOffset })
    return next
  }

  /** Writes a checkpoint at `flushedOffset`, which must be the end of the active segment, together with the state that recovery needs. */
  async checkpoint(flushedOffset: number): Promise<void> {
    const { files } = this.#parts
    const bytes = this.#bytesSinceCheckpoint
    const aborted = this.#producers.transactions?.aborted
    if (aborted !== undefined) {
      aborted.dropBelow(Math.max(this.logStartOffset, this.#compaction.cleanOffset))
      await aborted.writeFiles({ files, directory: this.#directory }, flushedOffset)
    }
    const epochs = this.#epochs.serialize()
    const epochsText = epochs.toString('latin1')
    const snapshot = this.#producers.serialize(flushedOffset)
    // These writes can run concurrently, because recovery relies on them only once the checkpoint is written.
    await allOf([
      ...(this.active === undefined ? [] : [this.active.writeIndexes()]),
      replaceFile(files, this.#directory, offsetName(flushedOffset, SNAPSHOT_SUFFIX), snapshot),
      ...(epochsText === this.#savedEpochs ? [] : [replaceFile(files, this.#directory, LEADER_EPOCHS_FILE, epochs)]),
    ])
    await files.syncDirectory(this.#directory)
    this.#savedEpochs = epochsText
    await this.#writeCheckpoint({
      logStartOffset: this.logStartOffset,
      recoveryOffset: flushedOffset,
      committedOffset: this.committedOffset,
      activeSinceMs: this.active?.firstAppendMs ?? 0,
      // Omit an empty segment that starts beyond the log end, which a very wide compaction gap can leave. Recovery finds it by its file
      // name.
      segments: this.#all.filter(({ baseOffset }) => baseOffset <= flushedOffset).map(({ mark }) => mark),
      compaction: this.#compaction,
    })
    this.#bytesSinceCheckpoint -= bytes
    this.#isCheckpointDue = this.#bytesSinceCheckpoint > 0
    await this.#removeOldState(flushedOffset)
  }

  /**
   * Advances the log start offset to `offset` and deletes the first `deleteCount` segments. The new start offset is durable before any file
   * is deleted, so a crash leaves only files that the next start removes. `flushedOffset` is the end of the active segment.
   */
  async moveLogStart(offset: number, deleteCount: number, flushedOffset: number, deleteDelayMs: number): Promise<void> {
    invariant(deleteCount < this.#all.length || deleteCount === 0, 'the active segment is not deleted')
    const removed = this.#all.slice(0, deleteCount)
    await this.#ensureCheckpointed(removed, flushedOffset)
    await this.#checkpointLogStart(offset, removed)
    this.#all.splice(0, deleteCount)
    this.#epochs.truncateFromStart(offset)
    await this.#discard(removed, deleteDelayMs)
    if (removed.length > 0)
      this.#parts.runtime.log.info('segments.deleted', { directory: this.#directory, count: removed.length, logStartOffset: offset })
  }

  /**
   * Ensures that the checkpoint covers all of `segments`, and must be called before they are deleted. Recovery adopts every segment file
   * that is newer than the checkpoint, and would otherwise restore them. The producer snapshot would also miss their markers.
   */
  async #ensureCheckpointed(segments: readonly Segment[], flushedOffset: number): Promise<void> {
    const marked = new Map(this.#checkpoint.segments.map(({ baseOffset, sizeBytes }) => [baseOffset, sizeBytes]))
    if (segments.some(({ baseOffset, sizeBytes }) => marked.get(baseOffset) !== sizeBytes)) await this.checkpoint(flushedOffset)
  }

  /** Whether the segments are all sealed and adjacent in the log. */
  areSealedAndAdjacent(segments: readonly Segment[]): boolean {
    const at = this.#all.indexOf(segments[0] as Segment)
    return at >= 0 && at + segments.length < this.#all.length && segments.every((one, index) => this.#all[at + index] === one)
  }

  /**
   * Replaces adjacent sealed segments with their compacted copy, or just removes them if no batch remains. The checkpoint write is the
   * commit point: before it the old files belong to the log, and after it the copy does. The unused files are removed now or at the next
   * start.
   */
  async replaceSegments(
    removed: readonly Segment[],
    replacement: Segment | undefined,
    flushedOffset: number,
    deleteDelayMs: number,
  ): Promise<void> {
    invariant(this.areSealedAndAdjacent(removed), 'the replaced segments are sealed and adjacent in the log')
    const at = this.#all.indexOf(removed[0] as Segment)
    const { baseOffset: nextOffset } = this.#all[at + removed.length] as Segment
    // The checkpoint's last segment must end at its recovery offset. Before a wide gap, compaction does not keep that segment's last batch.
    if (this.#checkpoint.recoveryOffset < nextOffset) await this.checkpoint(flushedOffset)
    await this.#ensureCheckpointed(removed, flushedOffset)
    const marks = [...this.#marksWithout(removed), ...(replacement === undefined ? [] : [replacement.mark])]
    this.allowGapsBelow(nextOffset)
    await this.#commitSwap({
      ...this.#checkpoint,
      segments: marks.sort((a, b) => a.baseOffset - b.baseOffset),
      compaction: this.#compaction,
    })
    this.#all.splice(at, removed.length, ...(replacement === undefined ? [] : [replacement]))
    await this.#discard(removed, deleteDelayMs)
  }

  /** Records that the log is compacted below `cleanOffset`. */
  async noteCompacted(cleanOffset: number, tombstonesUntilMs: number): Promise<void> {
    this.#compaction = { ...this.#compaction, cleanOffset, tombstonesUntilMs }
    await this.#writeCheckpoint({ ...this.#checkpoint, compaction: this.#compaction })
  }

  /** Writes the checkpoint that commits a segment swap. If its durability is unknown, the data directory is marked as failed. */
  async #commitSwap(checkpoint: Checkpoint): Promise<void> {
    const { files, health } = this.#parts
    await replaceFile(files, this.#directory, CHECKPOINT_FILE, serializeCheckpoint(checkpoint))
    await health.syncDirectory(this.#directory)
    this.#checkpoint = checkpoint
  }

  /** Removes the files of segments that are no longer part of the log. */
  async #discard(removed: readonly Segment[], deleteDelayMs: number): Promise<void> {
    this.#removalCount++
    const { trash, health } = this.#parts
    for (const segment of removed) {
      segment.forgetFiles()
      for (const path of SEGMENT_SUFFIXES.map((suffix) => segment.pathOf(suffix)))
        await trash.remove(path, `${path}${DELETED_SUFFIX}`, health.isFull ? 0 : deleteDelayMs)
    }
  }

  /**
   * Rewrites the last checkpoint with a new log start offset and without the deleted segments. If the disk is full, removes those segments'
   * indexes to free space and tries again.
   */
  async #checkpointLogStart(logStartOffset: number, removed: readonly Segment[]): Promise<void> {
    const checkpoint = { ...this.#checkpoint, logStartOffset, segments: this.#marksWithout(removed) }
    try {
      await this.#writeCheckpoint(checkpoint)
    } catch (error) {
      if (!isDiskFull(error) || removed.length === 0) throw error
      this.#parts.health.markFull(error)
      for (const segment of removed)
        for (const suffix of [OFFSET_INDEX_SUFFIX, TIME_INDEX_SUFFIX]) await this.#parts.files.remove(segment.pathOf(suffix))
      await this.#writeCheckpoint(checkpoint)
    }
  }

  /** Replaces the empty active segment with one that starts at `offset`. */
  async replaceEmptyActive(offset: number): Promise<Segment> {
    const empty = this.#all.pop()
    invariant(empty?.sizeBytes === 0, 'the replaced active segment is empty')
    const segments = this.#marksWithout([empty])
    if (segments.length < this.#checkpoint.segments.length) await this.#writeCheckpoint({ ...this.#checkpoint, segments })
    empty.forgetFiles()
    for (const suffix of SEGMENT_SUFFIXES) await this.#parts.files.remove(empty.pathOf(suffix))
    return this.#createSegment(offset)
  }

  async #createSegment(baseOffset: number): Promise<Segment> {
    const segment = new Segment(this.#parts, this.#directory, baseOffset, 0)
    try {
      const lease = await segment.leaseLog()
      try {
        // An existing file with this name is left over from an interrupted roll.
        await lease.handle.truncate(0)
      } finally {
        lease.release()
      }
      await this.#parts.files.syncDirectory(this.#directory)
    } catch (error) {
      segment.forgetFiles()
      await this.#parts.trash.removeNow(segment.path)
      throw error
    }
    segment.activate({ offsets: new OffsetIndex(), times: new TimeIndex() })
    this.#all.push(segment)
    return segment
  }

  #marksWithout(removed: readonly Segment[]): SegmentMark[] {
    const bases = new Set(removed.map(({ baseOffset }) => baseOffset))
    return this.#checkpoint.segments.filter(({ baseOffset }) => !bases.has(baseOffset))
  }

  async #writeCheckpoint(checkpoint: Checkpoint): Promise<void> {
    await writeFileAtomic(this.#parts.files, this.#directory, CHECKPOINT_FILE, serializeCheckpoint(checkpoint))
    this.#checkpoint = checkpoint
  }

  /** Removes all snapshots except the one at offset `keep`, and the files of the aborted index that it does not list. */
  async #removeOldState(keep: number): Promise<void> {
    const names = await this.#parts.files.list(this.#directory)
    const listed = new Set(this.#producers.transactions?.aborted.files.map(abortedFileName))
    const old = names.filter(
      (name) => (offsetOfName(name, SNAPSHOT_SUFFIX) ?? keep) !== keep || (name.endsWith(ABORTED_SUFFIX) && !listed.has(name)),
    )
    await Promise.all(old.map((name) => this.#parts.files.remove(`${this.#directory}/${name}`)))
  }
}
