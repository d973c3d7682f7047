/** The queue coordinator operations of another node. */
import type { PeekResult, QueueListing, RetentionReport } from './coordinator.ts'
import type { QueueId } from './queue-state.ts'
import type { RoundRequest, RoundResponse } from './round.ts'

/** The offsets of a partition that a purge covers. */
export interface PurgedRange {
  readonly from: number
  readonly upTo: number
}

export interface RemoteQueues {
  decideJobs(topic: string, queueId: QueueId, request: RoundRequest): Promise<RoundResponse>
  listQueues(group: string | undefined, topicId: string | undefined): Promise<QueueListing>
  /** Deletes the queue if `offset` is undefined. */
  resetQueue(topic: string, queueId: QueueId, offset: number | undefined): Promise<void>
  /** Sent to the partition leader: see `Queues.refresh`. */
  refreshQueue(topic: string, queueId: QueueId): Promise<number>
  reportRetention(queueId: QueueId, report: RetentionReport): Promise<void>
  peekQueue(queueId: QueueId, max: number): Promise<PeekResult>
  purgeQueue(topic: string, queueId: QueueId, range: PurgedRange): Promise<number>
}
