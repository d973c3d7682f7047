/** The entries of a coordinator's list of queues. Pure. */
import type {
  ListQueueStatesRequest,
  ListQueueStatesResponse,
  QueueSummary as QueueSummaryMessage,
} from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type { Sent } from '../../records/method.ts'
import { countFinishedAhead } from '../state/finish-jobs.ts'
import type { QueueProgress, QueueState, QueueTotals } from '../state/queue-state.ts'
import type { QueueWarning } from '../warnings.ts'

/** Selects the queues that match every field that is set and not empty. */
export type QueueFilter = Partial<Sent<ListQueueStatesRequest>>

export interface QueueSummary extends Sent<QueueSummaryMessage> {
  readonly totals: QueueTotals
  /** The conditions of the queue's filter, if it has one. Only `listQueues` sets it, because another coordinator may store the filter. */
  readonly filter?: readonly string[] | undefined
}

/** The queues that one node coordinates. */
export interface QueueListing extends Sent<ListQueueStatesResponse> {
  readonly queues: readonly QueueSummary[]
}

export function summaryOf(state: QueueState, progress: QueueProgress, warnings: readonly QueueWarning[]): QueueSummary {
  const { queueId, counts } = state
  const { startOffset, nextOffset, initialPartitionCount, fromEnd, isProvisional, totals, backlogs } = progress
  return {
    // Spreading these objects would take most of the time of a large listing.
    group: queueId.group,
    topicId: queueId.topicId,
    partition: queueId.partition,
    delayed: counts.delayed,
    leased: counts.leased - state.reservedCount,
    dead: counts.dead,
    ready: backlogs.reduce((sum, { count }) => sum + count, counts.ready + state.reservedCount),
    startOffset,
    nextOffset,
    initialPartitionCount,
    fromEnd,
    isProvisional,
    hasWorkers: progress.hasWorkers,
    totals,
    warnings,
    hasBacklogs: backlogs.length > 0,
    finishedAhead: state.blockCount === 0 ? 0 : countFinishedAhead(state),
    blocked: state.options.blocked.size,
    expiredUpTo: state.results.location?.expiredUpTo,
  }
}
