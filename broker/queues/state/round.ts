/** The messages of a round: the worker requests that a partition leader sends to the coordinator together, and the coordinator's response. */
import type { OffsetGaps } from '../../../protocol/gen/tidemark/v1/log.ts'
import type { AdvanceLeaseCall, DecidedLease } from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type { RankedQueue } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import type { Retirement } from '../../../protocol/gen/tidemark/v1/queues.ts'
import type { Ordering } from '../../../protocol/jobs/queue-policy.ts'
import type { ProducerEpoch } from '../../transactions/markers.ts'
import type { ScannedJob, ScannedRange } from './intake.ts'

export type { DecidedLease }

export type SettlementOutcome =
  /** With a `result`, even a null one, the job's outcome is stored. */
  | { readonly kind: 'done'; readonly result?: Buffer | null | undefined }
  /** Acknowledge the job if the transaction commits. */
  | { readonly kind: 'done-in-transaction'; readonly transaction: ProducerEpoch; readonly result?: Buffer | null | undefined }
  /** Redeliver the job after the delay. */
  | { readonly kind: 'retry'; readonly delayMs: number; readonly reason: string; readonly stack?: string | undefined }
  /** Dead-letter the job without a retry. */
  | { readonly kind: 'reject'; readonly reason: string; readonly stack?: string | undefined }
  /** Release a job without using an attempt. If a shutdown has interrupted it, it no longer expires. With `pauseMs`, see `../limits/pause.ts`. */
  | { readonly kind: 'return'; readonly pauseMs?: number; readonly isInterrupted?: boolean; readonly keyPause?: KeyPause }
  /**
   * Extend the lease. `isStart` reports that the worker is about to run this job alone, because the job is suspected of crashing workers.
   */
  | { readonly kind: 'extend'; readonly leaseMs: number; readonly isStart?: boolean; readonly progress?: string | undefined }
  /** Report the job's progress, as JSON text. */
  | { readonly kind: 'progress'; readonly progress: string }
  /** Sent by the partition leader: the record is no longer in the log. */
  | { readonly kind: 'gone' }

/** Pauses the key of a released job: see `../limits/key-holds.ts`. */
export interface KeyPause {
  readonly durationMs: number
  /** The hash of the key, which the partition leader adds. Undefined if the job's record is gone. */
  readonly key?: number | undefined
}

export interface Settlement {
  readonly offset: number
  /** The attempt number that the job was delivered with. 0 matches any lease that the worker holds on the job. */
  readonly attempt: number
  readonly outcome: SettlementOutcome
}

export interface LeaseRequest {
  /** Maximum number of jobs to lease. May be 0. */
  readonly max: number
  readonly leaseMs: number
  /** The number of failed attempts after which a job is dead-lettered. */
  readonly attemptsMax: number
  /**
   * True if the worker reports when it starts a job that is suspected of crashing workers. Otherwise such a job counts as started when it
   * is delivered.
   */
  readonly reportsStart?: boolean
  /** How many further jobs may be leased as a reservation: see `isReserved`. A node without it gets no advance leases either. */
  readonly reserve?: number | undefined
}

/** The request of one worker. */
export interface WorkerCall {
  /** Ends the backoff of all delayed jobs. */
  readonly retryNow?: boolean
  /** True if the worker reports results, so that the queue must also store the outcomes of failed jobs. */
  readonly reportsResults?: boolean | undefined
  /** Releases the worker's jobs that it has not received. It leases no more under this id. */
  readonly retirement?: Retirement | undefined
  readonly worker: string
  readonly settlements: readonly Settlement[]
  readonly wanted: LeaseRequest
}

/** The partition leader that sends a round. */
export interface LeaderInfo {
  readonly epoch: number
  /**
   * How much of an earlier leader epoch this leader has: its log matches that epoch's log below `upTo`. This includes all committed
   * records, unless an unclean election lost some. Set only after the coordinator has reported that it has stored an earlier epoch.
   */
  readonly inherited?: { readonly epoch: number; readonly upTo: number } | undefined
}

/** The ordering and the limits that apply to a round. */
export interface RoundPolicy {
  readonly ordering: Ordering
  /** Maximum number of leased jobs per key. 0: no limit. */
  readonly perKey: number
  /** See `JobLimits`. */
  readonly isFair?: boolean | undefined
  readonly keyIntervalMs?: number | undefined
  /**
   * No job is leased until the records below this offset are admitted, because they may supersede it or have an earlier turn. Set with
   * `ordering: 'latest'` and while keys take turns.
   */
  readonly scanTarget?: number | undefined
  /** The number of jobs that the rate limit allows to lease. Undefined: no limit. */
  readonly startsMax?: number | undefined
}

/** See `../leader/priority-scans.ts`. */
export interface UrgentJobs {
  /** The jobs that were read beyond the round's scan, in offset order. */
  readonly jobs: readonly ScannedJob[]
  /** The highest priority that the other unread records may have. */
  readonly priorityMin: number
}

/** Concurrent worker requests, which are decided together and share one commit. */
export interface RoundRequest {
  /** The partition leader that sends this request. Undefined if the sender only settles jobs, and may no longer be the leader. */
  readonly leader?: LeaderInfo | undefined
  readonly calls: readonly WorkerCall[]
  readonly scanned: ScannedRange
  /** The gaps in the leader's log, which the metadata may lack. */
  readonly gaps?: OffsetGaps | undefined
  /** The records that were scanned again to refill key backlogs, starting at the previous response's `rescanOffset`. */
  readonly rescanned?: ScannedRange | undefined
  /** Set if unread records have priorities. */
  readonly urgent?: UrgentJobs | undefined
  /** The workers of the queue disagree on whether jobs are ordered by key. */
  readonly hasMixedOrdering?: boolean
  /** The scan was cut short, because the queue has too many deduplication ids. */
  readonly isDedupeFull?: boolean | undefined
  /** Undefined if no worker requests jobs. */
  readonly policy?: RoundPolicy | undefined
  /** Maximum number of leased jobs across all partitions. Undefined: no limit. */
  readonly concurrency?: number | undefined
  /** Set with `sharedLimits`: see `../limits/shared-limits.ts`. */
  readonly pool?: RankedQueue | undefined
  /** True if a worker asked to start at the latest offset. The value is stored if this request creates the queue. */
  readonly fromEnd?: boolean | undefined
  readonly logStartOffset: number
  /** The last stable offset of the partition. Undefined if the sender only settles jobs. */
  readonly endOffset?: number | undefined
  /** See `advance-lease.ts`. */
  readonly advance?: AdvanceLeaseCall | undefined
  /** Idempotency key: a retry with the same id gets the same response. Omitted if the sender never retries. */
  readonly round?: number | undefined
}

/** The coordinator's response for one worker. */
export interface WorkerResponse {
  /** The indexes, in the worker's `settlements`, of those that had no effect because the worker no longer holds the lease. */
  readonly lost: readonly number[]
  /** The entries of `lost` whose lease is still held, and that only a pending transactional acknowledgement has prevented. */
  readonly blocked?: readonly number[]
  /** The entries of `lost` whose job was cancelled. */
  readonly cancelled?: readonly number[]
  readonly leased: readonly DecidedLease[]
}

/**
 * The state of the queue after a batch of worker requests. The partition leader uses it to decide when to call the coordinator again and
 * which records to scan.
 */
export interface QueueStatus {
  /** The first offset that has not been scanned. */
  readonly nextOffset: number
  /**
   * The partition leader epoch that is stored in the queue state. If it differs from the requesting leader's epoch, no jobs were leased.
   */
  readonly leaderEpoch?: number | undefined
  /** The number of waiting jobs, including those blocked by an earlier job with the same key. */
  readonly readyCount: number
  /** More jobs can be leased immediately. */
  readonly hasMore: boolean
  /** True if the next available job was moved behind records that have not been scanned yet. */
  readonly needsScan?: boolean | undefined
  /** The lease limit is reached: workers must settle jobs before more can be leased. */
  readonly isFull: boolean
  /** Time until more jobs may become available without a request, for example because a lease expires. Undefined if no such event is due. */
  readonly nextChangeMs: number | undefined
  /** True if some keys have a backlog of untracked jobs (see `intake.ts`). The leader must then report the key of every scanned record. */
  readonly hasBacklogs: boolean
  /**
   * The offset from which the leader must scan the log again, so that the coordinator can take more jobs from a key's backlog. Undefined if
   * no rescan is needed.
   */
  readonly rescanOffset?: number | undefined
  /** True if the rescan is for a recheck (see `../limits/keying.ts`), which needs the digest of every key. */
  readonly isRechecking?: boolean | undefined
  /** Set if jobs are waiting for `limits.concurrency`: the time until the leader should try again, unless it is woken earlier. */
  readonly permitWaitMs?: number | undefined
  /** The id of the advance lease on `nextOffset`, if there is one. */
  readonly advanceLeaseId?: number | undefined
  /** The end of that lease, if it has a range of offsets. */
  readonly advanceLeaseEnd?: number | undefined
  /** True if keys take turns, so that the leader must report the key of every record. */
  readonly takesTurns?: boolean | undefined
  /** The priority of the next available job. */
  readonly nextPriority?: number | undefined
  /** See `QueueProgress`. */
  readonly aheadOffset?: number | undefined
}

export interface RoundResponse extends QueueStatus {
  /** One response for each worker request, in order. */
  readonly answers: readonly WorkerResponse[]
  /** True if ready jobs were settled late or dead-lettered instead of being leased, so that another round may find others. */
  readonly hasSkippedJobs?: boolean | undefined
  /** True if the round was not applied and has no answers, because the leader must first report on the advance lease. */
  readonly isDeferred?: boolean | undefined
  /** True if the queue has admitted all jobs of the round that have a priority. */
  readonly hasAdmittedUrgent?: boolean | undefined
}

/** The size of the results and stack traces in a worker's settlements. */
export function resultBytesOf({ settlements }: Pick<WorkerCall, 'settlements'>): number {
  return settlements.reduce((sum, { outcome }) => sum + payloadBytesOf(outcome), 0)
}

function payloadBytesOf(outcome: SettlementOutcome): number {
  if ('result' in outcome) return outcome.result?.length ?? 0
  return 'stack' in outcome ? Buffer.byteLength(outcome.stack ?? '') : 0
}

/** Whether a round only retires worker ids. It must not create the queue, whose filter and start are those of the first request for jobs. */
export function onlyRetires(calls: readonly WorkerCall[]): boolean {
  return calls.length > 0 && calls.every(({ retirement, settlements }) => retirement !== undefined && settlements.length === 0)
}
