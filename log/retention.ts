/** Moves the start of a log: on request, because its leader has moved it, or because retention no longer keeps the records. */
import { isCompacted, isRetentionLimited, type TopicConfig } from '../protocol/topic-config.ts'
import type { SharedTime } from '../runtime/shared-time.ts'
import type { LogSegments } from './log-segments.ts'
import type { LogWriter } from './log-writer.ts'
import type { PartitionLog } from './partition-log.ts'
import type { Segment } from './segment.ts'

/** Records are about to be removed after this part of the retention time. */
const NEARLY = 0.9

export class LogRetention {
  readonly #log: PartitionLog
  readonly #segments: LogSegments
  readonly #writer: LogWriter
  readonly #time: SharedTime

  constructor(log: PartitionLog, segments: LogSegments, writer: LogWriter, time: SharedTime) {
    this.#log = log
    this.#segments = segments
    this.#writer = writer
    this.#time = time
  }

  /** Moves the log start up to `offset`, at most to the flushed end, and removes the segments that lie wholly below. */
  deleteBefore(offset: number): Promise<void> {
    return this.#writer.run(async () => {
      const newStart = Math.min(offset, this.#writer.flushedOffset)
      if (newStart <= this.#log.logStartOffset) return
      // Everything is to go. The records of the active segment would stay on disk until it is full, so it is sealed.
      if (newStart === this.#writer.writtenOffset && (this.#segments.active?.sizeBytes ?? 0) > 0) await this.#writer.roll()
      const goneCount = this.#segments.all.filter((_, at) => this.#endOf(at) <= newStart).length
      await this.#moveStart(newStart, goneCount)
    })
  }

  /** Seals the active segment if it is old enough, even when nothing is appended. */
  async roll(): Promise<void> {
    if (this.#segments.active !== undefined && this.#writer.isRollDueByAge())
      await this.#writer.run(async () => void (await this.#writer.roll()))
  }

  /** Removes the segments below `highWatermark` that retention no longer keeps. Returns how many. */
  async apply(highWatermark: number): Promise<number> {
    let goneCount = 0
    if (this.#segments.active === undefined) return 0
    await this.#writer.run(async () => {
      const { config } = this.#log
      if (!isRetentionLimited(config)) return
      const segments = this.#segments.all
      goneCount = await expiredSegmentCount(segments, config, highWatermark, this.#writer.writtenOffset, this.#time.atLeast() ?? 0)
      if (goneCount === 0) return
      if (goneCount === segments.length) await this.#writer.roll()
      await this.#moveStart(Math.max(this.#log.logStartOffset, (segments[goneCount] as Segment).baseOffset), goneCount)
    })
    return goneCount
  }

  /** The offset below which `apply` would delete records if the time and size limits were `share` of what they are. */
  async offsetAt(highWatermark: number, share: number): Promise<number> {
    const { config, logStartOffset } = this.#log
    if (this.#segments.active === undefined || !isRetentionLimited(config)) return logStartOffset
    const limits = { ...config, retentionMs: config.retentionMs * share, retentionBytes: config.retentionBytes * share }
    let offset = logStartOffset
    await this.#writer.run(async () => {
      const [segments, endOffset] = [this.#segments.all, this.#writer.writtenOffset]
      const count = await expiredSegmentCount(segments, limits, highWatermark, endOffset, this.#time.atLeast() ?? 0)
      offset = Math.max(offset, segments[count]?.baseOffset ?? endOffset)
    })
    return offset
  }

  /**
   * Whether the records below `offset` are nearly as old, or as many, as what retention removes. Undefined while the time is not known. The
   * answer is rough on purpose: replicas have different segments, and apply retention at different moments.
   */
  async isOutdatedBelow(offset: number): Promise<boolean | undefined> {
    const { config } = this.#log
    const { retentionMs, retentionBytes } = config
    if (!isRetentionLimited(config)) return false
    const kept = this.#segments.all.filter((_, at) => this.#endOf(at) > offset)
    const keptBytes = kept.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0)
    // Compaction leaves a different size on each replica, so sizes say nothing.
    if (keptBytes >= retentionBytes || (retentionBytes < Number.POSITIVE_INFINITY && isCompacted(config))) return true
    if (retentionMs === Number.POSITIVE_INFINITY) return false
    const nowMs = this.#time.atLeast()
    return nowMs === undefined ? undefined : (await this.#log.offsetForTimestamp(nowMs - retentionMs * NEARLY, offset)) === undefined
  }

  /** Where the next segment begins; the active one has no end. */
  #endOf(at: number): number {
    return this.#segments.all[at + 1]?.baseOffset ?? Number.POSITIVE_INFINITY
  }

  async #moveStart(offset: number, goneCount: number): Promise<void> {
    await this.#segments.moveLogStart(offset, goneCount, this.#writer.flushedOffset, this.#log.config.fileDeleteDelayMs)
    this.#log.progressed(false)
  }
}

/**
 * How many of the oldest segments are to go: those whose youngest record is too old, and those that exceed what the partition may hold.
 * Only whole segments below the high watermark count. The active segment, which ends at `endOffset`, may be among them by age, unless it is
 * empty.
 */
export async function expiredSegmentCount(
  segments: readonly Segment[],
  config: Pick<TopicConfig, 'retentionMs' | 'retentionBytes' | 'indexIntervalBytes'>,
  highWatermark: number,
  endOffset: number,
  nowMs: number,
): Promise<number> {
  let surplusBytes = await surplusOf(segments, config, highWatermark, endOffset)
  let count = 0
  for (const [at, segment] of segments.entries()) {
    const nextBase = segments[at + 1]?.baseOffset
    const isCommitted = (nextBase ?? endOffset) <= highWatermark
    if (!isCommitted || segment.sizeBytes === 0) break
    const isTooMuch = nextBase !== undefined && surplusBytes >= segment.sizeBytes
    if (!isTooMuch && !(await isTooOld(segment, config, nowMs))) break
    surplusBytes -= segment.sizeBytes
    count++
  }
  return count
}

/**
 * By how many bytes the committed records exceed what the partition may hold; a little less when the high watermark is within a segment.
 * Records above the high watermark may be truncated again. If they counted, committed records would be removed to make room for them.
 */
async function surplusOf(
  segments: readonly Segment[],
  { retentionBytes, indexIntervalBytes }: Pick<TopicConfig, 'retentionBytes' | 'indexIntervalBytes'>,
  highWatermark: number,
  endOffset: number,
): Promise<number> {
  if (retentionBytes === Number.POSITIVE_INFINITY) return 0
  let bytes = -retentionBytes
  for (const [at, segment] of segments.entries()) {
    if ((segments[at + 1]?.baseOffset ?? endOffset) <= highWatermark) bytes += segment.sizeBytes
    else if (segment.baseOffset < highWatermark)
      bytes += (await segment.indexes(indexIntervalBytes)).offsets.lookup(highWatermark - segment.baseOffset)
  }
  return bytes
}

async function isTooOld(
  segment: Segment,
  config: Pick<TopicConfig, 'retentionMs' | 'indexIntervalBytes'>,
  nowMs: number,
): Promise<boolean> {
  if (config.retentionMs === Number.POSITIVE_INFINITY) return false
  if (segment.maxTimestamp === undefined) await segment.indexes(config.indexIntervalBytes)
  // Records that were already old when they were appended, such as copied history, are kept for as long as new ones.
  return nowMs - Math.max(segment.maxTimestamp ?? nowMs, segment.lateAppendMs) > config.retentionMs
}
