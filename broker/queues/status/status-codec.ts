/** Converts between the message and the type of a job's status, also for the calls that return one from another node. */
import type {
  CancelJobRequest,
  DescribeJobsRequest,
  JobState,
  JobStatus as JobStatusMessage,
} from '../../../protocol/gen/tidemark/v1/jobs.ts'
import type { Sent } from '../../records/method.ts'
import type { RemoteNode } from '../../records/remote-node.ts'
import type { JobStatus } from './job-status.ts'
import { JOB_STATE_NAMES } from '../../../protocol/jobs/job-states.ts'

export function encodeJobStatus({ state, result, duplicateOf, waitingFor, errors, ...job }: JobStatus): Sent<JobStatusMessage> {
  return {
    ...job,
    state: JOB_STATE_NAMES.indexOf(state) as JobState,
    result: result ?? undefined,
    duplicateOf,
    waitingFor: waitingFor && { ids: waitingFor },
    errors: errors && { errors },
  }
}

export async function describeJobsOn(node: RemoteNode, request: Sent<DescribeJobsRequest>): Promise<JobStatus[]> {
  return (await node.call('Jobs/DescribeJobs', request)).jobs.map(decodeJobStatus)
}

export async function cancelJobOn(node: RemoteNode, request: CancelJobRequest): Promise<JobStatus> {
  return decodeJobStatus((await node.call('Jobs/CancelJob', request)).job as JobStatusMessage)
}

function decodeJobStatus({ state, result, ...job }: JobStatusMessage): JobStatus {
  return {
    ...job,
    state: JOB_STATE_NAMES[state] ?? 'finished',
    result: result ?? null,
    waitingFor: job.waitingFor?.ids,
    errors: job.errors?.errors,
  }
}
