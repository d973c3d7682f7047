/**
 * The operations of another node, for one attempt of a routed call. A method rejects with that node's error, or with `UNAVAILABLE` or
 * `REQUEST_TIMED_OUT` if it does not respond. An error has an `outcome` only where that is known.
 */
import type {
  CancelDelayedRecordsRequest,
  CancelDelayedRecordsResponse,
  CountDelayedRecordsRequest,
  CountDelayedRecordsResponse,
  ListDelayedRecordsRequest,
  ListDelayedRecordsResponse,
} from '../../protocol/gen/tidemark/v1/schedules.ts'
import type { AppendRequest, Inspection, InspectRequest } from '../queues/dead-letters/originals.ts'
import type { Page, PageRequest } from '../queues/dead-letters/page.ts'
import type { PeekedJob } from '../queues/operations/describe-queues.ts'
import type { FetchRequest, FetchResult } from './operations/fetch.ts'
import type { CommittedOffsets, FetchOffsetsRequest } from '../groups/operations/groups.ts'
import type { ListOffsetsPartition, ListOffsetsResult } from './operations/logs.ts'
import type { ProduceRequest } from './operations/produce.ts'
import type { PushDescription } from '../webhooks/operations/webhooks.ts'
import type { WorkRequest as JobsRequest } from '../queues/operations/queues.ts'
import type { Decided, Peeked, QueueListing, RetentionReport } from '../queues/coordinator.ts'
import type { JobAnswer } from '../queues/partition-queue.ts'
import type { QueuePlace } from '../queues/queue-state.ts'
import type { WorkRequest } from '../queues/work.ts'
import type { ScheduleChange, ScheduleDescription } from '../schedules/recurring.ts'
import type { DelayRequest } from '../schedules/schedules.ts'

/** The offsets of a partition that a purge covers. */
export interface PurgedRange {
  readonly from: number
  readonly upTo: number
}

export interface PeekRequest {
  readonly group: string
  readonly topic: string
  readonly partition: number
  readonly maxJobs: number
}

/** One forwarded request. */
export interface Hop {
  readonly nodeId: number
  /** From `encodeCaller`. */
  readonly caller: string
  readonly timeoutMs: number
  /** Cancels the request. */
  readonly signal: AbortSignal
}

export interface RemoteNode {
  /** For a request with one partition. Resolves with the offset of the first record; rejects with the error of the partition. */
  produce(request: ProduceRequest): Promise<number>
  /** One result per partition. */
  fetch(request: FetchRequest): Promise<readonly FetchResult[]>
  listOffsets(partitions: readonly ListOffsetsPartition[]): Promise<ListOffsetsResult[]>
  fetchOffsets(request: FetchOffsetsRequest): Promise<CommittedOffsets>
  deadLetterPage(request: PageRequest): Promise<Page>
  inspectOriginals(request: InspectRequest): Promise<Inspection>
  appendRedriven(request: AppendRequest): Promise<void>
  /** Leases and settles jobs. */
  work(request: JobsRequest): Promise<JobAnswer>
  peekJobs(request: PeekRequest): Promise<readonly PeekedJob[]>
  decideJobs(topic: string, place: QueuePlace, request: WorkRequest): Promise<Decided>
  listQueues(group: string | undefined, topicId: string | undefined): Promise<QueueListing>
  /** `offset` undefined: deletes the queue. */
  resetQueue(topic: string, place: QueuePlace, offset: number | undefined): Promise<void>
  /** For the leader of the partition: see `refresh` of `Queues`. */
  refreshQueue(topic: string, place: QueuePlace): Promise<number>
  reportRetention(place: QueuePlace, report: RetentionReport): Promise<void>
  peekQueue(place: QueuePlace, max: number): Promise<Peeked>
  purgeQueue(topic: string, place: QueuePlace, range: PurgedRange): Promise<number>
  /** Resolves with the due times. */
  delayRecords(request: DelayRequest): Promise<number[]>
  countDelayedRecords(request: CountDelayedRecordsRequest): Promise<CountDelayedRecordsResponse>
  listDelayedRecords(request: ListDelayedRecordsRequest): Promise<ListDelayedRecordsResponse>
  cancelDelayedRecords(request: CancelDelayedRecordsRequest): Promise<CancelDelayedRecordsResponse>
  changeSchedule(change: ScheduleChange): Promise<ScheduleDescription | undefined>
  /** The schedules that the node coordinates. */
  listSchedules(): Promise<readonly ScheduleDescription[]>
  /** The node's delivery progress for one webhook, or for all if `name` is empty. */
  listSubscriptions(name: string): Promise<readonly PushDescription[]>
}
