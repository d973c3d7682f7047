/**
 * Compacts one log, keeping only the newest record of each key.
 *
 * ```
 * log start offset … clean … cleanOffset … dirty … end of the cleanable range … last stable offset … active segment
 * ```
 *
 * A pass maps each key in the dirty range to its newest offset, then rewrites the segments from the start of the log without the superseded
 * records. Each group of adjacent segments is swapped into the log before the next group is rewritten. `cleanOffset` then advances to the
 * end of the mapped range, where the next pass continues. A pass interrupted by a shutdown, a crash or retention starts over, but completed
 * swaps remain in effect.
 *
 * A tombstone is removed after its delete horizon, which is set by the pass that removes the key's older records. Every pass starts at the
 * beginning of the log, so a deleted record never outlives its tombstone.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { isCompacted } from '../../protocol/settings/topic-config.ts'
import { invariant } from '../../runtime/invariant.ts'
import type { OverdueTombstones } from './batch-cleaner.ts'
import { type CompactionCounts, type CompactionLimits, type CompactionParts, CompactionPass } from './compaction-pass.ts'
import { type Cleanable, dirtyRatioOf, findCleanable, exceedsMaxLag } from './compaction-plan.ts'
import { asStorageError } from '../directory/directory-health.ts'
import { isProgressTopic } from '../directory/reserve.ts'

export type CompactionResult = Readonly<CompactionCounts>

const NO_OVERDUE: Readonly<OverdueTombstones> = { overdueBytes: 0, overdueBelow: 0 }

export class LogCompactor {
  readonly #parts: CompactionParts
  readonly #stop = new AbortController()
  #running: Promise<unknown> | undefined
  #failure: TidemarkError | undefined
  #replicatedBelow = 0
  #overdue = NO_OVERDUE
  #pauseCount = 0
  readonly #limits = new Set<{ readonly offset: number }>()

  constructor(parts: CompactionParts) {
    this.#parts = parts
  }

  /** The corruption that a compaction found, if any. The log is not compacted again until it is reopened. */
  get failure(): TidemarkError | undefined {
    return this.#failure
  }

  /** Compaction gaps may exist below this offset. */
  get sparseBelow(): number {
    return this.#parts.segments.compaction.sparseBelow
  }

  /** No tombstone at or above this offset has expired, so a reader that has reached it will learn of every deletion. */
  get expiredBelow(): number {
    return this.#parts.segments.expiredBelow
  }

  /** The tombstones below this offset no longer matter to a new reader, because the records that they delete are gone. */
  get appliedBelow(): number {
    return Math.max(this.#parts.segments.compaction.cleanOffset, this.expiredBelow)
  }

  /** As of the last compaction since the log was opened. */
  get overdue(): Readonly<OverdueTombstones> {
    return this.#overdue
  }

  /** Takes over `expiredBelow` from the log whose batches this log receives. */
  noteExpired(offset: number): void {
    this.#parts.segments.noteExpired(offset)
  }

  /**
   * Records that all offsets below `offset` are durable on every replica. Tombstones at or above it are retained, because a replica that
   * missed a tombstone would keep the deleted records.
   */
  setReplicatedOffset(offset: number): void {
    this.#replicatedBelow = offset
  }

  get isRunning(): boolean {
    return this.#running !== undefined
  }

  /** Runs `work` while no compaction can start, so that it reads one version of the log. No compaction may be running. */
  async paused<T>(work: () => Promise<T>): Promise<T> {
    invariant(!this.isRunning, 'compaction is paused between runs')
    this.#pauseCount++
    try {
      return await work()
    } finally {
      this.#pauseCount--
    }
  }

  /** Makes compactions that start from now on ignore the records from `offset` on, until the returned function is called. */
  limit(offset: number): () => void {
    const limit = { offset }
    this.#limits.add(limit)
    return () => void this.#limits.delete(limit)
  }

  /** Returns the dirty ratio below `highWatermark` if compaction is due, otherwise undefined. */
  async dirtyRatioIfDue(highWatermark: number): Promise<number | undefined> {
    const { config, health, segments, topic } = this.#parts
    const hasSpace = !health.isFull || (isProgressTopic(topic) && health.hasReserve('compaction'))
    const isPossible = this.#failure === undefined && !this.#stop.signal.aborted && health.failure === undefined && hasSpace
    if (!isPossible || this.#running !== undefined || this.#pauseCount > 0 || !isCompacted(config())) return undefined
    const { removalCount } = segments
    return this.#guarded(() => this.#dirtyRatioIfDue(highWatermark)).catch((error: unknown) => {
      // Retention removed a segment while it was being read.
      if (segments.removalCount !== removalCount) return undefined
      throw error
    })
  }

  /**
   * Compacts the whole cleanable range regardless of the dirty ratio. Throws `CORRUPT_LOG`, `DISK_FULL`, or `CANCELLED` if the log was
   * changed or closed, or compaction is paused. A failure leaves the log consistent.
   */
  run(highWatermark: number, limits: CompactionLimits): Promise<CompactionResult> {
    invariant(this.#running === undefined, 'only one compaction of a log runs at a time')
    if (this.#pauseCount > 0) return Promise.reject(new TidemarkError('CANCELLED', `compaction of ${this.#parts.directory} is paused`))
    const running = this.#guarded(() => this.#run(highWatermark, limits)).finally(() => {
      this.#running = undefined
    })
    this.#running = running.catch(() => {})
    return running
  }

  /** Aborts a running compaction and prevents new ones. Resolves once it has stopped. */
  async stop(): Promise<void> {
    this.#stop.abort(new TidemarkError('CANCELLED', `${this.#parts.directory} is being closed`))
    await this.#running
  }

  async #dirtyRatioIfDue(highWatermark: number): Promise<number | undefined> {
    const { config, time, segments } = this.#parts
    const nowMs = time.atLeast() ?? 0
    const plan = await this.#plan(this.#stableOffset(highWatermark))
    const dirtyRatio = dirtyRatioOf(plan)
    const { tombstonesUntilMs } = segments.compaction
    const isDirty = dirtyRatio > 0 && (dirtyRatio >= config().minCleanableDirtyRatio || (await exceedsMaxLag(plan, config(), nowMs)))
    const areTombstonesDue = tombstonesUntilMs > 0 && tombstonesUntilMs <= nowMs && plan.segments.length > 0
    return isDirty || areTombstonesDue ? dirtyRatio : undefined
  }

  async #run(highWatermark: number, limits: CompactionLimits): Promise<CompactionResult> {
    const { segments, writer, producers, flush, runtime, directory } = this.#parts
    const startedMs = runtime.clock.monotonic()
    const counts = {
      passCount: 0,
      removedCount: 0,
      readBytes: 0,
      writtenBytes: 0,
      unreadableCount: 0,
      tombstonesUntilMs: 0,
      expiredBelow: 0,
      ...NO_OVERDUE,
    }
    const bytesBefore = this.#sizeBytes()
    const stableOffset = this.#stableOffset(highWatermark)
    // Compaction applies the outcome of a transaction irreversibly, so the marker must be durable even if the topic does not require it.
    if (producers.transactions !== undefined) await flush()
    // Segments sealed after this point are left for the next compaction.
    const first = await this.#plan(stableOffset)
    for (let plan = first; plan.segments.length > 0; plan = await this.#plan(first.endOffset)) {
      counts.tombstonesUntilMs = 0
      Object.assign(counts, NO_OVERDUE)
      const pass = new CompactionPass(this.#parts, {
        plan,
        limits,
        replicatedBelow: this.#replicatedBelow,
        signal: this.#stop.signal,
        counts,
      })
      const cleanOffset = Math.max(plan.cleanOffset, await pass.run())
      await writer.run(() => segments.noteCompacted(cleanOffset, counts.tombstonesUntilMs))
      counts.passCount++
      if (cleanOffset >= first.endOffset) break
    }
    this.#overdue = counts
    const tookMs = Math.round(runtime.clock.monotonic() - startedMs)
    const { cleanOffset } = segments.compaction
    runtime.log.info('log.compacted', { directory, ...counts, bytesBefore, bytesAfter: this.#sizeBytes(), cleanOffset, tookMs })
    return counts
  }

  #stableOffset(highWatermark: number): number {
    const stableOffset = this.#parts.producers.transactions?.stableOffset(highWatermark) ?? highWatermark
    return Math.min(stableOffset, ...this.#limits.values().map(({ offset }) => offset))
  }

  #plan(endOffset: number): Promise<Cleanable> {
    const { segments, config, time } = this.#parts
    return findCleanable(segments.all, segments.compaction, endOffset, config(), time.atLeast() ?? 0)
  }

  #sizeBytes(): number {
    return this.#parts.segments.all.reduce((sum, segment) => sum + segment.sizeBytes, 0)
  }

  async #guarded<T>(work: () => Promise<T>): Promise<T> {
    try {
      return await work()
    } catch (error) {
      // The writer and the files of a closed or deleted log reject with errors of their own.
      this.#stop.signal.throwIfAborted()
      const failure = TidemarkError.from(asStorageError(error, this.#parts.directory))
      if (failure.code === 'CORRUPT_LOG') this.#failure = failure
      throw failure
    }
  }
}
