/** A worker's state for one partition: the requests in flight to its leader, and the settlements to send next. */
import { REQUEST_RESULT_BYTES_MAX } from '../../protocol/jobs/job-results.ts'
import type { SentRequest } from '../transport/request-stream.ts'
import type { PendingSettlement } from './lease.ts'
import { LeaseHolder } from './lease-holder.ts'

const SETTLEMENTS_PER_REQUEST = 1000

/** A request for one partition. */
export interface InFlightRequest extends SentRequest {
  readonly partition: QueuePartition
  readonly holder: LeaseHolder
  /** True if the request retires the holder's id. */
  readonly isRetiring: boolean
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
  /** The holder of new leases. */
  holder: LeaseHolder
  /** The previous holder, until the node has confirmed its retirement. No jobs are requested meanwhile. */
  retiring: LeaseHolder | undefined
  /** Settlements for the next request, in order. */
  unsent: PendingSettlement[] = []
  /** The in-flight request that is not a long poll. There is at most one, so that job settlements reach the leader in order. */
  immediate: InFlightRequest | undefined
  /** The in-flight long poll for jobs. */
  parked: InFlightRequest | undefined
  /** The last response had jobs, so there may be more. */
  hasMore: boolean
  /** The last request for jobs returned none, or the only job of a partition that was empty before. */
  wasEmpty = false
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
  readonly #workerId: string
  #retiredCount = 0

  constructor(partition: number, workerId: string, hasMore: boolean) {
    this.#workerId = workerId
    this.holder = new LeaseHolder(workerId)
    this.hasMore = hasMore
    this.partition = partition
  }

  /** The holder for which the next request is sent. A request has only one worker id. */
  get nextHolder(): LeaseHolder {
    return this.retiring ?? this.unsent[0]?.lease.delivery.holder ?? this.holder
  }

  /** Replaces the holder of a request whose jobs, if it has leased any, will not be received. */
  retireHolderOf({ holder, maxJobs }: InFlightRequest): void {
    if (maxJobs === 0 || holder !== this.holder) return
    this.retiring = holder
    this.holder = new LeaseHolder(`${this.#workerId}.${++this.#retiredCount}`)
  }

  /** Removes and returns the holder's unsent settlements, as many as fit into a request. */
  takeSettlements(holder: LeaseHolder): PendingSettlement[] {
    const taken: PendingSettlement[] = []
    let bytes = 0
    this.unsent = this.unsent.filter((settlement) => {
      const { delivery, result, progress, stack } = settlement.lease
      if (delivery.holder !== holder) return true
      bytes += (result?.length ?? 0) + (progress?.length ?? 0) + (stack === undefined ? 0 : Buffer.byteLength(stack))
      const fits = taken.length < SETTLEMENTS_PER_REQUEST && bytes <= REQUEST_RESULT_BYTES_MAX
      if (fits) taken.push(settlement)
      return !fits
    })
    return taken
  }

  /** The settlements that the node has not confirmed yet. */
  get pending(): PendingSettlement[] {
    return [...(this.immediate?.settlements ?? []), ...this.unsent]
  }

  /** Whether a request can be sent. */
  get isFree(): boolean {
    return !this.isSuspended && this.immediate === undefined
  }

  get isSettled(): boolean {
    return this.unsent.length === 0 && this.immediate === undefined && !this.mustLeave
  }
}
