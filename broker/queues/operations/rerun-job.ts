/** Retries a failed job, or ends the delay of one. Any node handles a request, and calls the coordinators. */
import { TidemarkError, withOutcome } from '../../../protocol/errors.ts'
import type { RerunJobRequest } from '../../../protocol/gen/tidemark/v1/jobs.ts'
import { parseCustomId } from '../../../protocol/jobs/custom-ids.ts'
import { parseJobId } from '../../../protocol/jobs/job-ids.ts'
import { missingResultError, nameOfJob } from '../../../protocol/jobs/job-states.ts'
import { authorize } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { placeOf, type QueuePlace, selectionOf } from '../status/job-queries.ts'
import type { JobStatus } from '../status/job-status.ts'
import { resolveIds, UNKNOWN_ID } from './custom-ids.ts'
import { checkIds, type JobStatusDeps } from './job-status.ts'
import { workPermissions } from './queues.ts'

export interface Rerun {
  readonly job: JobStatus
  readonly applied: boolean
}

export async function retryJob(context: RequestContext, broker: JobStatusDeps, given: RerunJobRequest): Promise<Rerun> {
  const request = await checked(context, broker, given)
  // Each attempt is about the same failure, so that a job that fails again at once is not retried twice.
  let { failedMs } = request
  const isDue = ({ state, finishedMs }: JobStatus): boolean => state === 'failed' && finishedMs === (failedMs ??= finishedMs)
  return rerun(context, broker, request, isDue, async (place, job) => {
    const [refusal] = await broker.queues.retries.retry(place, [job], false)
    // A concurrent request may have retried the job, and resolved its dead letter.
    if (refusal !== undefined && isDue(await describeOne(broker, request)))
      throw invalidRequest(`the job ${nameOfJob(given.id ?? given)} cannot be retried: ${refusal.reason}`, 'JOB_FAILED')
  })
}

export async function runJobNow(context: RequestContext, broker: JobStatusDeps, given: RerunJobRequest): Promise<Rerun> {
  const request = await checked(context, broker, given)
  let firstAttempts: number | undefined
  const isDue = ({ state, attempts }: JobStatus): boolean => state === 'delayed' && attempts === (firstAttempts ??= attempts)
  return rerun(context, broker, request, isDue, async ({ source, queueId }, { offset, attempts }) => {
    if (attempts > 0) return broker.queues.retries.requestBackoffEnd({ ...queueId, offset, attempts })
    context.access.check('write', 'topic', source.name)
    const { schedules } = broker
    await schedules.findJob({ topic: source.name, topicId: source.topicId, token: parseJobId(request.id).token, delivers: true })
  })
}

/** Checks the request, and replaces a custom id with the generated one. */
async function checked(context: RequestContext, broker: JobStatusDeps, request: RerunJobRequest): Promise<RerunJobRequest> {
  broker.checkServing()
  authorize(context.access, workPermissions(request))
  checkIds(request, request.id === undefined ? [] : [request.id])
  const custom = parseCustomId(request.id)
  if (custom === undefined) return request
  const [id] = await resolveIds(context, broker, [custom])
  if (id !== undefined) return { ...request, partition: parseJobId(id).partition, id }
  throw withOutcome(missingResultError(request.id as string, { state: 'unknown', reason: UNKNOWN_ID }) as TidemarkError, 'failed')
}

/** Calls `change` for the job for which the request's id stands, if `isDue`. */
async function rerun(
  context: RequestContext,
  broker: JobStatusDeps,
  request: RerunJobRequest,
  isDue: (job: JobStatus) => boolean,
  change: (place: QueuePlace, job: JobStatus) => Promise<void>,
): Promise<Rerun> {
  const { router } = broker
  let applied = false
  const attempt = async (): Promise<Rerun> => {
    broker.checkServing()
    authorize(context.access, workPermissions(request))
    await broker.catchUp.ensureTopics([request.topic])
    const job = await describeOne(broker, request)
    if (!isDue(job)) return { job, applied }
    const { partition, offset } = job.duplicateOf ?? { ...request, offset: job.offset }
    applied = true
    await change(await placeOf(broker, { ...request, partition }), { ...job, offset })
    return { job: await describeOne(broker, request), applied }
  }
  return router.retry(context, router.failoverMs, attempt).catch((caught: unknown) => {
    const error = TidemarkError.from(caught)
    throw applied && error.retriable ? withOutcome(error, 'indeterminate') : error
  })
}

async function describeOne({ queues }: JobStatusDeps, request: RerunJobRequest): Promise<JobStatus> {
  const [job] = (await queues.jobs.describeNow(request, selectionOf(request))) as [JobStatus]
  if (job.state === 'unknown') throw withOutcome(missingResultError(request.id ?? request, job) as TidemarkError, 'failed')
  return job
}
