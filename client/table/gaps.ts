/**
 * Decides whether offsets without records can hide a tombstone. Compaction removes a tombstone after `delete.retention.ms`, and a table that
 * has read the key but misses the tombstone would keep the key forever.
 *
 * Gaps are normal during a load. Those that compaction made after the load started are checked against the next probe, which reports the
 * tombstones that have expired. A deadline abandons a slow load earlier.
 *
 * Times are wall-clock times, because the monotonic clock stops while the machine is suspended.
 */
import { readBaseOffset, readLastOffset, readRecordCount } from '../../protocol/records/batch-header.ts'
import { isAbortedOrMarker } from '../../protocol/records/batch-rewrite.ts'
import { countOffsets } from '../../protocol/records/offset-gaps.ts'
import type { ClusterClient } from '../cluster-client.ts'
import type { FetchedBatch } from '../consumer/partition-fetch.ts'
import type { Probe } from './probe.ts'

export class GapCheck {
  readonly #client: ClusterClient
  readonly #initial: Probe
  readonly #loadDeadlineMs: number
  /** The partitions that have not yet been read up to their high watermark. */
  readonly #loading: Set<number>
  /** By partition: where the first unverified gap starts, and the monotonic time at which the last one was read. */
  readonly #unverified = new Map<number, { readonly from: number; readonly readMs: number }>()

  constructor(client: ClusterClient, initial: Probe, loadTimeMaxMs: number) {
    const { wallClockMs, starts, ends } = initial
    this.#client = client
    this.#initial = initial
    this.#loadDeadlineMs = wallClockMs + loadTimeMaxMs
    this.#loading = new Set(starts.keys().filter((partition) => starts[partition] !== ends[partition]?.offset))
  }

  /** Whether no gap is waiting for a probe. */
  get isVerified(): boolean {
    return this.#unverified.size === 0
  }

  /** Checks the unverified gaps against a probe. Returns a partition in which one may hide a tombstone, if there is any. */
  verify({ atMs, ends }: Probe): number | undefined {
    let suspect: number | undefined
    for (const [partition, { from, readMs }] of this.#unverified) {
      const end = ends[partition]
      // Another replica's offsets say nothing about the log that was read.
      if (end?.leaderEpoch !== this.#initial.ends[partition]?.leaderEpoch || (end?.tombstones?.expiredBelow ?? 0) > from)
        suspect = partition
      if (atMs >= readMs) this.#unverified.delete(partition)
    }
    return suspect
  }

  caughtUp(partition: number): void {
    this.#loading.delete(partition)
  }

  /** Whether compaction may have removed a tombstone, before or within this batch, whose key the table has read. */
  mayHideTombstone(partition: number, batch: FetchedBatch): boolean {
    if (!this.#isCompacted(partition, batch)) return false
    // Compaction has overtaken the table. That is rare enough to justify a reload, whatever the settings are.
    if (!this.#loading.has(partition)) return true
    const { info, ends } = this.#initial
    const appliedBelow = ends[partition]?.tombstones?.appliedBelow ?? Number.POSITIVE_INFINITY
    if (readLastOffset(batch.buffer) >= appliedBelow) {
      const from = this.#unverified.get(partition)?.from ?? Math.max(batch.from, appliedBelow)
      this.#unverified.set(partition, { from, readMs: this.#client.runtime.clock.monotonic() })
    }
    // If the load has read a record, the retention period of its tombstone began after the load did. That holds only within one replica,
    // because each compacts on its own schedule.
    const leader = this.#client.lastKnownTopic(info.name)?.partitions[partition]
    return leader?.leaderEpoch !== info.partitions[partition]?.leaderEpoch || this.#client.runtime.clock.now() > this.#loadDeadlineMs
  }

  /**
   * Whether an offset before or within this batch may have had a committed record, and has none now. Only the restores from before the load
   * explain a gap, because a later one may have lost records that the table has read.
   */
  #isCompacted(partition: number, { buffer, from }: FetchedBatch): boolean {
    const [baseOffset, endOffset] = [readBaseOffset(buffer), readLastOffset(buffer) + 1]
    const offsetCount = countOffsets(this.#initial.ends[partition]?.gaps, Math.min(from, baseOffset), endOffset)
    return offsetCount > (isAbortedOrMarker(buffer) ? endOffset - baseOffset : readRecordCount(buffer))
  }
}
