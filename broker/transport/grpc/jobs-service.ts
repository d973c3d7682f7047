/** The `Jobs` service. */
import { toErrorDetail } from '../../../protocol/error-wire.ts'
import type { JobsServer } from '../../../protocol/gen/tidemark/v1/jobs.ts'
import { audited } from '../../access/audit/audited.ts'
import type { Broker } from '../../broker.ts'
import { JOB_CANCELLATION } from '../../queues/audit-changes.ts'
import { prepareJobs } from '../../queues/operations/job-dependencies.ts'
import { cancelJob, describeJobs } from '../../queues/operations/job-status.ts'
import { handlersFor, same } from './calls.ts'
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
    cancelJob: handle(same, audited(cancelJob, JOB_CANCELLATION), (job) => ({ job: encodeJobStatus(job) })),
  }
}
