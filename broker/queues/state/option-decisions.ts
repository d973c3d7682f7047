/** The state changes that job options cause: at admission, when a job is overdue, and when its dependencies have finished. Pure. */
import { isoOf } from '../../../protocol/text/times.ts'
import { afterReject } from './attempts.ts'
import { Draft } from './draft.ts'
import { supersedeReturned } from '../limits/latest.ts'
import type { Job, QueueRecord, QueueState } from './queue-state.ts'
import type { CausingJob } from '../retries/failure-causes.ts'
import { formatRetryInfo } from '../retries/retry-info.ts'
import type { FirstJob } from '../deduplication/claim-table.ts'
import { expiryOf, isBlocked, type StoredOptions } from './option-state.ts'

/** The maximum number of jobs in one decision. Each may be in another block, and all changed blocks must fit into one batch. */
export const DECIDED_JOBS_MAX = 500

/** The options that the partition leader has read from a record. */
export interface ScannedOptions extends Omit<StoredOptions, 'blockedSinceMs' | 'firstAttempt' | 'isAhead'> {
  readonly hasDependencies: boolean
  /** If set, the job is dead-lettered with this reason. */
  readonly problem?: string | undefined
  readonly duplicateOf: FirstJob | undefined
}

/** Finishes a record that does not become a job, because it was cancelled in advance or is a duplicate. Returns false for any other. */
export function finishUnadmitted(draft: Draft, offset: number, options: ScannedOptions | undefined): boolean {
  if (options === undefined) return false
  const { token, duplicateOf } = options
  const cancelledMs = draft.takeCancellation(token)
  const outcome = { offset, attempts: 0, result: null, token: token || undefined }
  if (cancelledMs !== undefined) draft.addOutcome({ ...outcome, state: 'cancelled', finishedMs: cancelledMs, reason: '' })
  else if (duplicateOf === undefined) return false
  else {
    const reason = `${duplicateOf.partition}-${duplicateOf.offset}-${duplicateOf.tokenHash}`
    draft.addOutcome({ ...outcome, state: 'duplicate', finishedMs: draft.nowMs, reason })
  }
  draft.totals[cancelledMs === undefined ? 'duplicates' : 'cancelled']++
  return true
}

/** Applies a record's options to its new job. */
export function withOptions(draft: Draft, job: Job, scanned: ScannedOptions | undefined, isAhead = false): Job {
  if (scanned === undefined) return job
  const { token, expiresMs, dropsOverdue, hasDependencies, problem, priority } = scanned
  // Any job with a token can become a dependency, itself or through a duplicate, so its outcome must be stored.
  draft.keepsResults ||= token !== ''
  const options = { token, expiresMs, dropsOverdue, blockedSinceMs: hasDependencies ? Math.max(1, draft.nowMs) : 0 }
  const admitted = { ...job, options: priority === undefined ? options : { ...options, priority, ...(isAhead && { isAhead }) } }
  return problem === undefined ? admitted : afterReject(admitted, draft.nowMs, problem)
}

/** Dead-letters or drops the jobs that have not started by their expiry time. */
export function finishOverdue(state: QueueState, draft: Draft, nowMs: number): void {
  let count = 0
  state.options.expiring.take(
    (expiresMs) => expiresMs <= nowMs && count < DECIDED_JOBS_MAX,
    (offset, expiresMs) => {
      if (expiryOf(state.job(offset)) !== expiresMs) return 'forget'
      const job = draft.job(offset)
      if (job === undefined || expiryOf(job) !== expiresMs) return 'keep'
      const reason = `overdue: the job had not started when it expired at ${isoOf(expiresMs)}`
      count++
      if (job.options?.dropsOverdue === true) {
        if (draft.keepsResults)
          draft.addOutcome({
            offset,
            state: 'failed',
            attempts: 0,
            finishedMs: nowMs,
            result: null,
            reason,
            retryInfo: formatRetryInfo(job),
          })
        draft.set(offset, undefined)
        draft.totals.overdue++
      } else draft.set(offset, afterReject(job, nowMs, reason))
      return 'keep'
    },
  )
}

/** The end of a job's wait for its dependencies. */
export interface Verdict {
  readonly offset: number
  /** Identifies the job. After a reset or a truncation, the offset can have another one. */
  readonly options: StoredOptions
  /** Why the job fails. Undefined if it may run. */
  readonly reason: string | undefined
  /** The failed job whose retry resumes this one. */
  readonly cause?: CausingJob | undefined
}

const NOT_RESUMED = '; this job must be retried separately, because too many others have failed'

/** `causesMax` is the number of failure causes that the queue may store. If it is 0, the cluster does not support them. */
export function unblock(state: QueueState, verdicts: readonly Verdict[], nowMs: number, causesMax = 0): readonly QueueRecord[] {
  if (state.isGone) return []
  const draft = new Draft(state)
  const causes: QueueRecord[] = []
  for (const { offset, options, reason, cause } of verdicts) {
    const job = draft.job(offset)
    if (job?.options !== options || !isBlocked(job)) continue
    const canResume = cause !== undefined && draft.keepsResults && causesMax > 0
    const hasRoom = state.options.causes.size + causes.length < causesMax
    if (canResume && hasRoom) causes.push({ kind: 'cause', ...state.queueId, offset, value: { ...cause, failedMs: nowMs } })
    if (reason === undefined) draft.set(offset, { ...job, options: { ...options, blockedSinceMs: 0 } })
    else draft.set(offset, afterReject(job, nowMs, canResume && !hasRoom ? reason + NOT_RESUMED : reason))
  }
  supersedeReturned(draft)
  return [...draft.records(), ...causes]
}
