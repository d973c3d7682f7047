/** The entries of a coordinator's list of queues. Pure. */
import { countFinishedAhead } from '../state/finish-jobs.ts'
import type { QueueCounts, QueueId, QueueProgress, QueueState, QueueTotals } from '../state/queue-state.ts'
import type { QueueWarning } from '../warnings.ts'

/** Selects the queues that match every field that is set. */
export interface QueueFilter {
  readonly group?: string | undefined
  readonly topicId?: string | undefined
  /** Not empty. A node of an earlier version ignores it. */
  readonly topicIds?: readonly string[] | undefined
}

/** The progress of a group in one partition. */
export interface QueueSummary
  extends QueueId,
    QueueCounts,
    Pick<QueueProgress, 'startOffset' | 'nextOffset' | 'initialPartitionCount' | 'fromEnd' | 'isProvisional' | 'hasWorkers'> {
  readonly totals: QueueTotals
  readonly warnings: readonly QueueWarning[]
  readonly hasBacklogs?: boolean | undefined
  /** The part of `ready` that is waiting for dependencies. */
  readonly blocked?: number | undefined
  /** The number of records from `nextOffset` on that are already finished, such as cancelled jobs and redriven dead letters. */
  readonly finishedAhead?: number | undefined
  /** The conditions of the queue's filter, if it has one. Only `listQueues` sets it, because another coordinator may store the filter. */
  readonly filter?: readonly string[] | undefined
}

export interface ListedFilter extends Omit<QueueId, 'partition'> {
  readonly conditions: readonly string[]
  /** Set while a rate-limited job has paused the queue. */
  readonly pausedUntilMs?: number | undefined
}

/** The queues that one node coordinates. */
export interface QueueListing {
  readonly queues: readonly QueueSummary[]
  readonly filters: readonly ListedFilter[]
  /** The partitions of `__queue_state` that the listing covers. Undefined if the responding node runs an earlier version. */
  readonly loadedShards: readonly number[] | undefined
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
    leased: counts.leased,
    dead: counts.dead,
    ready: backlogs.reduce((sum, { count }) => sum + count, counts.ready),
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
  }
}
