/**
 * Computes the lag of a group in one partition, in records and in time. Pure.
 *
 * Lag covers only the records that the group can read now, so an open transaction does not make a consumer appear stalled. The backlog
 * behind such a transaction is reported separately.
 */
import type { TidemarkError } from '../../protocol/errors.ts'
import { countOffsets } from '../../protocol/records/offset-gaps.ts'
import type { LogPosition } from '../records/log-position.ts'
import type { StoredOffset } from './group-state.ts'
import type { PartitionKey } from './partition-keys.ts'

export interface PartitionLag {
  readonly lagRecords: number
  /** The age of the oldest unread record, or 0 if there is no lag. If the archive cannot return that record, the time without progress. */
  readonly lagMs: number
  /** How long the committed offset has not advanced while there were records to read, or 0 if there is no lag. */
  readonly noProgressMs: number
  /** The number of unread offsets from the first open transaction to the high watermark. They are not part of the lag. */
  readonly blockedRecords: number
  readonly logStartOffset: number
  /** The end of the readable records, which is the last stable offset. */
  readonly highWatermark: number
}

/** Lag by partition, or the error if the request to the partition leader failed. */
export type GroupLag = ReadonlyMap<PartitionKey, PartitionLag | TidemarkError>

/**
 * Computes the lag in one partition. `found` is the first unread record. Without a committed offset, lag counts from the log start offset,
 * so that a group that has committed nothing does not appear to be caught up.
 */
export function lagOf(
  stored: StoredOffset | undefined,
  { logStartOffset, stableOffset, highWatermark, found, recordCount, archiveError, gaps }: LogPosition,
  nowMs: number,
): PartitionLag {
  const from = Math.max(stored?.offset ?? 0, logStartOffset)
  const lagRecords = recordCount ?? countOffsets(gaps, from, stableOffset)
  const knownMs = archiveError === undefined ? found?.timestampMs : stored?.progressTimeMs
  const oldestMs = lagRecords > 0 ? (knownMs ?? nowMs) : nowMs
  return {
    lagRecords,
    // Clamp to 0, because the record's timestamp comes from the producer's clock, which may be ahead.
    lagMs: Math.max(0, nowMs - oldestMs),
    noProgressMs: lagRecords > 0 ? Math.max(0, nowMs - Math.max(oldestMs, stored?.progressTimeMs ?? 0)) : 0,
    blockedRecords: Math.max(0, highWatermark - Math.max(from, stableOffset)),
    logStartOffset,
    highWatermark: stableOffset,
  }
}
