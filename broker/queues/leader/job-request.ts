/** A worker's request to the queue of one partition, and the response to it. */
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import type { RankedQueue } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import type { WorkerPolicy } from '../../../protocol/jobs/queue-policy.ts'
import type { Access } from '../../access/access.ts'
import type { DecidedLease, Settlement, WorkerCall } from '../state/round.ts'

export interface JobRequest extends WorkerCall {
  /** Maximum size of the response. A single job may exceed it. */
  readonly maxBytes: number
  /** The deadline (monotonic) of the long poll. */
  readonly deadlineMs: number
  readonly isOrdered: boolean
  readonly policy?: WorkerPolicy | undefined
  /** Set with `sharedLimits`: see `../limits/shared-limits.ts`. */
  readonly pool?: RankedQueue | undefined
  /** If true and this request creates the queue, the queue starts at the end of the log and skips the existing records. */
  readonly fromEnd: boolean
  /**
   * True if the worker is shutting down. Its waiting long polls are ended first, because they would otherwise lease the jobs that it is
   * releasing.
   */
  readonly isLeaving?: boolean
  /** The worker receives whole batches from the log and extracts its records itself. */
  readonly takesBatches?: boolean
  /** Allows exceeding `wanted.max` to include the rest of a batch, which would otherwise be sent again. */
  readonly takesRest?: boolean
  /** Throws if the worker is not authorized. Called repeatedly, because a permission can be revoked while the request waits. */
  readonly check: () => void
  /** The worker's permissions. Undefined for a request of the node itself. */
  readonly access?: Access
}

export interface DeliveredJob {
  readonly attempt: number
  readonly leaseMs: number
  readonly record: RecordView
  /** True if the job is suspected of crashing workers. It is then the only job in the response: see `../state/attempts.ts`. */
  readonly isSuspect: boolean
  /** True if this is the job's last attempt, so that a retry would dead-letter it. Undefined if unknown. */
  readonly isLast?: boolean | undefined
  /** See `uncountedAttemptsOf` in `../state/attempts.ts`. Undefined if there are none. */
  readonly uncountedAttempts?: number | undefined
  /** See `isReserved` in `../state/queue-state.ts`. */
  readonly isReserved?: boolean | undefined
  /** True if the job was delivered under an advance lease with a range of offsets, which the next round ends. */
  readonly isAhead?: boolean | undefined
}

export interface JobResponse {
  readonly jobs: readonly DeliveredJob[]
  /** The records in `batches` that are leased to the worker. Set instead of `jobs` if the request has `takesBatches`. */
  readonly leased?: readonly DecidedLease[]
  readonly batches?: readonly Buffer[]
  /** The size of the records. */
  readonly bytes: number
  /** Settlements that had no effect, because the worker no longer holds the lease. */
  readonly lost: readonly Settlement[]
  /** The entries of `lost` that can be retried, because only a pending transactional acknowledgement has prevented them. */
  readonly blocked?: readonly Settlement[] | undefined
  /** The entries of `lost` whose job was cancelled. */
  readonly cancelled?: readonly Settlement[] | undefined
  /** How long the request waited on this node. The jobs' lease durations start at the end of this wait. */
  readonly waitedMs: number
  /** A warning about misconfigured workers, such as workers that disagree on ordering by key. */
  readonly warning?: string | undefined
  /** True if `warning` explains why the partition delivers no new jobs. */
  readonly isStalled?: boolean | undefined
}

/** Whether the call settles or releases jobs, or ends backoffs. False for a call that only requests jobs. */
export function changesQueue({ settlements, retryNow, retirement }: WorkerCall): boolean {
  return settlements.length > 0 || retryNow === true || retirement !== undefined
}
