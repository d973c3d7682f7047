/**
 * What a follower asks its leader, and what it does with the answer. Pure.
 *
 * The log of the follower becomes a prefix of the leader's by leader epochs alone. Where the leader says that the logs diverge, the
 * follower truncates its own, and asks again until they agree. It never truncates because of a high watermark.
 */
import type { PartitionLog } from '../../../log/partition-log.ts'
import { fromErrorDetail } from '../../../protocol/error-wire.ts'
import type { TidemarkError } from '../../../protocol/errors.ts'
import type { EpochEnd, ReplicaFetchPartition } from '../../../protocol/gen/tidemark/v1/replica.ts'
import type { ReplicaFetchResultMessage } from '../../../protocol/replica-codec.ts'

/** What an answer asks the follower to do. */
export type Step =
  | { readonly kind: 'append'; readonly batches: readonly Buffer[] }
  | { readonly kind: 'truncate'; readonly offset: number }
  /** The leader does not have the records that the follower needs next. The follower begins anew at the log start of the leader. */
  | { readonly kind: 'reset'; readonly offset: number }
  | { readonly kind: 'nothing' }
  /** Ask again later: one of the two has old metadata, or the leader has trouble. */
  | { readonly kind: 'wait'; readonly error: TidemarkError }

/** The part of a log that the rules need. */
export type FollowerLog = Pick<PartitionLog, 'logStartOffset' | 'logEndOffset' | 'flushedOffset' | 'leaderEpochs' | 'epochEnd'>

export function nextFetch(
  log: FollowerLog,
  partition: { readonly topicId: string; readonly partition: number; readonly leaderEpoch: number; readonly suspect: boolean },
  maxBytes: number,
): ReplicaFetchPartition {
  return {
    ...partition,
    fetchOffset: log.logEndOffset,
    lastFetchedEpochPlusOne: log.leaderEpochs.latest + 1,
    flushedOffset: log.flushedOffset,
    logStartOffset: log.logStartOffset,
    maxBytes,
  }
}

/** `asked`: the log end when the request was sent. If the log has changed since, the answer is of no use. */
export function stepFor(log: FollowerLog, asked: number, { error, diverging, batches, logStartOffset }: ReplicaFetchResultMessage): Step {
  if (error !== undefined) {
    if (error.code !== 'OFFSET_OUT_OF_RANGE') return { kind: 'wait', error: fromErrorDetail(error) }
    // The records were deleted by the leader, or are not in its log. In both cases no replica in sync has them.
    return { kind: 'reset', offset: logStartOffset }
  }
  if (asked !== log.logEndOffset) return { kind: 'nothing' }
  if (diverging !== undefined) return truncationFor(log, diverging, logStartOffset)
  return batches.length === 0 ? { kind: 'nothing' } : { kind: 'append', batches }
}

function truncationFor(log: FollowerLog, leader: EpochEnd, leaderStart: number): Step {
  const own = log.epochEnd(leader.epoch)
  // If both logs have the epoch, they agree up to the smaller end. Else everything after the last epoch that both have goes.
  const offset = own.epoch === leader.epoch ? Math.min(own.endOffset, leader.endOffset) : own.endOffset
  if (offset < log.logStartOffset || leader.epoch < 0) return { kind: 'reset', offset: leaderStart }
  // The logs agree as far as this one goes. Only the noted epochs differ, and there is nothing to truncate.
  return offset >= log.logEndOffset ? { kind: 'nothing' } : { kind: 'truncate', offset }
}
