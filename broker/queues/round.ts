/** The messages of a round: the worker requests that a partition leader sends to the coordinator together, and the coordinator's response. */
import type { ScannedRange } from './intake.ts'

export type SettlementOutcome =
  | { readonly kind: 'done' }
  /** Redeliver the job after the delay. */
  | { readonly kind: 'retry'; readonly delayMs: number; readonly reason: string }
  /** Dead-letter the job without a retry. */
  | { readonly kind: 'reject'; readonly reason: string }
  /** Release a job that was not started. This does not count as an attempt. */
  | { readonly kind: 'return' }
  /** Extend the lease. `isStart`: the worker is about to run this suspect, and runs no other job. */
  | { readonly kind: 'extend'; readonly leaseMs: number; readonly isStart?: boolean }
  /** Sent by the partition leader: the record is no longer in the log. */
  | { readonly kind: 'gone' }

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
  /** The worker reports when it starts a suspect. Otherwise a suspect counts as started on delivery. */
  readonly reportsStart?: boolean
}

/** The request of one worker. */
export interface WorkerCall {
  /** Ends the backoff of all delayed jobs. */
  readonly retryNow?: boolean
  readonly worker: string
  readonly settlements: readonly Settlement[]
  readonly wanted: LeaseRequest
}

/** The partition leader that sends a round. */
export interface LeaderInfo {
  readonly epoch: number
  /**
   * The leader's log matches the log of this earlier epoch below `upTo`. That includes all committed records, unless an unclean election
   * lost some. Undefined until the leader has learned which epoch the coordinator has stored.
   */
  readonly inherited?: { readonly epoch: number; readonly upTo: number } | undefined
}

/** Concurrent worker requests, which are decided together and share one commit. */
export interface RoundRequest {
  /** Undefined if the sender runs an earlier version, or only settles jobs and may no longer be the leader. */
  readonly leader?: LeaderInfo | undefined
  readonly calls: readonly WorkerCall[]
  readonly scanned: ScannedRange
  /** The records from the `rescanOffset` of the previous response on. */
  readonly rescanned?: ScannedRange | undefined
  /** The workers of the queue disagree on whether jobs are ordered by key. */
  readonly hasMixedOrdering?: boolean
  /** A worker requests to start at the latest offset. Stored if the round creates the queue. */
  readonly fromEnd?: boolean | undefined
  readonly logStartOffset: number
  /** Idempotency key: a retry with the same id gets the same response. Omitted if the sender never retries. */
  readonly round?: number | undefined
}

export interface DecidedLease {
  readonly offset: number
  readonly attempt: number
  readonly leaseMs: number
  readonly isSuspect: boolean
  /** A retry would dead-letter the job. Undefined if the coordinator runs an earlier version. */
  readonly isLast?: boolean | undefined
}

/** The coordinator's response for one worker. */
export interface WorkerResponse {
  /** Indexes, within the call, of the settlements that had no effect. */
  readonly lost: readonly number[]
  readonly leased: readonly DecidedLease[]
}

/** The state of the queue after a round. The leader uses it to decide when to run the next round and what to scan. */
export interface QueueStatus {
  /** The first offset that has not been scanned. */
  readonly nextOffset: number
  /** See `QueueProgress`. If it is not the epoch of the requesting leader, no jobs were leased. */
  readonly leaderEpoch?: number | undefined
  /** Waiting jobs, including those blocked by an earlier job with the same key. */
  readonly readyCount: number
  /** More jobs can be leased immediately. */
  readonly hasMore: boolean
  /** The lease limit is reached: workers must settle jobs before more can be leased. */
  readonly isFull: boolean
  /** Time until more jobs may become available without a request, for example because a lease expires. Undefined if no such event is due. */
  readonly nextChangeMs: number | undefined
  /** Some keys have a backlog, so the leader must report the key of every record. */
  readonly hasBacklogs: boolean
  /** The offset from which the leader must rescan the log to refill a backlog. Undefined if no rescan is needed. */
  readonly rescanOffset?: number | undefined
}

export interface RoundResponse extends QueueStatus {
  /** One for each call, in order. */
  readonly answers: readonly WorkerResponse[]
}
