/** A worker's state for one partition: the requests in flight to its leader, and the settlements to send next. */
import type { SentRequest } from '../transport/request-stream.ts'
import type { PendingSettlement } from './lease.ts'

/** A request for one partition. */
export interface InFlightRequest extends SentRequest {
  readonly partition: QueuePartition
  readonly address: string
  readonly settlements: readonly PendingSettlement[]
  readonly maxJobs: number
  /** True for a long poll. */
  readonly isParked: boolean
  /** When the request times out. */
  readonly deadlineMs: number
}

export class QueuePartition {
  readonly partition: number
  /** Settlements for the next request, in order. */
  unsent: PendingSettlement[] = []
  /** The in-flight request that is not a long poll. There is at most one, so that job settlements reach the leader in order. */
  immediate: InFlightRequest | undefined
  /** The in-flight long poll for jobs. */
  parked: InFlightRequest | undefined
  /** The last response had jobs, so there may be more. */
  hasMore: boolean
  /** No requests are sent, because of a leader lookup or a backoff. */
  isSuspended = false
  /** True if the worker is stopping and must still send the request that ends its long poll on this partition. */
  mustLeave = false
  /** The last long poll that the worker has ended itself. */
  left: InFlightRequest | undefined
  /** Consecutive failures since the last successful response. */
  failureCount = 0
  /** When the first of those requests failed (monotonic). */
  failingSinceMs: number | undefined

  constructor(partition: number, hasMore: boolean) {
    this.hasMore = hasMore
    this.partition = partition
  }

  /** The settlements that the node has not confirmed yet. */
  get pending(): PendingSettlement[] {
    return [...(this.immediate?.settlements ?? []), ...this.unsent]
  }

  get isSettled(): boolean {
    return this.unsent.length === 0 && this.immediate === undefined && !this.mustLeave
  }
}
