/** Queues and their jobs. */
import type { PurgeQueuesRequest, PurgeQueuesResponse } from '../../protocol/gen/tidemark/v1/queues.ts'
import { audited } from '../access/audit/audited.ts'
import type { RequestContext } from '../access/request-context.ts'
import { group, topic } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import { invalidRequest } from '../limits/request-checks.ts'
import { COMPLETE_PURGE, QUEUE_DELETION, QUEUE_FILTER_CHANGE, QUEUE_PURGE, QUEUE_RESET } from '../queues/audit-changes.ts'
import { describeQueues } from '../queues/operations/describe-queues.ts'
import { freePurged } from '../queues/operations/free-dedupe.ts'
import { purgeQueues } from '../queues/operations/purge-queues.ts'
import { deleteQueue, resetQueue, setQueueFilter } from '../queues/operations/reset-queues.ts'
import type { MethodTable } from '../records/method.ts'
import { purgeCompletely } from '../schedules/operations/complete-purge.ts'
import { coded, same } from './coded.ts'
import { decodeResetRequest, encodePurgeResults, encodeQueueDescriptions } from './queue-codec.ts'
import { toErrorDetail } from '../../protocol/grpc/error-wire.ts'
import type { RerunJobResponse } from '../../protocol/gen/tidemark/v1/jobs.ts'
import { JOB_CANCELLATION, JOB_RETRY, JOB_RUN_NOW } from '../queues/audit-changes.ts'
import { prepareJobs } from '../queues/operations/job-dependencies.ts'
import { cancelJob, describeJobs } from '../queues/operations/job-status.ts'
import { type Rerun, retryJob, runJobNow } from '../queues/operations/rerun-job.ts'
import { encodeJobStatus } from './jobs-codec.ts'

export const QUEUE_METHODS: MethodTable<Broker, 'Queues' | 'Jobs'> = {
  'Queues/DescribeQueues': {
    permissions: [group('describe'), topic('describe')],
    run: coded(same, describeQueues, encodeQueueDescriptions),
  },
  'Queues/PeekJobs': { permissions: [group('describe'), topic('read')] },
  'Queues/PurgeQueues': { permissions: [group('delete'), topic('read')], run: purge },
  'Queues/ResetQueue': {
    permissions: [group('delete'), topic('read')],
    run: coded(
      decodeResetRequest,
      (context, broker, request) =>
        'filter' in request
          ? audited(setQueueFilter, QUEUE_FILTER_CHANGE)(context, broker, request).then(() => [])
          : audited(resetQueue, QUEUE_RESET)(context, broker, request),
      (partitions) => ({ partitions }),
    ),
  },
  'Queues/DeleteQueue': { permissions: [group('delete'), topic('read')], audit: QUEUE_DELETION, run: deleteQueue },
  'Queues/Work': { permissions: [group('read'), topic('read')] },
  'Queues/WorkStream': { permissions: [group('read'), topic('read')] },
  'Jobs/DescribeJobs': {
    permissions: [group('describe'), topic('read')],
    run: coded(same, describeJobs, (jobs) => ({ jobs: jobs.map(encodeJobStatus) })),
  },
  'Jobs/PrepareJobs': {
    permissions: [topic('write')],
    run: coded(same, prepareJobs, ({ errors, delayed, ...prepared }) => ({
      ...prepared,
      refused: Array.from(errors, ([id, error]) => ({ id, error: toErrorDetail(error) })),
      delayed: [...delayed],
    })),
  },
  'Jobs/CancelJob': {
    permissions: [group('read'), topic('read')],
    run: coded(same, audited(cancelJob, JOB_CANCELLATION), (job, { freeDedupe }) => ({ job: encodeJobStatus(job), freeDedupe })),
  },
  'Jobs/RetryJob': { permissions: [group('read'), topic('read')], run: coded(same, audited(retryJob, JOB_RETRY), encodeRerun) },
  'Jobs/RunJobNow': { permissions: [group('read'), topic('read')], run: coded(same, audited(runJobNow, JOB_RUN_NOW), encodeRerun) },
}

async function purge(context: RequestContext, broker: Broker, request: PurgeQueuesRequest): Promise<PurgeQueuesResponse> {
  const { topic, group, freeDedupe } = request
  if (freeDedupe !== true) return purgeJobs(context, broker, request)
  const response = await purgeJobs(context, broker, request)
  for (const { partition, error } of response.partitions) if (error === undefined) await freePurged(broker, { topic, group, partition })
  return { ...response, freeDedupe }
}

async function purgeJobs(context: RequestContext, broker: Broker, request: PurgeQueuesRequest): Promise<PurgeQueuesResponse> {
  if (request.complete !== true) return encodePurgeResults(await audited(purgeQueues, QUEUE_PURGE)(context, broker, request))
  if (request.partitions.length > 0) throw invalidRequest('a complete purge applies to all partitions, so partitions must be empty')
  const result = await audited(purgeCompletely, COMPLETE_PURGE)(context, broker, request)
  return { ...result, ...encodePurgeResults(result.partitions) }
}

function encodeRerun({ job, applied }: Rerun): RerunJobResponse {
  return { job: encodeJobStatus(job), applied }
}
