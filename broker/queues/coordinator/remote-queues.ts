/** The queue coordinator operations of another node. */
import type { RankedQueue } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import type { PeekFilter, PeekResult, RetentionReport } from './coordinator.ts'
import type { PurgedRange } from '../state/finish-jobs.ts'
import type { SharedId, SharedRequest, SharedResponse } from '../limits/shared-state.ts'
import type { QueueId } from '../state/queue-state.ts'
import type { QueueFilter, QueueListing } from './queue-summary.ts'
import type { RoundRequest, RoundResponse } from '../state/round.ts'

export interface RemoteQueues {
  decideJobs(topic: string, queueId: QueueId, request: RoundRequest): Promise<RoundResponse>
  listQueues(filter: QueueFilter): Promise<QueueListing>
  /** Restarts the queue at `offset`, or deletes the queue if `offset` is undefined. */
  resetQueue(topic: string, queueId: QueueId, offset: number | undefined): Promise<void>
  /**
   * Makes the partition leader drop its cached position of the queue. Unlike the other calls, it goes to the leader instead of the
   * coordinator: see `Queues.refresh`.
   */
  refreshQueue(topic: string, queueId: QueueId, keepsPosition?: boolean, needsReport?: boolean): Promise<number>
  changeSharedQueue(id: SharedId, request: SharedRequest): Promise<SharedResponse>
  verifyPermits(queueId: QueueId, token: number, pool: RankedQueue | undefined): Promise<void>
  reportRetention(queueId: QueueId, report: RetentionReport): Promise<void>
  peekQueue(queueId: QueueId, max: number, filter?: PeekFilter): Promise<PeekResult>
  purgeQueue(topic: string, queueId: QueueId, range: PurgedRange): Promise<number>
}
