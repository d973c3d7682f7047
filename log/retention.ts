/**
 * Advances the log start offset in order to enforce retention, to serve a request to delete records, or to match the leader's log start
 * offset.
 */
import { isCompacted, isRetentionLimited, type TopicConfig } from '../protocol/settings/topic-config.ts'
import type { SharedTime } from '../runtime/shared-time.ts'
import type { LogSegments } from './segments/log-segments.ts'
import type { LogWriter } from './log-writer.ts'
import type { Segment } from './segments/segment.ts'
import type { TimedOffset } from './segments/time-lookup.ts'

/** Records older than this fraction of the retention time count as about to be deleted. */
const NEARLY_EXPIRED_RATIO = 0.9

/** The members of `PartitionLog` that retention uses. */
export interface RetentionOwner {
  readonly config: TopicConfig
  readonly logStartOffset: number
  offsetForTimestamp(timestampMs: number, endOffset: number): Promise<TimedOffset | undefined>
  notifyProgress(hasWritten: boolean): void
}

export class LogRetention {
  readonly #log: RetentionOwner
  readonly #segments: LogSegments
  readonly #writer: LogWriter
  readonly #time: SharedTime

  constructor(log: RetentionOwner, segments: LogSegments, writer: LogWriter, time: SharedTime) {
    this.#log = log
    this.#segments = segments
    this.#writer = writer
    this.#time = time
  }

  /** Advances the log start offset to `offset`, at most to the flushed offset, and deletes the segments entirely below it. */
  deleteBefore(offset: number): Promise<void> {
    return this.#writer.run(async () => {
      const newStart = Math.min(offset, this.#writer.storedOffset)
      if (newStart <= this.#log.logStartOffset) return
      // All records are being deleted. Roll the active segment, or its records would stay on disk until it fills up.
      if (newStart === this.#writer.writtenOffset && (this.#segments.active?.sizeBytes ?? 0) > 0) await this.#writer.roll()
      const deleteCount = this.#segments.all.filter((_, at) => this.#endOf(at) <= newStart).length
      await this.#moveStart(newStart, deleteCount)
    })
  }

  /** Rolls the active segment if it is old enough, even without new appends. */
  async roll(): Promise<void> {
    if (this.#segments.active !== undefined && this.#writer.isRollDueByAge())
      await this.#writer.run(async () => {
        await this.#writer.roll()
      })
  }

  /** Deletes the segments below `highWatermark` and `limit` that exceed the retention limits, and returns their count. */
  async apply(highWatermark: number, limit: number): Promise<number> {
    let deleteCount = 0
    if (this.#segments.active === undefined || !isRetentionLimited(this.#log.config)) return 0
    // Most checks find nothing to delete, and must not pause the appends.
    const hasExpired = async (): Promise<boolean> => (await this.#findExpired(highWatermark, this.#log.config, limit)) !== undefined
    await this.#writer.runIf(hasExpired, async () => {
      const { config } = this.#log
      if (!isRetentionLimited(config)) return
      const segments = this.#segments.all
      const nowMs = this.#time.atLeast() ?? 0
      deleteCount = await expiredSegmentCount(segments, config, highWatermark, this.#writer.writtenOffset, nowMs, limit)
      // Keep the active segment while the disk has no space for its journaled batches.
      if (deleteCount === segments.length && this.#writer.journaledBytes > 0) deleteCount--
      if (deleteCount === 0) return
      if (deleteCount === segments.length) await this.#writer.roll()
      await this.#moveStart(Math.max(this.#log.logStartOffset, (segments[deleteCount] as Segment).baseOffset), deleteCount)
    })
    return deleteCount
  }

  /** The offset below which `apply` would delete records under `config`, with the time and size limits multiplied by `share`. */
  async offsetAt(highWatermark: number, share: number, config: TopicConfig): Promise<number> {
    const { logStartOffset } = this.#log
    if (this.#segments.active === undefined || !isRetentionLimited(config)) return logStartOffset
    const limits = { ...config, retentionMs: config.retentionMs * share, retentionBytes: config.retentionBytes * share }
    let offset = logStartOffset
    await this.#writer.inspect(async () => {
      // Records that an earlier job has just removed may be unexpired, and still in the archive.
      if (this.#log.logStartOffset !== logStartOffset) return
      offset = Math.max(offset, (await this.#findExpired(highWatermark, limits)) ?? 0)
    })
    return offset
  }

  /** The end offset of the segments that exceed the limits of `config`, or undefined if none does. Call it only from a job of the writer. */
  async #findExpired(highWatermark: number, config: TopicConfig, limit = highWatermark): Promise<number | undefined> {
    const [segments, endOffset] = [this.#segments.all, this.#writer.storedOffset]
    const count = await expiredSegmentCount(segments, config, highWatermark, endOffset, this.#time.atLeast() ?? 0, limit)
    return count === 0 ? undefined : (segments[count]?.baseOffset ?? endOffset)
  }

  /**
   * Whether the records below `offset` have reached, or nearly reached, the retention limits. Undefined while cluster time is unknown. The
   * check is deliberately approximate, because replicas have different segment boundaries and apply retention at different times.
   */
  async isOutdatedBelow(offset: number): Promise<boolean | undefined> {
    const { config } = this.#log
    const { retentionMs, retentionBytes } = config
    if (!isRetentionLimited(config)) return false
    const kept = this.#segments.all.filter((_, at) => this.#endOf(at) > offset)
    const keptBytes = kept.reduce((sum, { sizeBytes }) => sum + sizeBytes, this.#writer.journaledBytes)
    // Compacted replicas differ in size, so with any `retention.bytes` limit, assume that another replica may have reached it.
    if (keptBytes >= retentionBytes || (retentionBytes < Number.POSITIVE_INFINITY && isCompacted(config))) return true
    if (retentionMs === Number.POSITIVE_INFINITY) return false
    const nowMs = this.#time.atLeast()
    return nowMs === undefined
      ? undefined
      : (await this.#log.offsetForTimestamp(nowMs - retentionMs * NEARLY_EXPIRED_RATIO, offset)) === undefined
  }

  /** The end offset of the segment at index `at`: the base offset of the next segment, or infinity for the active segment. */
  #endOf(at: number): number {
    return this.#segments.all[at + 1]?.baseOffset ?? Number.POSITIVE_INFINITY
  }

  async #moveStart(offset: number, deleteCount: number): Promise<void> {
    const { fileDeleteDelayMs } = this.#log.config
    await this.#writer.whileJournaling(this.#segments.moveLogStart(offset, deleteCount, this.#writer.storedOffset, fileDeleteDelayMs))
    this.#log.notifyProgress(false)
  }
}

/**
 * Counts the oldest segments that exceed the time or size limit. Only segments entirely below the high watermark and `limit` qualify.
 * The active segment, which ends at `endOffset`, can expire only by age and only if it is not empty.
 */
async function expiredSegmentCount(
  segments: readonly Segment[],
  config: Pick<TopicConfig, 'retentionMs' | 'retentionBytes' | 'indexIntervalBytes'>,
  highWatermark: number,
  endOffset: number,
  nowMs: number,
  limit: number,
): Promise<number> {
  let surplusBytes = await surplusOf(segments, config, highWatermark, endOffset)
  let count = 0
  for (const [at, segment] of segments.entries()) {
    const nextBase = segments[at + 1]?.baseOffset
    if ((nextBase ?? endOffset) > Math.min(highWatermark, limit) || segment.sizeBytes === 0) break
    const exceedsSize = nextBase !== undefined && surplusBytes >= segment.sizeBytes
    if (!exceedsSize && !(await isTooOld(segment, config, nowMs))) break
    surplusBytes -= segment.sizeBytes
    count++
  }
  return count
}

/**
 * The number of committed bytes above the size limit, slightly underestimated if the high watermark is inside a segment. Uncommitted
 * records are excluded: they may still be truncated, and must not cause committed records to be deleted.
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
  // Records that were already old when appended, such as imported history, get the full retention period from the append.
  return nowMs - Math.max(segment.maxTimestamp ?? nowMs, segment.lateAppendMs) > config.retentionMs
}
