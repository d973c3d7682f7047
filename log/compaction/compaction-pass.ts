/**
 * A single compaction pass. It maps each key in the dirty range to its newest offset. It then rewrites the segments from the start of the
 * log, one group at a time.
 *
 * When the key map is full, the pass reads the earlier records, marks those that the map supersedes in a bitmap, and continues with an empty
 * map. The log is therefore rewritten only once. If the bitmap is full too, the pass ends early.
 *
 * The range lies below the last stable offset, so the outcome of each transaction in it is known. Groups are swapped in order, so a
 * transactional batch never outlives its marker, and no compaction gap lies between the two. Followers rely on this (`follower-rules.ts`).
 *
 * Every checksum is verified. A corrupt batch aborts the pass and is left in place.
 */
import {
  hasNodeProducerId,
  isControl,
  readAttributes,
  readBaseOffset,
  readLastOffset,
  readLeaderEpoch,
  readProducerId,
} from '../../protocol/records/batch-header.ts'
import { readRecords } from '../../protocol/records/batch-reader.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { redrivenFor } from '../../protocol/jobs/dead-letters.ts'
import { RecordCursor } from '../../protocol/records/record-cursor.ts'
import type { TopicConfig } from '../../protocol/settings/topic-config.ts'
import type { FileHandle, Runtime } from '../../runtime/runtime.ts'
import { isInternalTopic } from '../../protocol/naming/internal-topics.ts'
import type { SharedTime } from '../../runtime/shared-time.ts'
import type { AbortedTransaction } from '../transactions/aborted-index.ts'
import { cleanBatch, type CleaningCounts, type CleaningRules, YIELD_CHECK_RECORDS, readPlain } from './batch-cleaner.ts'
import { batchChunks, beyondSegment, type PlacedBatch } from '../segments/batch-walk.ts'
import { isProgressTopic } from '../directory/reserve.ts'
import { abortedLookup, transactionalRange } from '../transactions/committed-reads.ts'
import type { CompactionPace } from './compaction-pace.ts'
import { type Cleanable, groupSegments, type SealedSegment } from './compaction-plan.ts'
import { KeyOffsets } from './key-offsets.ts'
import type { LogSegments } from '../segments/log-segments.ts'
import type { LogWriter } from '../log-writer.ts'
import type { ProducerState } from '../producer-state.ts'
import { Segment } from '../segments/segment.ts'
import { type CopyParts, SegmentCopy } from './segment-copy.ts'
import { SupersededOffsets } from './superseded-offsets.ts'
import type { LogTail } from '../tail-cache.ts'

/** The bitmap's share of the memory limit. */
const BITMAP_FRACTION = 1 / 16

/** The components of the log being compacted. */
export interface CompactionParts extends CopyParts {
  readonly runtime: Runtime
  readonly time: SharedTime
  readonly topic: string
  readonly directory: string
  readonly segments: LogSegments
  readonly writer: LogWriter
  readonly producers: ProducerState
  readonly tail: LogTail
  readonly config: () => TopicConfig
  /** Makes everything that was appended so far durable. */
  readonly flush: () => Promise<void>
  readonly findAborted: (from: number, endOffset: number) => Promise<AbortedTransaction[]>
}

export interface CompactionLimits {
  readonly pace: CompactionPace
  /** Memory limit of the key map and the bitmap together. */
  readonly memoryBytes: number
  /** Tombstones at or above this offset are retained, because a reader has not reached them. */
  readonly neededOffset?: number | undefined
}

/** Running totals of a compaction. */
export interface CompactionCounts extends CleaningCounts {
  passCount: number
  readBytes: number
  writtenBytes: number
}

export interface PassTask {
  readonly plan: Cleanable
  readonly limits: CompactionLimits
  /** All replicas have the records below this offset. Tombstones at or above it are retained. */
  readonly replicatedBelow: number
  readonly signal: AbortSignal
  readonly counts: CompactionCounts
}

interface CommittedBatch {
  readonly batch: Buffer
  readonly record: RecordCursor
  readonly plain: Buffer
  readonly baseOffset: number
  readonly end: BatchEnd
}

/** The byte position after a batch. */
interface BatchEnd {
  readonly sealed: SealedSegment
  readonly position: number
}

export class CompactionPass {
  readonly #parts: CompactionParts
  readonly #plan: Cleanable
  readonly #replicatedBelow: number
  readonly #limits: CompactionLimits
  readonly #signal: AbortSignal
  readonly #counts: CompactionCounts
  readonly #config: TopicConfig
  /** The leader epoch of the last batch that was read. */
  #epoch = -1
  #isFirstOfEpoch = false

  constructor(parts: CompactionParts, task: PassTask) {
    this.#parts = parts
    this.#plan = task.plan
    this.#replicatedBelow = task.replicatedBelow
    this.#limits = task.limits
    this.#signal = task.signal
    this.#counts = task.counts
    this.#config = parts.config()
  }

  /**
   * Runs the pass and returns the offset below which the log is now compacted. Throws `CORRUPT_LOG` for a corrupt batch, `CANCELLED` if the
   * log changed during the pass, or the signal's reason if aborted.
   */
  async run(): Promise<number> {
    const { cleanOffset, endOffset, segments } = this.#plan
    const spanOffsets = Math.max(0, endOffset - Math.max(cleanOffset, segments[0]?.segment.baseOffset ?? 0))
    const { memoryBytes } = this.#limits
    const bitmap = new SupersededOffsets(memoryBytes * BITMAP_FRACTION)
    const keys = new KeyOffsets(spanOffsets, memoryBytes - bitmap.memoryBytes, this.#parts.runtime.random)
    const superseded = spanOffsets > keys.keyCountMax && bitmap.memoryBytes > 0 ? bitmap : undefined
    const cleanEnd = await this.#buildKeyMap(keys, superseded)
    const rules = this.#rulesFor(keys, superseded, cleanEnd)
    for (const group of groupSegments(segments, cleanEnd, this.#parts.writer.segmentBytes)) await this.#rewrite(group, rules)
    return cleanEnd
  }

  /** Adds the keys of the dirty range to the map. Returns the end of the range, or the first offset for which there was no room. */
  async #buildKeyMap(keys: KeyOffsets, superseded: SupersededOffsets | undefined): Promise<number> {
    const { cleanOffset, endOffset } = this.#plan
    const { pace } = this.#limits
    let firstBatchEnd: BatchEnd | undefined
    for await (const { batch, record, plain, baseOffset, end } of this.#committedBatches(cleanOffset, endOffset)) {
      const repeats = hasNodeProducerId(batch) ? await groupCopiesIn(batch) : undefined
      for (let index = 1; record.next(); index++) {
        if (index % YIELD_CHECK_RECORDS === 0 && pace.shouldYield) await pace.pause(this.#signal)
        const offset = baseOffset + record.offsetDelta
        if (record.keyStart < 0 || offset < cleanOffset || repeats?.has(offset) === true) continue
        while (!keys.put(plain, record.keyStart, record.keyEnd, offset, superseded)) {
          if (superseded === undefined || !(await this.#markSuperseded(keys, superseded, firstBatchEnd))) return offset
          keys.clear()
          firstBatchEnd = end
        }
      }
    }
    return endOffset
  }

  /**
   * Marks the records before the map's range that have a key in the map. Returns false if the bitmap has no room for them. `end` is that of
   * the batch with the map's first record, if known. It keeps the last read from extending into the map's range.
   */
  async #markSuperseded(keys: KeyOffsets, superseded: SupersededOffsets, end: BatchEnd | undefined): Promise<boolean> {
    const { pace } = this.#limits
    for await (const { record, plain, baseOffset } of this.#committedBatches(0, keys.firstOffset, end)) {
      if (!superseded.isComplete) break
      for (let index = 1; record.next(); index++) {
        if (index % YIELD_CHECK_RECORDS === 0 && pace.shouldYield) await pace.pause(this.#signal)
        const offset = baseOffset + record.offsetDelta
        if (record.keyStart >= 0 && keys.newestOf(plain, record.keyStart, record.keyEnd) > offset) superseded.add(offset)
      }
    }
    return superseded.isComplete
  }

  /** Yields the batches of committed records that overlap a range. Omits undecodable ones, which neither supersede nor are superseded. */
  async *#committedBatches(from: number, upTo: number, end?: BatchEnd): AsyncGenerator<CommittedBatch> {
    for (const sealed of this.#plan.segments) {
      if (sealed.endOffset <= from || sealed.segment.baseOffset >= upTo) continue
      for await (const { batch, position, isAborted } of this.#batchesOf(sealed, end?.sealed === sealed ? end.position : undefined)) {
        const baseOffset = readBaseOffset(batch)
        if (baseOffset >= upTo) return
        if (readLastOffset(batch) < from || isAborted || isControl(readAttributes(batch))) continue
        const plain = await readPlain(batch, this.#limits.pace, this.#signal)
        if (plain !== undefined)
          yield { batch, record: new RecordCursor(batch, plain), plain, baseOffset, end: { sealed, position: position + batch.length } }
      }
    }
  }

  #rulesFor(keys: KeyOffsets, superseded: SupersededOffsets | undefined, endOffset: number): CleaningRules {
    const { producers, time } = this.#parts
    return {
      keys,
      superseded,
      endOffset,
      retainTombstonesFrom: Math.min(this.#replicatedBelow, this.#limits.neededOffset ?? Number.POSITIVE_INFINITY),
      nowMs: time.atLeast() ?? 0,
      newHorizonMs: time.atMost() + this.#config.deleteRetentionMs,
      deleteRetentionMs: this.#config.deleteRetentionMs,
      retainsMarkers: !isInternalTopic(this.#parts.topic),
      pace: this.#limits.pace,
      signal: this.#signal,
      // Retain a batch even when it becomes empty if its header marks the end of the compacted range, the start of a leader epoch, or a
      // producer's latest sequence numbers or last marker. That state is rebuilt from batch headers.
      isNeeded: (batch) =>
        readLastOffset(batch) + 1 >= endOffset ||
        this.#isFirstOfEpoch ||
        producers.tracksBatch(readProducerId(batch), readBaseOffset(batch)) ||
        producers.transactions?.lastMarkerOf(readProducerId(batch))?.markerOffset === readBaseOffset(batch),
    }
  }

  /** Rewrites a group of adjacent segments as one. A group of one segment is rewritten only if it changes. */
  async #rewrite(group: readonly SealedSegment[], rules: CleaningRules): Promise<void> {
    let copy = group.length > 1 ? await this.#beginCopy(group) : undefined
    try {
      for (const sealed of group) {
        for await (const { batch, position, isAborted } of this.#batchesOf(sealed)) {
          this.#isFirstOfEpoch = readLeaderEpoch(batch) > this.#epoch
          this.#epoch = Math.max(this.#epoch, readLeaderEpoch(batch))
          const cleaned = await cleanBatch(batch, rules, this.#counts, isAborted)
          if (copy === undefined && cleaned === batch) continue
          copy ??= await this.#copyStart(group, position)
          if (cleaned !== undefined) await this.#write(copy, cleaned)
        }
      }
      if (copy !== undefined) await this.#install(group, copy)
    } catch (error) {
      if (copy !== undefined && this.#canDiscard(copy)) await copy.discard()
      throw error
    }
  }

  /**
   * Whether the compacted segment copy can safely be deleted, because no checkpoint lists it. After a disk failure that is unknown, because
   * a checkpoint write may have failed partway.
   */
  #canDiscard(copy: SegmentCopy): boolean {
    return this.#parts.health.failure === undefined && !this.#parts.segments.all.includes(copy.segment)
  }

  async #beginCopy(group: readonly SealedSegment[]): Promise<SegmentCopy> {
    const { directory, health, topic } = this.#parts
    const bytes = group.reduce((sum, { segment }) => sum + segment.sizeBytes, 0)
    await health.checkFreeSpace(bytes, isProgressTopic(topic) ? 'compaction' : undefined)
    const { baseOffset } = (group[0] as SealedSegment).segment
    const generation = 1 + Math.max(...group.map(({ segment }) => segment.generation))
    return SegmentCopy.begin(this.#parts, new Segment(this.#parts, directory, baseOffset, 0, generation), this.#config.indexIntervalBytes)
  }

  /** Starts the compacted segment by copying the first `end` bytes of the group's first segment, which are unchanged. */
  async #copyStart(group: readonly SealedSegment[], end: number): Promise<SegmentCopy> {
    const copy = await this.#beginCopy(group)
    try {
      for await (const { batch } of this.#batchesOf(group[0] as SealedSegment, end)) await this.#write(copy, batch)
      return copy
    } catch (error) {
      await copy.discard()
      throw error
    }
  }

  async #write(copy: SegmentCopy, batch: Buffer): Promise<void> {
    await copy.add(batch)
    this.#counts.writtenBytes += batch.length
    await this.#limits.pace.spend(batch.length, this.#signal)
  }

  /** Replaces a group of segments with their compacted copy. If the copy is empty, the segments are just removed. */
  async #install(group: readonly SealedSegment[], copy: SegmentCopy): Promise<void> {
    const { segments, writer, tail, directory } = this.#parts
    const isEmpty = copy.segment.sizeBytes === 0
    if (isEmpty) await copy.discard()
    else await copy.finish()
    const replaced = group.map(({ segment }) => segment)
    await writer.run(async () => {
      this.#signal.throwIfAborted()
      if (!segments.areSealedAndAdjacent(replaced)) throw new TidemarkError('CANCELLED', `${directory} changed during compaction`)
      // Evict the compacted range from the tail cache. Otherwise a reader could get a deleted record from the cache and then miss its
      // tombstone on disk.
      tail.dropBelow((group.at(-1) as SealedSegment).endOffset)
      copy.segment.lateAppendMs = Math.max(...replaced.map(({ lateAppendMs }) => lateAppendMs))
      const replacement = isEmpty ? undefined : copy.segment
      segments.noteExpired(this.#counts.expiredBelow)
      await segments.replaceSegments(replaced, replacement, writer.storedOffset, this.#config.fileDeleteDelayMs)
    })
  }

  /** Yields the batches in the first `end` bytes of a segment, subject to the compaction throttle. */
  async *#batchesOf(
    { segment, endOffset }: SealedSegment,
    end: number = segment.sizeBytes,
  ): AsyncGenerator<PlacedBatch & { readonly isAborted: boolean }> {
    const { pace } = this.#limits
    const handle = await this.#open(segment)
    try {
      const chunks = batchChunks(handle, { from: 0, to: end, firstOffset: segment.baseOffset, checkCrc: true })
      for (let chunk = await chunks.next(); ; chunk = await chunks.next()) {
        if (chunk.done) {
          const { damage } = chunk.value
          if (damage !== undefined) throw new TidemarkError('CORRUPT_LOG', `${segment.path} at byte ${damage.position}: ${damage.what}`)
          return
        }
        const bytes = chunk.value.reduce((sum, { batch }) => sum + batch.length, 0)
        this.#counts.readBytes += bytes
        await pace.spend(bytes, this.#signal)
        const range = transactionalRange(chunk.value.map(({ batch }) => batch))
        const abortedOf = abortedLookup(range === undefined ? [] : await this.#parts.findAborted(range.from, range.endOffset))
        for (const { batch, position } of chunk.value) {
          if (pace.shouldYield) await pace.pause(this.#signal)
          // The checksum does not cover the base offset, which decides whether a batch is aborted and which records it supersedes.
          if (readLastOffset(batch) >= endOffset)
            throw new TidemarkError('CORRUPT_LOG', `${segment.path} at byte ${position}: ${beyondSegment(batch, endOffset)}`)
          yield { batch, position, isAborted: abortedOf(batch) !== undefined }
        }
      }
    } finally {
      await handle.close()
    }
  }

  async #open(segment: Segment): Promise<FileHandle> {
    try {
      return await this.#parts.files.open(segment.path, 'read')
    } catch (error) {
      if (this.#parts.segments.all.includes(segment)) throw error
      throw new TidemarkError('CANCELLED', `${segment.path} was removed during compaction`, { cause: error })
    }
  }
}

/** The offsets of the records that were redriven for one group. They supersede nothing, because the other groups read only the original. */
async function groupCopiesIn(batch: Buffer): Promise<ReadonlySet<number>> {
  const records = await readRecords(batch, { checkCrc: false })
  return new Set(records.filter((record) => redrivenFor(record) !== undefined).map(({ offset }) => offset))
}
