/** A worker's request to the queue of one partition, and the response to it. */
import type { RecordView } from '../../protocol/batch-reader.ts'
import type { DecidedLease, Settlement, WorkerCall } from './round.ts'

export interface JobRequest extends WorkerCall {
  /** Maximum size of the response. A single job may exceed it. */
  readonly maxBytes: number
  /** The deadline (monotonic) of the long poll. */
  readonly deadlineMs: number
  readonly isOrdered: boolean
  /** If this request creates the queue, the existing records are skipped. */
  readonly fromEnd: boolean
  /** The worker is stopping. Its long polls are completed first, because they would otherwise lease the jobs that it releases. */
  readonly isLeaving?: boolean
  /** The worker receives whole batches from the log and extracts its records itself. */
  readonly takesBatches?: boolean
  /** Allows exceeding `wanted.max` to include the rest of a batch, which would otherwise be sent again. */
  readonly takesRest?: boolean
  /** Throws if the worker is not authorized. Called repeatedly, because a permission can be revoked while the request waits. */
  readonly check: () => void
}

export interface DeliveredJob {
  readonly attempt: number
  readonly leaseMs: number
  readonly record: RecordView
  /** The job may be crashing its workers, and is the only job in the response: see `attempts.ts`. */
  readonly isSuspect: boolean
  /** A retry would dead-letter the job. Undefined: unknown. */
  readonly isLast?: boolean | undefined
}

export interface JobResponse {
  readonly jobs: readonly DeliveredJob[]
  /** With `takesBatches`, replaces `jobs`: the records in `batches` that are leased to the worker. */
  readonly leased?: readonly DecidedLease[]
  readonly batches?: readonly Buffer[]
  /** The size of the records. */
  readonly bytes: number
  /** Settlements that had no effect, because the worker no longer holds the lease. */
  readonly lost: readonly Settlement[]
  /** How long the request waited on this node. The leases count from the end of that time. */
  readonly waitedMs: number
  /** A problem with the configuration of the workers. */
  readonly warning?: string | undefined
}

/** False for a call that only requests jobs. */
export function changesQueue({ settlements, retryNow }: WorkerCall): boolean {
  return settlements.length > 0 || retryNow === true
}
