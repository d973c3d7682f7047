/** The `Jobs` service. */
import { toErrorDetail } from '../../../../protocol/grpc/error-wire.ts'
import { type JobsServer, type RerunJobResponse } from '../../../../protocol/gen/tidemark/v1/jobs.ts'
import { audited } from '../../../access/audit/audited.ts'
import type { Broker } from '../../../broker.ts'
import { JOB_CANCELLATION, JOB_RETRY, JOB_RUN_NOW } from '../../../queues/audit-changes.ts'
import { prepareJobs } from '../../../queues/operations/job-dependencies.ts'
import { cancelJob, describeJobs } from '../../../queues/operations/job-status.ts'
import { type Rerun, retryJob, runJobNow } from '../../../queues/operations/rerun-job.ts'
import { handlersFor, same } from '../calls.ts'
import { encodeJobStatus } from './jobs-codec.ts'

export function createJobsService(broker: Broker): JobsServer {
  const handle = handlersFor(broker)
  return {
    describeJobs: handle(same, describeJobs, (jobs) => ({ jobs: jobs.map(encodeJobStatus) })),
    prepareJobs: handle(same, prepareJobs, ({ errors, delayed, ...prepared }) => ({
      ...prepared,
      refused: Array.from(errors, ([id, error]) => ({ id, error: toErrorDetail(error) })),
      delayed: [...delayed],
    })),
    cancelJob: handle(same, audited(cancelJob, JOB_CANCELLATION), (job, { freeDedupe }) => ({ job: encodeJobStatus(job), freeDedupe })),
    retryJob: handle(same, audited(retryJob, JOB_RETRY), encodeRerun),
    runJobNow: handle(same, audited(runJobNow, JOB_RUN_NOW), encodeRerun),
  }
}

function encodeRerun({ job, applied }: Rerun): RerunJobResponse {
  return { job: encodeJobStatus(job), applied }
}
