/** The status, result and cancellation of individual jobs. Any node handles a request, and forwards it to the queue's coordinator. */
import { TidemarkError, withOutcome } from '../../../protocol/errors.ts'
import { type CustomRef, parseCustomId, queueRefOf } from '../../../protocol/jobs/custom-ids.ts'
import { parseJobId } from '../../../protocol/jobs/job-ids.ts'
import { DESCRIBED_JOBS_MAX } from '../../../protocol/jobs/job-results.ts'
import { missingResultError } from '../../../protocol/jobs/job-states.ts'
import { type Access, authorize, type Permission } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { checkCount, invalidRequest } from '../../limits/request-checks.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import { LONG_POLL_GRACE_MS } from '../../records/router.ts'
import { mayReadQueue } from '../leader/leader-options.ts'
import {
  type CancelJobRequest,
  checkNotDeleted,
  type DescribeJobsRequest,
  type OneJobRequest,
  placeOf,
  type QueuePartition,
} from '../status/job-queries.ts'
import { hasEnded, type JobStatus, plainStatus } from '../status/job-status.ts'
import { cancelJobOn, describeJobsOn } from '../status/status-codec.ts'
import { freeId, jobsWithId, resolveIds, UNKNOWN_ID } from './custom-ids.ts'
import { type FindDuplicatesDeps, findDuplicates } from './find-duplicates.ts'
import { freeDedupeOf } from './free-dedupe.ts'
import { withDependencies } from './job-dependencies.ts'
import { workPermissions } from './queues.ts'
import { checkQueueGroup, type UnknownGroupDeps } from './unknown-group.ts'

export type JobStatusDeps = Pick<PartitionServices, 'checkServing' | 'config' | 'quotas'> & UnknownGroupDeps & FindDuplicatesDeps

const CANCEL_TIMEOUT_MS = 15_000

export function describePermissions({ group, topic }: Pick<QueuePartition, 'group' | 'topic'>): readonly Permission[] {
  return [
    ['describe', 'group', group],
    ['read', 'topic', topic],
  ]
}

/** Returns the status of jobs, waiting up to `maxWaitMs` for one to finish. Omits jobs whose results do not fit into one response. */
export async function describeJobs(
  context: RequestContext,
  broker: JobStatusDeps,
  request: DescribeJobsRequest,
): Promise<readonly JobStatus[]> {
  const { router, queues, quotas, runtime, config } = broker
  const permissions = describePermissions(request)
  broker.checkServing()
  authorize(context.access, permissions)
  const ids = request.byId?.ids ?? []
  const count = request.offsets.length + ids.length
  checkCount('offsets', count, request.listsDependencies === true ? 1 : DESCRIBED_JOBS_MAX)
  checkIds(request, ids)
  if (count === 0) return []
  const custom = ids.map(parseCustomId).find((ref) => ref !== undefined)
  if (custom !== undefined) {
    if (count > 1) throw invalidRequest('a custom id must be the only job of its request')
    const [id] = await resolveIds(context, broker, [custom])
    if (id === undefined) return [{ ...plainStatus(0, 'unknown'), id: ids[0], reason: UNKNOWN_ID }]
    return describeJobs(context, broker, { ...request, partition: parseJobId(id).partition, byId: { ids: [id] } })
  }
  await broker.catchUp.ensureTopics([request.topic])
  const query = await placeOf(broker, request)
  const check = (): void => {
    broker.checkServing()
    authorize(context.access, permissions)
    checkNotDeleted(broker, query)
  }
  const waitMs = Math.min(request.maxWaitMs, config.limits.fetchMaxWaitMs)
  const untilMs = runtime.clock.monotonic() + waitMs
  const local = async (): Promise<readonly JobStatus[]> => {
    if (quotas.readableBytes(context) === 0) {
      quotas.recordThrottled()
      const retryAfterMs = quotas.waitMs('consumer_byte_rate', context)
      throw new TidemarkError('BUSY', 'the client has exceeded its consumer_byte_rate quota', { retryAfterMs })
    }
    let jobs = await queues.jobs.describe(query, request, { untilMs, signal: context.signal, check })
    jobs = jobs.map((job) => visibleTo(context.access, job))
    const bytes = jobs.reduce((sum, { result }) => sum + (result?.length ?? 0), 0)
    quotas.count('consumer_byte_rate', context, bytes)
    if (request.finishedOnly) return jobs.filter((job) => hasEnded(job) || (request.omitsResults === true && job.duplicateOf !== undefined))
    if (request.listsDependencies === true) jobs = await Promise.all(jobs.map((job) => withDependencies(context, broker, query, job)))
    if (request.omitsResults === true) return jobs
    const warning = await checkQueueGroup(context.access, broker, query, request.offsets.length === 0)
    return warning === undefined ? jobs : jobs.map((job) => ({ ...job, warning }))
  }
  return router.toLeader(context, await queues.coordinatorOf(query.queueId), {
    kind: 'read',
    permissions,
    timeoutMs: waitMs + LONG_POLL_GRACE_MS,
    retryMs: waitMs + router.failoverMs,
    local,
    remote: (node) => {
      check()
      return describeJobsOn(node, { ...request, maxWaitMs: Math.max(0, Math.ceil(untilMs - runtime.clock.monotonic())) })
    },
  })
}

/** Cancels a job and its duplicates unless it has finished, and returns its status without its result. */
export async function cancelJob(
  context: RequestContext,
  broker: JobStatusDeps,
  { freeDedupe = false, ...request }: CancelJobRequest,
): Promise<JobStatus> {
  const { router } = broker
  broker.checkServing()
  authorize(context.access, workPermissions(request))
  checkIds(request, request.id === undefined ? [] : [request.id])
  await broker.catchUp.ensureTopics([request.topic])
  const custom = parseCustomId(request.id)
  await placeOf(broker, custom === undefined ? request : { ...request, partition: 0 })
  context.access.checkCompanion('results', request)
  if (custom !== undefined) return cancelByCustomId(context, broker, custom, request.id as string, freeDedupe)
  const duplicates = context.isForwarded
    ? []
    : await router.retry(context, router.failoverMs, () => findDuplicates(broker, request, freeDedupe))
  // The job itself is last, so that a repeated call continues an interrupted one, but never cancels a later replacement.
  for (const duplicate of duplicates) {
    const other = await cancelOne(context, broker, duplicate, freeDedupe)
    if (other.state !== 'cancelled' && !(freeDedupe && other.state === 'failed'))
      return {
        ...other,
        id: request.id,
        offset: request.offset,
        duplicateOf: other.duplicateOf ?? { partition: duplicate.partition, offset: other.offset },
      }
  }
  return cancelOne(context, broker, request, freeDedupe)
}

/** Concurrent adds can write several jobs with one id, and the queue may not have decided yet which of them runs. */
async function cancelByCustomId(
  context: RequestContext,
  broker: JobStatusDeps,
  ref: CustomRef,
  id: string,
  frees: boolean,
): Promise<JobStatus> {
  const { router } = broker
  const { id: own, rivals, isClaimed, exists } = await jobsWithId(context, broker, ref)
  if (own === undefined || !exists)
    throw withOutcome(missingResultError(id, { state: 'unknown', reason: UNKNOWN_ID }) as TidemarkError, 'failed')
  let job!: JobStatus
  // After a claim, the rivals are duplicates. They matter only if the id is freed.
  const ordered = isClaimed ? [own, ...(frees ? rivals : [])] : [...rivals, own]
  for (const one of ordered) {
    const status = await cancelOne(context, broker, { ...parseJobId(one), offset: 0, id: one, evenIfUnwritten: one !== own }, false)
    if (status.state !== 'cancelled' && !(frees && status.state === 'failed')) return status
    if (one === own) job = status
  }
  // The job itself is last, so that a repeated call finds the others.
  for (const one of frees ? [...rivals, own] : [])
    await router.retry(context, router.failoverMs, () => freeId(broker, ref, parseJobId(one).token)).catch(indeterminate)
  return job
}

function indeterminate(error: unknown): never {
  throw withOutcome(TidemarkError.from(error), 'indeterminate')
}

async function cancelOne(context: RequestContext, broker: JobStatusDeps, request: OneJobRequest, freeDedupe: boolean): Promise<JobStatus> {
  const { router, queues } = broker
  const permissions = workPermissions(request)
  const query = await placeOf(broker, request)
  const job = await router.toLeader<JobStatus>(context, await queues.coordinatorOf(query.queueId), {
    kind: 'idempotent',
    permissions,
    timeoutMs: CANCEL_TIMEOUT_MS,
    retryMs: router.failoverMs,
    local: async () => {
      const warning = await checkQueueGroup(context.access, broker, query, request.id !== undefined)
      return { ...visibleTo(context.access, await queues.jobs.cancel(query, request)), result: null, warning }
    },
    remote: (node) => cancelJobOn(node, request),
  })
  if (freeDedupe && (job.state === 'cancelled' || job.state === 'failed'))
    await router.retry(context, router.failoverMs, () => freeDedupeOf(broker, request, job)).catch(indeterminate)
  return job
}

function visibleTo(access: Access, job: JobStatus): JobStatus {
  return job.cause === undefined || mayReadQueue(access, parseJobId(job.cause.id)) ? job : { ...job, cause: undefined }
}

export function checkIds({ topic, group, partition }: QueuePartition, ids: readonly string[]): void {
  for (const id of ids) {
    const job = queueRefOf(id)
    if (job.topic !== topic || job.group !== group || (job.partition ?? partition) !== partition)
      throw invalidRequest(`the job ${id} is not in the queue of group ${group} on ${topic}-${partition}`)
  }
}
