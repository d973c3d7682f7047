/**
 * Creates the queue of new jobs and checks their dependencies, and lists those for which a job is waiting. Neither reveals anything about a
 * queue that the caller may not read.
 */
import type { TidemarkError } from '../../../protocol/errors.ts'
import type { PrepareJobsRequest } from '../../../protocol/gen/tidemark/v1/jobs.ts'
import { DELAY_MAX_MS } from '../../../protocol/records/delays.ts'
import { DEPENDENCIES_MAX, validJobHeaders } from '../../../protocol/jobs/job-headers.ts'
import { type CustomRef, parseCustomId, queueRefOf } from '../../../protocol/jobs/custom-ids.ts'
import { parseJobId, partitionOfId, queueOfId } from '../../../protocol/jobs/job-ids.ts'
import type { PreparedJobs } from '../../../protocol/jobs/job-options.ts'
import { DESCRIBED_JOBS_MAX } from '../../../protocol/jobs/job-results.ts'
import { missingResultError } from '../../../protocol/jobs/job-states.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { checkCount } from '../../limits/request-checks.ts'
import { mayReadQueue } from '../leader/leader-options.ts'
import { queuesOf } from '../leader/record-options.ts'
import { recordsAt, type TokenSearchDeps } from '../status/token-search.ts'
import type { Queues } from '../queues.ts'
import { placeOf, type QueuePlace } from '../status/job-queries.ts'
import { hasEnded, type JobStatus } from '../status/job-status.ts'
import { resolveIds, UNKNOWN_ID } from './custom-ids.ts'

export type JobDependencyDeps = TokenSearchDeps & { readonly queues: Queues }

const CONCURRENT_LOOKUPS = 16

export async function prepareJobs(
  context: RequestContext,
  broker: JobDependencyDeps,
  { topic, group, dependencies, unwritten, delayMs }: PrepareJobsRequest,
): Promise<PreparedJobs & { readonly partitionCount: number }> {
  const { router, queues } = broker
  const { access } = context
  broker.checkServing()
  access.check('write', 'topic', topic)
  const all = [...dependencies, ...unwritten]
  checkCount('dependencies', all.length, DEPENDENCIES_MAX)
  for (const id of dependencies) queueRefOf(id)
  for (const id of unwritten) parseJobId(id)
  await broker.catchUp.ensureTopics([topic])
  const { source, queueId } = await placeOf(broker, { topic, group, partition: 0 })
  await queues.added.ensure(context, { source, queueId })
  const errors = new Map<string, TidemarkError>()
  for (const ids of Map.groupBy(all, queueOfId).values()) {
    const queue = queueRefOf(ids[0])
    const refusal = access.refusal('describe', 'group', queue.group) ?? access.refusal('read', 'topic', queue.topic)
    if (refusal !== undefined) for (const id of ids) errors.set(id, refusal)
  }
  const isValid = (id: string): boolean => !errors.has(id)
  const generatedIds = await generatedIdsOf(context, broker, dependencies.filter(isValid), errors)
  const generatedOf = (id: string): string => generatedIds.get(id) ?? id
  const statuses = await describeAll(context, broker, dependencies.filter(isValid).map(generatedOf))
  for (const id of dependencies) {
    const status = statuses.get(generatedOf(id))
    if (status?.state === 'unknown' || status?.state === 'expired') errors.set(id, missingResultError(id, status) as TidemarkError)
  }
  const needed = queuesOf(all.filter(isValid).map(generatedOf))
  await broker.catchUp.ensureTopics(needed.map((queue) => queue.topic))
  await mapConcurrently(
    needed.filter((queue) => broker.view.image.topics.has(queue.topic)),
    CONCURRENT_LOOKUPS,
    (dependency) =>
      router.retry(context, router.failoverMs, () => queues.holds.place(dependency, queueId, Math.min(delayMs, DELAY_MAX_MS))),
  )
  await broker.time.whenKnown()
  if (delayMs > 0) broker.time.checkDecided()
  const nowMs = delayMs > 0 ? broker.schedules.nowMs() + broker.time.lagMaxMs : broker.time.now()
  const advancedMs = queues.testClock?.offsetMs
  return { nowMs: Math.floor(nowMs), errors, generatedIds, advancedMs, partitionCount: source.partitions.length }
}

/** Resolves the custom ids among `ids`. Adds those that no job has to `errors`. */
async function generatedIdsOf(
  context: RequestContext,
  broker: JobDependencyDeps,
  ids: readonly string[],
  errors: Map<string, TidemarkError>,
) {
  const generatedIds = new Map<string, string>()
  const custom = ids.filter((id) => parseCustomId(id) !== undefined)
  for (const own of Map.groupBy(custom, queueOfId).values()) {
    const refs = own.map((id) => parseCustomId(id) as CustomRef)
    await broker.catchUp.ensureTopics([queueRefOf(own[0]).topic])
    const resolved = broker.view.image.topics.has(queueRefOf(own[0]).topic) ? await resolveIds(context, broker, refs) : []
    for (const [at, id] of own.entries()) {
      if (resolved[at] === undefined) errors.set(id, missingResultError(id, { state: 'unknown', reason: UNKNOWN_ID }) as TidemarkError)
      else generatedIds.set(id, resolved[at])
    }
  }
  return generatedIds
}

/** Adds `waitingFor` to the status of a waiting job with dependencies. */
export async function withDependencies(
  context: RequestContext,
  broker: JobDependencyDeps,
  place: QueuePlace,
  job: JobStatus,
): Promise<JobStatus> {
  if (job.state !== 'waiting' || job.attempts > 0) return job
  const { partition, offset } = job.duplicateOf ?? { ...place.queueId, offset: job.offset }
  const token = job.id === undefined || job.duplicateOf !== undefined ? undefined : parseJobId(job.id).token
  let after: readonly string[] = []
  for await (const [record] of recordsAt(broker, { ...place, queueId: { ...place.queueId, partition } }, [offset])) {
    const parsed = validJobHeaders(record?.headers ?? [], place.source.name)
    if (parsed !== undefined && (token ?? parsed.token) === parsed.token) after = parsed.after
  }
  const readable = [...Map.groupBy(after, queueOfId).values()].filter(([id]) => mayReadQueue(context.access, parseJobId(id)))
  const statuses = await describeAll(context, broker, readable.flat())
  const waitingFor = after.filter((id) => !hasEnded(statuses.get(id)))
  return waitingFor.length === 0 ? job : { ...job, waitingFor }
}

async function describeAll(
  context: RequestContext,
  { router, queues, catchUp }: JobDependencyDeps,
  ids: readonly string[],
): Promise<Map<string, JobStatus>> {
  const statuses = new Map<string, JobStatus>()
  const byPartition = [...Map.groupBy(new Set(ids), partitionOfId).values()]
  // One request to the controller covers all unknown partitions.
  await router.retry(context, router.failoverMs, () => catchUp.ensureAll(byPartition.map(([id]) => parseJobId(id))))
  await mapConcurrently(byPartition, CONCURRENT_LOOKUPS, async (all) => {
    for (let at = 0; at < all.length; at += DESCRIBED_JOBS_MAX) {
      const attempt = () => queues.jobs.describeIds(all.slice(at, at + DESCRIBED_JOBS_MAX), 0, context.signal, true)
      for (const status of await router.retry(context, router.failoverMs, attempt)) statuses.set(status.id as string, status)
    }
  })
  return statuses
}
