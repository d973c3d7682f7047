/** The client-side state of a leased job, and of a settlement that is being sent. */
import type { RecordView } from '../../protocol/records/batch-reader.ts'
import type { TidemarkError } from '../../protocol/errors.ts'
import type { JobOutcome, JobTransaction } from '../../protocol/gen/tidemark/v1/queues.ts'
import type { JobHeaders } from '../../protocol/jobs/job-headers.ts'
import type { Clock } from '../../runtime/runtime.ts'
import type { Operation } from '../tracing/operation.ts'
import type { Delivery } from './lease-holder.ts'
import type { OutputWriter } from './output-calls.ts'

export class Lease {
  readonly delivery: Delivery
  readonly partition: number
  readonly attempt: number
  /** Like `attempt`, but only of the deliveries that count towards `retry.attempts`. */
  readonly countedAttempt: number
  readonly record: RecordView
  /** The options in the record's headers. */
  readonly options: JobHeaders | undefined
  /**
   * True if the job is a suspect: its leases keep expiring, so it may be crashing its workers. A suspect runs while no other job is
   * running.
   */
  readonly isSuspect: boolean
  /** When the job arrived. All times in this file are monotonic. */
  readonly arrivedMs: number
  /** The lease is valid at least until this time. */
  untilMs: number
  /** `waiting`: prefetched and not started yet. `running`: being processed. `ended`: settled, released or lost. */
  state: 'waiting' | 'running' | 'ended' = 'waiting'
  isAutoExtended = true
  /** An extension request is in flight. */
  isExtending = false
  /** The job is being acknowledged in a transaction, so the node may end the lease because that has committed. */
  isInTransaction = false
  /** The encoded result, which is sent with the acknowledgement. Undefined if the worker reports no results. */
  result: Buffer | null | undefined
  /** Set by the first `write`. The job is settled only after its output. */
  output: OutputWriter | undefined
  /** The stack trace that is sent with a failure. */
  stack: string | undefined
  /** The JSON text of the latest progress. It is sent again with each extension, because a new coordinator does not have it. */
  progress: string | undefined
  /** The earliest time for the next progress report. */
  nextReportMs = 0
  /** True while a report is waiting for `nextReportMs`. */
  isReportDue = false
  /**
   * Creates the error that explains why the lease ended. Undefined while the lease is held. It is a function because errors are expensive
   * to create and this one is rarely needed.
   */
  endError: (() => TidemarkError) | undefined
  /** The traced attempt. It ends when the job's outcome is known. Undefined without tracing. */
  operation: Operation | undefined
  /** Equals `signal.aborted`, without the cost of creating the signal. */
  isAborted = false
  readonly #abortController = new AbortController()

  constructor(
    parts: Pick<
      Lease,
      'delivery' | 'partition' | 'attempt' | 'countedAttempt' | 'record' | 'options' | 'isSuspect' | 'arrivedMs' | 'untilMs'
    >,
  ) {
    this.delivery = parts.delivery
    this.partition = parts.partition
    this.attempt = parts.attempt
    this.countedAttempt = parts.countedAttempt
    this.record = parts.record
    this.options = parts.options
    this.isSuspect = parts.isSuspect
    this.arrivedMs = parts.arrivedMs
    this.untilMs = parts.untilMs
  }

  /** Aborts when the lease is lost or the handler must stop. */
  get signal(): AbortSignal {
    return this.#abortController.signal
  }

  /**
   * Whether the job's expiry time has passed while this worker was holding it. One that had passed on arrival shows only that the local
   * clock is ahead, and releasing the job would get it delivered again.
   */
  hasBecomeOverdue(clock: Clock): boolean {
    const expiresMs = this.options?.expiresMs
    if (expiresMs === undefined || this.attempt !== 1) return false
    const overdueMs = clock.now() - expiresMs
    return overdueMs >= 0 && overdueMs < clock.monotonic() - this.arrivedMs
  }

  /** Records that the node has confirmed the end of the lease. */
  markSettled(): void {
    this.delivery.holder.recordSettled(this.delivery)
  }

  abort(reason: TidemarkError): void {
    this.isAborted = true
    this.#abortController.abort(reason)
  }
}

/** A settlement that the node has not confirmed yet. */
export interface PendingSettlement {
  readonly lease: Lease
  readonly outcome: JobOutcome
  readonly afterMs: number
  readonly reason: string
  /**
   * True for the lease extension that tells the node that a suspect job (one that may be crashing its workers) is starting, and
   * for the release of a job that had started.
   */
  readonly isStart: boolean
  readonly transaction: JobTransaction | undefined
  /** Withdraws the settlement unless it is in flight. */
  readonly signal: AbortSignal | undefined
  /** The settlement fails if it is not confirmed by this time. */
  readonly deadlineMs: number
  /** An earlier request with this settlement failed, but may have been applied. */
  mayBeApplied: boolean
  /** The error of the last failed request. */
  lastError?: TidemarkError
  readonly promise: Promise<void>
  readonly resolve: () => void
  readonly reject: (error: TidemarkError) => void
}
