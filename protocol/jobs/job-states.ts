/** The states of a job, and the errors for those without a result. */
import { type ErrorCode, TidemarkError } from '../errors.ts'

/** Indexed by the number of the `JobState` in `jobs.proto`. */
export const JOB_STATE_NAMES = [
  'unknown',
  'waiting',
  'delayed',
  'running',
  'completed',
  'failed',
  'cancelled',
  'expired',
  'finished',
  'superseded',
] as const

export type JobStateName = (typeof JOB_STATE_NAMES)[number]

/** Whether a job in this state will not change again, unless it is retried or redriven, or its queue is reset. */
export function isFinalState(state: JobStateName): boolean {
  return JOB_STATE_NAMES.indexOf(state) >= JOB_STATE_NAMES.indexOf('completed')
}

/** A failed attempt of an unfinished job. See `jobs.proto`. */
export interface JobError {
  readonly attempt: number
  readonly failedMs: number
  readonly reason: string
}

const NO_RESULT: Partial<Record<JobStateName, readonly [code: ErrorCode, summary: string]>> = {
  unknown: ['UNKNOWN_JOB', 'does not exist'],
  failed: ['JOB_FAILED', 'has failed'],
  cancelled: ['JOB_CANCELLED', 'was cancelled'],
  superseded: ['JOB_SUPERSEDED', 'was replaced by a newer job with the same key'],
  expired: ['RESULT_EXPIRED', 'has no result any more'],
  finished: ['RESULT_NOT_RECORDED', 'has no result'],
}

/** A job's id, or its position. */
export type NamedJob = string | { readonly topic: string; readonly partition: number; readonly offset: number }

export function nameOfJob(job: NamedJob): string {
  return typeof job === 'string' ? job : `${job.topic}-${job.partition} at offset ${job.offset}`
}

interface Explained {
  readonly reason: string
  readonly cause?: { readonly id: string; readonly reason: string } | undefined
}

/** A job's reason, followed by the original error if a dependency has caused its failure. */
export function reasonWithCause({ reason, cause }: Explained): string {
  if (cause === undefined) return reason
  return reason + (reason.includes(cause.id) ? '' : `, because ${cause.id} has failed`) + (cause.reason && `: ${cause.reason}`)
}

/** The error for a job that will never have a result. Undefined if it has completed or still can. */
export function missingResultError(job: NamedJob, status: Explained & { readonly state: JobStateName }): TidemarkError | undefined {
  const [{ state }, reason] = [status, reasonWithCause(status)]
  const [code, summary] = NO_RESULT[state] ?? []
  const why = state === 'unknown' && reason === '' ? 'the partition ends before it' : reason
  return code && new TidemarkError(code, `the job ${nameOfJob(job)} ${summary}${why === '' ? '' : `: ${why}`}`)
}
