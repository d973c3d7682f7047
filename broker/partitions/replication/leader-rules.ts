/** What a leader concludes from the fetch of a follower. Pure. */
import type { PartitionLog } from '../../../log/partition-log.ts'
import type { EpochEnd, ReplicaFetchPartition } from '../../../protocol/gen/tidemark/v1/replica.ts'
import type { ReplicaFetched } from './leader-state.ts'

/** A partition that this node leads. */
interface Led {
  readonly log: Pick<PartitionLog, 'logStartOffset' | 'checkOffset' | 'epochEnd' | 'compactor'>
  replicaFetched(fetched: ReplicaFetched): void
}

/**
 * Notes how far the follower has come, by its own word. If its log is not a prefix of this one, its offsets mean nothing. Throws
 * `OFFSET_OUT_OF_RANGE`, and as `replicaFetched` does.
 */
export function noteProgress(led: Led, entry: ReplicaFetchPartition, { nodeId, nodeEpoch }: { nodeId: number; nodeEpoch: number }): void {
  if (divergenceOf(led, entry) !== undefined) return
  led.log.checkOffset(entry.fetchOffset)
  const { fetchOffset, flushedOffset, logStartOffset } = entry
  led.replicaFetched({ nodeId, nodeEpoch, fetchOffset, flushedOffset: Math.min(flushedOffset, fetchOffset), logStartOffset })
}

/** Where the log of the follower diverges from this one; undefined when it is a prefix of this one, as far as the epochs tell. */
export function divergenceOf(
  { log }: Pick<Led, 'log'>,
  { fetchOffset, lastFetchedEpochPlusOne }: ReplicaFetchPartition,
): EpochEnd | undefined {
  if (lastFetchedEpochPlusOne === 0 || fetchOffset < log.logStartOffset) return undefined
  const lastEpoch = lastFetchedEpochPlusOne - 1
  const ours = log.epochEnd(lastEpoch)
  if (ours.epoch === lastEpoch && ours.endOffset >= fetchOffset) return earlierThan(log, lastEpoch, fetchOffset)
  // The follower goes on at the start of this log, which does not know the earlier epochs any more.
  if (ours.epoch < 0 && fetchOffset === log.logStartOffset) return undefined
  return { epoch: ours.epoch, endOffset: ours.endOffset }
}

/**
 * The last batch of a follower may have a wrong epoch, which the checksum does not cover. Then its log ends before that epoch begins here,
 * and it would refuse all later batches for their older epoch. So it has to go back to the end of the epochs before. In the compacted part
 * of the log an epoch may seem to begin later than it did.
 */
function earlierThan(log: Led['log'], lastEpoch: number, fetchOffset: number): EpochEnd | undefined {
  const before = log.epochEnd(lastEpoch - 1)
  const isWrong = before.epoch >= 0 && before.endOffset >= fetchOffset && fetchOffset > log.compactor.sparseBelow
  return isWrong ? { epoch: before.epoch, endOffset: before.endOffset } : undefined
}

/** How far the follower has the records of this log, by its own word and by where the logs diverge. */
export function agreedOf(
  led: Pick<Led, 'log'>,
  entry: ReplicaFetchPartition,
  { nodeId, nodeEpoch }: { nodeId: number; nodeEpoch: number },
): ReplicaFetched {
  const fetchOffset = Math.min(entry.fetchOffset, divergenceOf(led, entry)?.endOffset ?? entry.fetchOffset)
  return { nodeId, nodeEpoch, fetchOffset, flushedOffset: Math.min(entry.flushedOffset, fetchOffset), logStartOffset: entry.logStartOffset }
}
