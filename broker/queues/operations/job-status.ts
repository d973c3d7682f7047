/** The status, result and cancellation of individual jobs. Any node handles a request, and forwards it to the queue's coordinator. */
import { enableFeature } from '../../../controller/enable-feature.ts'
import { checkAllNodesSupport } from '../../../controller/metadata/feature-levels.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { isInternalTopic } from '../../../protocol/internal-topics.ts'
import { DESCRIBED_JOBS_MAX } from '../../../protocol/job-results.ts'
import { validateGroupId } from '../../../protocol/names.ts'
import { authorize, type Permission } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { checkCount, invalidRequest } from '../../limits/request-checks.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import { LONG_POLL_GRACE_MS, type Router } from '../../records/router.ts'
import type { Queues } from '../queues.ts'
import type { JobQuery } from '../results/job-requests.ts'
import { isFinal, type JobStatus } from '../results/job-status.ts'
import { workPermissions } from './queues.ts'
import { type UnknownGroupDeps, unknownGroupWarning } from './unknown-group.ts'

export type JobStatusDeps = Pick<
  PartitionServices,
  'catchUp' | 'checkServing' | 'config' | 'controller' | 'quotas' | 'runtime' | 'view'
> & {
  readonly queues: Queues
  readonly router: Router<RemoteJobStatus>
} & UnknownGroupDeps

/** The job operations of a coordinator on another node. */
export interface RemoteJobStatus {
  describeJobs(request: DescribeJobsRequest): Promise<readonly JobStatus[]>
  cancelJob(request: CancelJobRequest): Promise<JobStatus>
}

interface QueuePartition {
  readonly group: string
  readonly topic: string
  readonly partition: number
}

export interface DescribeJobsRequest extends QueuePartition {
  readonly offsets: readonly number[]
  readonly maxWaitMs: number
  readonly finishedOnly: boolean
}

export interface CancelJobRequest extends QueuePartition {
  readonly offset: number
}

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
  checkCount('offsets', request.offsets.length, DESCRIBED_JOBS_MAX)
  checkAllNodesSupport(broker.view.image, 'job-results')
  if (request.offsets.length === 0) return []
  const query = await queryOf(
    broker,
    request,
    [...new Set(request.offsets)].sort((a, b) => a - b),
  )
  const check = (): void => {
    broker.checkServing()
    authorize(context.access, permissions)
    // The offsets would identify other jobs in a new topic with the same name.
    if (broker.view.image.topics.get(request.topic)?.topicId !== query.source.topicId)
      throw invalidRequest(`topic ${request.topic} was deleted, and its jobs with it`, 'UNKNOWN_TOPIC')
  }
  const waitMs = Math.min(request.maxWaitMs, config.limits.fetchMaxWaitMs)
  const untilMs = runtime.clock.monotonic() + waitMs
  const local = async (): Promise<readonly JobStatus[]> => {
    if (quotas.readableBytes(context) === 0) {
      quotas.recordThrottled()
      const retryAfterMs = quotas.waitMs('consumer_byte_rate', context)
      throw new TidemarkError('BUSY', 'the client has exceeded its consumer_byte_rate quota', { retryAfterMs })
    }
    const jobs = await queues.jobs.describe(query, { untilMs, signal: context.signal, check })
    const bytes = jobs.reduce((sum, { result }) => sum + (result?.length ?? 0), 0)
    quotas.count('consumer_byte_rate', context, bytes)
    if (request.finishedOnly) return jobs.filter((job) => isFinal(job) || job.state === 'unknown')
    const warning = await unknownGroupWarning(context.access, broker, query)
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
      return node.describeJobs({ ...request, maxWaitMs: Math.max(0, Math.ceil(untilMs - runtime.clock.monotonic())) })
    },
  })
}

/** Cancels a job unless it has finished, and returns its status without its result. */
export async function cancelJob(context: RequestContext, broker: JobStatusDeps, request: CancelJobRequest): Promise<JobStatus> {
  const { router, queues } = broker
  const permissions = workPermissions(request)
  broker.checkServing()
  authorize(context.access, permissions)
  const query = await queryOf(broker, request, [request.offset] as const)
  context.access.checkCompanion('results', request)
  await enableFeature(broker, 'job-results', context.signal)
  return router.toLeader(context, await queues.coordinatorOf(query.queueId), {
    kind: 'idempotent',
    permissions,
    timeoutMs: CANCEL_TIMEOUT_MS,
    retryMs: router.failoverMs,
    local: async () => {
      const warning = await unknownGroupWarning(context.access, broker, query)
      return { ...(await queues.cancelJob(query)), result: null, warning }
    },
    remote: (node) => node.cancelJob(request),
  })
}

async function queryOf<Offsets extends readonly number[]>(
  { catchUp, view }: JobStatusDeps,
  { group, topic, partition }: QueuePartition,
  offsets: Offsets,
): Promise<JobQuery & { readonly offsets: Offsets }> {
  validateGroupId(group)
  if (isInternalTopic(topic)) throw invalidRequest(`topic ${topic} is internal and has no queues`)
  if (view.image.topics.get(topic)?.partitions[partition] === undefined) await catchUp.ensurePartitions(topic, [{ partition }])
  const source = view.image.topics.get(topic)
  if (source === undefined) throw invalidRequest(`no topic named ${JSON.stringify(topic)}`, 'UNKNOWN_TOPIC')
  if (source.partitions[partition] === undefined) throw invalidRequest(`topic ${topic} has no partition ${partition}`, 'UNKNOWN_PARTITION')
  return { source, queueId: { group, topicId: source.topicId, partition }, offsets }
}
