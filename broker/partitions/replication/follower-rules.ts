/**
 * The follower's replication logic: builds fetch requests and decides how to apply responses. Performs no I/O.
 *
 * When the leader reports a divergence, the follower truncates by leader epoch and fetches again, until its log is a prefix of the
 * leader's. It never truncates to the high watermark.
 */
import type { PartitionLog } from '../../../log/partition-log.ts'
import { BATCH_HEADER_BYTES, readBaseOffset, readLastOffset } from '../../../protocol/records/batch-header.ts'
import { splitBatches } from '../../../protocol/records/batch-reader.ts'
import { fromErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import type { TidemarkError } from '../../../protocol/errors.ts'
import type { EpochEnd, ReplicaFetchPartition } from '../../../protocol/gen/tidemark/v1/replica.ts'
import type { ReplicaFetchResultMessage } from '../../../protocol/grpc/replica-codec.ts'

/** The action that a fetch response requires. */
export type Step =
  | { readonly kind: 'append'; readonly batches: readonly Buffer[] }
  | { readonly kind: 'truncate'; readonly offset: number }
  /** The leader no longer has the batches that the follower needs next, so the follower restarts at the leader's log start offset. */
  | { readonly kind: 'reset'; readonly offset: number }
  /** The leader's log starts inside this batch. The follower restarts its empty log at the batch's base offset, and appends the batch. */
  | { readonly kind: 'start-with'; readonly batch: Buffer }
  | { readonly kind: 'nothing' }
  /** Retry later: one of the two nodes has stale metadata, or the leader has failed to serve the partition. */
  | { readonly kind: 'wait'; readonly error: TidemarkError }

export type FollowerLog = Pick<PartitionLog, 'logStartOffset' | 'logEndOffset' | 'flushedOffset' | 'leaderEpochs' | 'epochEnd'> &
  Partial<Pick<PartitionLog, 'transactions'>>

export function nextFetch(
  log: FollowerLog,
  { topicId, partition, leaderEpoch, suspect }: Pick<ReplicaFetchPartition, 'topicId' | 'partition' | 'leaderEpoch' | 'suspect'>,
  maxBytes: number,
): ReplicaFetchPartition {
  return {
    topicId,
    partition,
    leaderEpoch,
    fetchOffset: log.logEndOffset,
    lastFetchedEpochPlusOne: log.leaderEpochs.latest + 1,
    flushedOffset: log.flushedOffset,
    logStartOffset: log.logStartOffset,
    maxBytes,
    suspect,
    throttledMaxBytes: undefined,
  }
}

/**
 * Decides what the follower must do with the leader's response for one partition. `fetchOffset` is the follower's log end offset when the
 * request was sent. If the log has changed since, the response's batches, divergence and offset error are ignored.
 */
export function stepFor(
  log: FollowerLog,
  fetchOffset: number,
  { error, diverging, batches, logStartOffset, sparseBelow }: ReplicaFetchResultMessage,
): Step {
  if (error !== undefined && error.code !== 'OFFSET_OUT_OF_RANGE') return { kind: 'wait', error: fromErrorDetail(error) }
  if (fetchOffset !== log.logEndOffset) return { kind: 'nothing' }
  // The leader has deleted the requested records, or never had them. In both cases no in-sync replica has them, so restart at the leader's
  // log start offset.
  if (error !== undefined) return { kind: 'reset', offset: logStartOffset }
  if (diverging !== undefined) return truncationFor(log, diverging, logStartOffset)
  if (batches.length === 0) return { kind: 'nothing' }
  const first = batches[0] as Buffer
  if (fetchOffset === logStartOffset && fetchOffset === log.logStartOffset && startsBefore(first, fetchOffset))
    return { kind: 'start-with', batch: splitBatches(first)[0] as Buffer }
  const mayMissMarker = sparseBelow > fetchOffset && log.transactions?.oldestOpen !== undefined
  return mayMissMarker ? stepWithOpenTransaction(log, batches, logStartOffset) : { kind: 'append', batches }
}

/**
 * Whether the records from `offset` on, which the leader lacks, may have been acknowledged. The follower's high watermark lags behind the
 * leader's, so after an election that could not verify the leader's log (`unverifiedEpoch`), this applies to all older records.
 */
export function mayBeAcknowledged(
  log: Pick<PartitionLog, 'logEndOffset' | 'committedOffset' | 'leaderEpochs'>,
  offset: number,
  unverifiedEpoch: number | undefined,
): boolean {
  if (offset >= log.logEndOffset) return false
  return offset < log.committedOffset || (unverifiedEpoch !== undefined && log.leaderEpochs.at(offset).epoch < unverifiedEpoch)
}

/** Whether the batch contains `offset`, but not as its first offset. A truncated header is left for the log to reject. */
function startsBefore(batch: Buffer, offset: number): boolean {
  if (batch.length < BATCH_HEADER_BYTES) return false
  return readBaseOffset(batch) >= 0 && readBaseOffset(batch) < offset && readLastOffset(batch) >= offset
}

/**
 * Handles batches from a compacted range while the follower has an open transaction. The follower must not cross a compaction gap, because
 * the marker of that transaction may have been in it. Instead it discards its log and fetches the leader's, in which the outcome is already
 * applied. A follower at a gap lacks committed records, so it is not in sync.
 *
 * Truncating the log would not be safe: the leader may have removed tombstones from the truncated range because every replica had them,
 * and the follower would keep the records that they deleted.
 */
function stepWithOpenTransaction(log: FollowerLog, received: readonly Buffer[], leaderStart: number): Step {
  const batches = received.flatMap(splitBatches)
  const expectedAt = (index: number): number => (index === 0 ? log.logEndOffset : readLastOffset(batches[index - 1] as Buffer) + 1)
  const gapAt = batches.findIndex((batch, index) => readBaseOffset(batch) > expectedAt(index))
  if (gapAt === 0) return { kind: 'reset', offset: leaderStart }
  return { kind: 'append', batches: gapAt < 0 ? batches : batches.slice(0, gapAt) }
}

function truncationFor(log: FollowerLog, leader: EpochEnd, leaderStart: number): Step {
  const own = log.epochEnd(leader.epoch)
  // If both logs have the epoch, they agree up to the lower end offset. Otherwise truncate to the end of the follower's preceding epoch.
  const offset = own.epoch === leader.epoch ? Math.min(own.endOffset, leader.endOffset) : own.endOffset
  if (offset < log.logStartOffset || leader.epoch < 0) return { kind: 'reset', offset: leaderStart }
  // If the logs agree up to the follower's end, only the recorded epochs differ, and there is nothing to truncate.
  return offset >= log.logEndOffset ? { kind: 'nothing' } : { kind: 'truncate', offset }
}
