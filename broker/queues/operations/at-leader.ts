/**
 * Routes operations that only a partition's leader can run, on behalf of clients that cannot follow a redirect to the leader. Each
 * operation is retried for as long as a failover takes.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { PeekJobsRequest } from '../../../protocol/gen/tidemark/v1/queues.ts'
import { authorize, type Permission } from '../../access/access.ts'
import { onlyAllowed } from '../../access/only-allowed.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { findOffsets, type ListOffsetsPartition, type ListOffsetsResult } from '../../records/operations/logs.ts'
import type { JobResponse } from '../leader/job-request.ts'
import type { DescribeQueuesDeps } from './describe-queues.ts'
import { type PeekedJob, peekJobs } from './peek-jobs.ts'
import { describePermissions } from './job-status.ts'
import type { JobsDeps } from './jobs.ts'
import { releaseJobs, routeWork } from './jobs.ts'
import { type PartitionWorkRequest, workPermissions } from './queues.ts'
import { decodePeekedJobs } from './work-codec.ts'

export type AtLeaderDeps = DescribeQueuesDeps & JobsDeps

/** Timeout of one attempt on another node. */
const TIMEOUT_MS = 10_000

/** A long poll that returns no jobs in less than this time was ended deliberately by the leader, and is not repeated. */
const WAITED_MIN_MS = 1000

export async function peekJobsAtLeader(
  context: RequestContext,
  broker: AtLeaderDeps,
  request: PeekJobsRequest,
): Promise<readonly PeekedJob[]> {
  const permissions = describePermissions(request)
  await prepareQueueCall(context, broker, request.topic, permissions)
  return broker.router.toLeader<readonly PeekedJob[]>(context, request, {
    kind: 'read',
    permissions,
    timeoutMs: TIMEOUT_MS,
    retryMs: broker.router.failoverMs,
    local: () => peekJobs(context, broker, request),
    remote: (node) => node.call('Queues/PeekJobs', request).then(decodePeekedJobs),
  })
}

export async function workAtLeader(context: RequestContext, broker: AtLeaderDeps, request: PartitionWorkRequest): Promise<JobResponse> {
  await prepareQueueCall(context, broker, request.topic, workPermissions(request))
  const { clock } = broker.runtime
  const startedMs = clock.monotonic()
  const isLongPoll = request.maxJobs > 0 && request.settlements.length === 0 && !request.retryNow
  const untilMs = startedMs + (isLongPoll ? Math.min(request.maxWaitMs, broker.config.limits.fetchMaxWaitMs) : 0)
  let sentMs = startedMs
  let response = await routeWork(context, broker, request)
  // A long poll that is forwarded to another node waits only briefly, so repeat it until the client's wait time has passed.
  const hasWaited = (): boolean => clock.monotonic() - sentMs >= WAITED_MIN_MS
  while (response.jobs.length === 0 && hasWaited() && !context.signal.aborted && clock.monotonic() < untilMs) {
    sentMs = clock.monotonic()
    const next = await routeWork(context, broker, { ...request, maxWaitMs: Math.max(0, Math.ceil(untilMs - sentMs)) })
    response = { ...next, waitedMs: next.waitedMs + sentMs - startedMs }
  }
  if (context.signal.aborted) await releaseJobs(broker, request, request.partition, response.jobs)
  return response
}

/** Looks up offsets on the partitions' leaders. Returns one result per entry, in request order. */
export function listOffsetsAtLeaders(
  context: RequestContext,
  broker: AtLeaderDeps,
  partitions: readonly ListOffsetsPartition[],
): Promise<readonly ListOffsetsResult[]> {
  return onlyAllowed(
    partitions,
    ({ topic }) => context.access.refusal('describe', 'topic', topic),
    (allowed) => findOffsetsAtLeaders(context, broker, allowed),
    failedLookup,
  )
}

/**
 * Looks up the offsets on this node first, which also validates the request. That lookup returns a retriable error for partitions that
 * another node leads, and those are then forwarded to their leaders.
 */
async function findOffsetsAtLeaders(
  context: RequestContext,
  broker: AtLeaderDeps,
  partitions: readonly ListOffsetsPartition[],
): Promise<ListOffsetsResult[]> {
  const { router, view } = broker
  const results = (await findOffsets(broker, partitions)).map((result) => withExactError(broker, result))
  const unresolved = (): (ListOffsetsPartition & { readonly index: number; readonly error: TidemarkError })[] =>
    partitions.flatMap((entry, index) => {
      const lookupError = results[index]?.error
      const error = lookupError && router.explain(entry, lookupError)
      const topicId = view.image.topics.get(entry.topic)?.topicId
      return error?.retriable === true && error.code !== 'FENCED_LEADER_EPOCH' ? [{ ...entry, topicId, index, error }] : []
    })
  const attempt = async (): Promise<void> => {
    const lookups = [...router.byLeader(unresolved())].map(async ([leader, entries]) => {
      const found = await router
        .toNode(context, leader, {
          kind: 'read',
          permissions: entries.map(({ topic }) => ['describe', 'topic', topic]),
          partitions: entries,
          timeoutMs: TIMEOUT_MS,
          local: () => findOffsets(broker, entries),
          remote: (node) => node.listOffsets(entries),
        })
        .catch((error: unknown) => entries.map((entry) => failedLookup(entry, TidemarkError.from(error))))
      for (const [at, { index }] of entries.entries()) results[index] = found[at] as ListOffsetsResult
    })
    await Promise.all(lookups)
    const [left] = unresolved()
    if (left !== undefined) throw left.error
  }
  // Ignore the final rejection: when the retries are exhausted, `results` has the last error of each partition.
  await router.retry(context, router.failoverMs, attempt).catch(() => {})
  return results
}

/**
 * Replaces `UNKNOWN_TOPIC` with `UNKNOWN_PARTITION` if the topic exists but the partition does not. The local lookup confuses the two on a
 * node that has no replica of the topic.
 */
function withExactError({ view }: AtLeaderDeps, result: ListOffsetsResult): ListOffsetsResult {
  const { topic, partition, error } = result
  const known = view.image.topics.get(topic)?.partitions
  if (error?.code !== 'UNKNOWN_TOPIC' || known === undefined || known[partition] !== undefined) return result
  return { ...result, error: new TidemarkError('UNKNOWN_PARTITION', `topic ${topic} has no partition ${partition}`) }
}

function failedLookup({ topic, partition }: ListOffsetsPartition, error: TidemarkError): ListOffsetsResult {
  return { topic, partition, error, found: undefined, leaderEpoch: undefined }
}

/**
 * Authorizes the caller, and then loads the topic's metadata. Authorization comes first, so that an error does not reveal
 * whether the topic exists.
 */
async function prepareQueueCall(
  { access }: RequestContext,
  broker: AtLeaderDeps,
  topic: string,
  permissions: readonly Permission[],
): Promise<void> {
  broker.checkServing()
  authorize(access, permissions)
  await broker.catchUp.ensureTopics([topic])
}
