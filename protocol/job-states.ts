/** The names of job states, indexed by the number of their `JobState` in `jobs.proto`. */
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
] as const

export type JobStateName = (typeof JOB_STATE_NAMES)[number]

/** Whether a job in this state will not change again, unless its queue is reset. */
export function isFinalState(state: JobStateName): boolean {
  return JOB_STATE_NAMES.indexOf(state) >= JOB_STATE_NAMES.indexOf('completed')
}
