/** Converts between the messages of the `Jobs` service and the types of its operations. */
import type { JobState, JobStatus as JobStatusMessage } from '../../protocol/gen/tidemark/v1/jobs.ts'
import type { JobStatus } from '../queues/status/job-status.ts'
import { JOB_STATE_NAMES } from '../../protocol/jobs/job-states.ts'

export function encodeJobStatus({ state, result, duplicateOf, waitingFor, errors, ...job }: JobStatus): JobStatusMessage {
  return {
    ...job,
    state: JOB_STATE_NAMES.indexOf(state) as JobState,
    result: result ?? undefined,
    duplicateOf,
    waitingFor: waitingFor && { ids: [...waitingFor] },
    errors: errors && { errors: [...errors] },
  }
}

export function decodeJobStatus({ state, result, ...job }: JobStatusMessage): JobStatus {
  return {
    ...job,
    state: JOB_STATE_NAMES[state] ?? 'finished',
    result: result ?? null,
    waitingFor: job.waitingFor?.ids,
    errors: job.errors?.errors,
  }
}
