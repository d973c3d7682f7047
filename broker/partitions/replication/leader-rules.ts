/** The leader's replication logic: validates a follower's fetch position and detects log divergence. Performs no I/O. */
import type { PartitionLog } from '../../../log/partition-log.ts'
import type { EpochEnd, ReplicaFetchPartition } from '../../../protocol/gen/tidemark/v1/replica.ts'
import type { ReplicaFetched } from './leader-state.ts'

/** A partition that this node leads. */
interface LeaderPartition {
  readonly log: Pick<PartitionLog, 'logStartOffset' | 'checkOffset' | 'epochEnd' | 'compactor'>
  replicaFetched(fetched: ReplicaFetched): void
}

/**
 * Records the progress that a follower reported in a fetch. If the follower's log has diverged, its offsets are meaningless, and the
 * divergence is returned instead. Throws `OFFSET_OUT_OF_RANGE` if the fetch offset is outside the leader's log, and the errors of
 * `replicaFetched`.
 */
export function noteProgress(
  partition: LeaderPartition,
  entry: ReplicaFetchPartition,
  { nodeId, nodeEpoch }: { nodeId: number; nodeEpoch: number },
): EpochEnd | undefined {
  const diverging = divergenceOf(partition, entry)
  if (diverging !== undefined) return diverging
  partition.log.checkOffset(entry.fetchOffset)
  const { fetchOffset, flushedOffset, logStartOffset } = entry
  partition.replicaFetched({ nodeId, nodeEpoch, fetchOffset, flushedOffset: Math.min(flushedOffset, fetchOffset), logStartOffset })
  return undefined
}

/** Finds where the follower's log diverges from the leader's, by leader epoch. Returns undefined if it is a prefix of the leader's log. */
export function divergenceOf(
  { log }: Pick<LeaderPartition, 'log'>,
  { fetchOffset, lastFetchedEpochPlusOne }: ReplicaFetchPartition,
): EpochEnd | undefined {
  if (lastFetchedEpochPlusOne === 0 || fetchOffset < log.logStartOffset) return undefined
  const lastEpoch = lastFetchedEpochPlusOne - 1
  const ours = log.epochEnd(lastEpoch)
  if (ours.epoch === lastEpoch && ours.endOffset >= fetchOffset) return corruptEpochDivergence(log, lastEpoch, fetchOffset)
  // If the leader has deleted that epoch, the follower's log cannot be checked, and the follower discards it. This holds even if it ends
  // exactly at the leader's log start offset: a diverged batch would stay in its producer and transaction state.
  return { epoch: ours.epoch, endOffset: ours.endOffset }
}

/**
 * Detects that the leader epoch in the follower's last batch is corrupt; the checksum does not cover that field. The symptom is that the
 * follower's log ends before that epoch starts on the leader. The follower would reject all later batches for having an older epoch, so it
 * must truncate to the end of the preceding epoch, which is returned. The check skips the compacted part of the log, because an epoch can
 * appear to start later there.
 */
function corruptEpochDivergence(log: LeaderPartition['log'], lastEpoch: number, fetchOffset: number): EpochEnd | undefined {
  const before = log.epochEnd(lastEpoch - 1)
  const isCorrupt = before.epoch >= 0 && before.endOffset >= fetchOffset && fetchOffset > log.compactor.sparseBelow
  return isCorrupt ? { epoch: before.epoch, endOffset: before.endOffset } : undefined
}

/** The follower's reported progress, capped at the point where the logs diverge. */
export function matchingProgress(
  partition: Pick<LeaderPartition, 'log'>,
  entry: ReplicaFetchPartition,
  { nodeId, nodeEpoch }: { nodeId: number; nodeEpoch: number },
): ReplicaFetched {
  const fetchOffset = Math.min(entry.fetchOffset, divergenceOf(partition, entry)?.endOffset ?? entry.fetchOffset)
  return { nodeId, nodeEpoch, fetchOffset, flushedOffset: Math.min(entry.flushedOffset, fetchOffset), logStartOffset: entry.logStartOffset }
}
