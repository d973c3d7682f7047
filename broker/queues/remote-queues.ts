/** The queue coordinator operations of another node. */
import type { Decided, Peeked, QueueListing, RetentionReport } from './coordinator.ts'
import type { QueuePlace } from './queue-state.ts'
import type { WorkRequest } from './work.ts'

/** The offsets of a partition that a purge covers. */
export interface PurgedRange {
  readonly from: number
  readonly upTo: number
}

export interface RemoteQueues {
  decideJobs(topic: string, place: QueuePlace, request: WorkRequest): Promise<Decided>
  listQueues(group: string | undefined, topicId: string | undefined): Promise<QueueListing>
  /** `offset` undefined: deletes the queue. */
  resetQueue(topic: string, place: QueuePlace, offset: number | undefined): Promise<void>
  /** For the leader of the partition: see `refresh` of `Queues`. */
  refreshQueue(topic: string, place: QueuePlace): Promise<number>
  reportRetention(place: QueuePlace, report: RetentionReport): Promise<void>
  peekQueue(place: QueuePlace, max: number): Promise<Peeked>
  purgeQueue(topic: string, place: QueuePlace, range: PurgedRange): Promise<number>
}
