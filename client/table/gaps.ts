/**
 * Decides whether offsets without records can hide a tombstone. Compaction removes a tombstone after `delete.retention.ms`, and a table that
 * has read the key but misses the tombstone would keep the key forever.
 *
 * Times are wall-clock times, because the monotonic clock stops while the machine is suspended.
 */
import { readBaseOffset, readLastOffset, readRecordCount } from '../../protocol/batch-header.ts'
import type { Clock } from '../../runtime/runtime.ts'
import type { FetchedBatch } from '../consumer/partition-fetch.ts'

/** How long a fetched `delete.retention.ms` is used. */
const RETENTION_AGE_MAX_MS = 1000

interface LoadStart {
  readonly wallClockMs: number
  readonly starts: readonly number[]
  readonly ends: readonly number[]
}

/** Whether an offset before or within this batch has no record. */
export function hasGap({ buffer, from }: FetchedBatch): boolean {
  return readRecordCount(buffer) <= readLastOffset(buffer) - Math.min(from, readBaseOffset(buffer))
}

export class GapCheck {
  readonly #clock: Clock
  readonly #fetchRetentionMs: () => Promise<number>
  readonly #loadDeadlineMs: number
  /** The partitions that have not yet been read up to their high watermark. */
  readonly #loading: Set<number>
  /** Every record that the table has not read was written after this time. */
  #confirmedMs: number
  #retention = { ms: 0, fetchedMs: Number.NEGATIVE_INFINITY }

  constructor(clock: Clock, { wallClockMs, starts, ends }: LoadStart, loadTimeMaxMs: number, fetchRetentionMs: () => Promise<number>) {
    this.#clock = clock
    this.#fetchRetentionMs = fetchRetentionMs
    this.#loadDeadlineMs = wallClockMs + loadTimeMaxMs
    this.#loading = new Set(starts.keys().filter((partition) => starts[partition] !== ends[partition]))
    this.#confirmedMs = wallClockMs
  }

  caughtUp(partition: number): void {
    this.#loading.delete(partition)
  }

  /** Records that the table has read everything that was in the log at `wallClockMs`. */
  confirm(wallClockMs: number): void {
    this.#confirmedMs = wallClockMs
  }

  /** Judges a batch for which `hasGap` is true. */
  async mayHideTombstone(partition: number, { buffer, from }: FetchedBatch): Promise<boolean> {
    const nowMs = this.#clock.now()
    // Gaps are normal during a load. If the load has read a record, the retention period of its tombstone began after the load did.
    if (this.#loading.has(partition)) return nowMs > this.#loadDeadlineMs
    // Compaction has overtaken the table. That is rare enough to justify a reload, whatever the settings are.
    if (readBaseOffset(buffer) > from || readRecordCount(buffer) > 0) return true
    // An empty batch is usually a transaction marker or an aborted batch, but compaction leaves batches that look the same.
    if (Math.abs(nowMs - this.#retention.fetchedMs) > RETENTION_AGE_MAX_MS)
      this.#retention = { ms: await this.#fetchRetentionMs(), fetchedMs: nowMs }
    return nowMs - this.#confirmedMs >= this.#retention.ms
  }
}
