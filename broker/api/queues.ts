/** Queues and their jobs. */
import type { RerunJobResponse } from '../../protocol/gen/tidemark/v1/jobs.ts'
import type { PurgeQueuesRequest, PurgeQueuesResponse } from '../../protocol/gen/tidemark/v1/queues.ts'
import { toErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { audited } from '../access/audit/audited.ts'
import type { RequestContext } from '../access/request-context.ts'
import { group, topic } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import { invalidRequest } from '../limits/request-checks.ts'
import {
  COMPLETE_PURGE,
  JOB_CANCELLATION,
  JOB_RETRY,
  JOB_RUN_NOW,
  QUEUE_DELETION,
  QUEUE_PURGE,
  QUEUE_RESET,
} from '../queues/audit-changes.ts'
import { reserveJobIds } from '../queues/operations/custom-ids.ts'
import { describeQueues } from '../queues/operations/describe-queues.ts'
import { findJobs } from '../queues/operations/find-jobs.ts'
import { freePurged } from '../queues/operations/free-dedupe.ts'
import { prepareJobs } from '../queues/operations/job-dependencies.ts'
import { cancelJob, describeJobs } from '../queues/operations/job-status.ts'
import { purgeQueues } from '../queues/operations/purge-queues.ts'
import { type Rerun, retryJob, runJobNow } from '../queues/operations/rerun-job.ts'
import { deleteQueue, resetQueue } from '../queues/operations/reset-queues.ts'
import { encodeJobStatus } from '../queues/status/status-codec.ts'
import type { MethodTable, Sent } from '../records/method.ts'
import { purgeCompletely } from '../schedules/operations/complete-purge.ts'
import { listDelayedRecords } from '../schedules/operations/delayed-admin.ts'

export const QUEUE_METHODS: MethodTable<Broker, 'Queues' | 'Jobs'> = {
  'Queues/DescribeQueues': {
    permissions: [group('describe'), topic('describe')],
    run: async (...call) => ({ queues: await describeQueues(...call) }),
  },
  'Queues/PeekJobs': { permissions: [group('describe'), topic('read')] },
  'Queues/FindJobs': {
    permissions: [group('describe'), topic('read')],
    run: (context, broker, request) => findJobs(context, broker, request, (page) => listDelayedRecords(context, broker, page)),
  },
  'Queues/PurgeQueues': { permissions: [group('delete'), topic('read')], run: purge },
  'Queues/ResetQueue': { permissions: [group('delete'), topic('read')], audit: QUEUE_RESET, run: resetQueue },
  'Queues/DeleteQueue': { permissions: [group('delete'), topic('read')], audit: QUEUE_DELETION, run: deleteQueue },
  'Queues/Work': { permissions: [group('read'), topic('read')] },
  'Queues/WorkStream': { permissions: [group('read'), topic('read')] },
  'Jobs/DescribeJobs': {
    permissions: [group('describe'), topic('read')],
    run: async (...call) => ({ jobs: (await describeJobs(...call)).map(encodeJobStatus) }),
  },
  'Jobs/PrepareJobs': {
    permissions: [topic('write')],
    run: async (...call) => {
      const { errors, generatedIds, ...prepared } = await prepareJobs(...call)
      const refused = Array.from(errors, ([id, error]) => ({ id, error: toErrorDetail(error) }))
      return { ...prepared, refused, delayed: [], generatedIds: Object.fromEntries(generatedIds) }
    },
  },
  'Jobs/ReserveJobIds': { permissions: [topic('write')], run: async (...call) => ({ taken: await reserveJobIds(...call) }) },
  'Jobs/CancelJob': {
    permissions: [group('read'), topic('read')],
    run: async (context, broker, request) => {
      const job = await audited(cancelJob, JOB_CANCELLATION)(context, broker, request)
      return { job: encodeJobStatus(job), freeDedupe: request.freeDedupe }
    },
  },
  'Jobs/RetryJob': {
    permissions: [group('read'), topic('read')],
    run: (...call) => audited(retryJob, JOB_RETRY)(...call).then(encodeRerun),
  },
  'Jobs/RunJobNow': {
    permissions: [group('read'), topic('read')],
    run: (...call) => audited(runJobNow, JOB_RUN_NOW)(...call).then(encodeRerun),
  },
}

async function purge(context: RequestContext, broker: Broker, request: PurgeQueuesRequest): Promise<PurgeQueuesResponse> {
  const { topic, group, complete, freeDedupe } = request
  if (complete === true && request.partitions.length > 0)
    throw invalidRequest('a complete purge applies to all partitions, so partitions must be empty')
  const { partitions, ...delayed } =
    complete === true
      ? await audited(purgeCompletely, COMPLETE_PURGE)(context, broker, request)
      : { partitions: await audited(purgeQueues, QUEUE_PURGE)(context, broker, request) }
  if (freeDedupe === true)
    for (const { partition, error } of partitions) if (error === undefined) await freePurged(broker, { topic, group, partition })
  return { ...delayed, freeDedupe, partitions: partitions.map((result) => ({ ...result, error: toErrorDetail(result.error) })) }
}

function encodeRerun({ job, applied }: Rerun): Sent<RerunJobResponse> {
  return { job: encodeJobStatus(job), applied }
}
