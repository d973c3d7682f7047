/** Resets and deletes queues. Any node handles the request, and calls the partition leaders and the coordinators. */

import { TidemarkError, withOutcome } from '../../../protocol/errors.ts'
import type { QueuePosition, ResetQueueRequest, ResetQueueResponse } from '../../../protocol/gen/tidemark/v1/queues.ts'
import { Filter, hasComparison } from '../../../protocol/records/filter.ts'
import { isInternalTopic } from '../../../protocol/naming/internal-topics.ts'
import { validateGroupId } from '../../../protocol/naming/names.ts'
import { skipGap } from '../../../protocol/records/offset-gaps.ts'
import { authorize, type Permission } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { LogPositionsDeps } from '../../records/log-positions.ts'
import { lookUpPositions } from '../../records/log-positions.ts'
import type { Sent } from '../../records/method.ts'
import type { OffsetTarget } from '../../records/operations/logs.ts'
import { THIS_NODE } from '../../records/router.ts'
import { callCoordinator, TIMEOUT_MS } from '../coordinator/coordinator-client.ts'
import { listQueues } from '../list-queues.ts'
import { OPTIONS_PARTITION } from '../state/option-state.ts'
import { callShared, type SharedCallDeps } from '../coordinator/shared-calls.ts'
import { SHARED_PARTITION } from '../limits/shared-state.ts'
import type { QueueId } from '../state/queue-state.ts'
import type { QueueSummary } from '../coordinator/queue-summary.ts'
import type { Queues } from '../queues.ts'

export type ResetQueuesDeps = { readonly queues: Queues } & SharedCallDeps & LogPositionsDeps

/** Maximum number of partitions that are changed concurrently. */
const CONCURRENCY = 100

/** The lookup that is used to validate an explicit offset. Only the log's start and end are needed, and every lookup returns those. */
const LATEST: OffsetTarget = { kind: 'latest' }

export interface QueueName {
  readonly group: string
  readonly topic: string
}

export interface TopicPositions {
  readonly topic: string
  readonly positions: readonly QueuePosition[]
}

export interface PartitionOutcome {
  readonly partition: number
  readonly error: TidemarkError | undefined
}

/** A group's queue on one topic, which need not exist yet. */
export interface FoundQueue extends QueueName {
  readonly topicId: string
  /** The queue's summary in each partition for which the coordinator has state. */
  readonly queues: readonly QueueSummary[]
  /** The permissions that the caller needs for each change. */
  readonly permissions: readonly Permission[]
}

/**
 * Moves a queue to the target position or replaces its filter, creating the queue if it does not exist. If some partitions fail, the outcome
 * is indeterminate and the request can be repeated.
 */
export async function resetQueue(
  context: RequestContext,
  broker: ResetQueuesDeps,
  request: Sent<ResetQueueRequest>,
): Promise<ResetQueueResponse> {
  const { topic, dryRun } = request
  if (request.target?.$case === 'filter') {
    if (dryRun || request.partitions.length > 0) throw invalidRequest('a new filter cannot be combined with partitions or dry_run')
    await setFilter(context, broker, request, request.target.value.conditions)
    return { partitions: [] }
  }
  const found = await findQueue(context, broker, request, permissionsOf(request))
  const targets = Array.from(targetsOf(broker, request), ([partition, target]) => ({ partition, target }))
  const positions = (await resolveTargets(context, broker, topic, targets)).map((position) => {
    if (TidemarkError.is(position)) throw position
    return position
  })
  if (!dryRun) await resetPartitions(context, broker, found, positions)
  return { partitions: positions }
}

/** The target of each selected partition. */
function targetsOf(broker: ResetQueuesDeps, { topic, partitions, target }: Sent<ResetQueueRequest>): Map<number, OffsetTarget> {
  if (target?.$case === 'positions') {
    if (partitions.length > 0) throw invalidRequest('positions cannot be combined with partitions')
    return new Map(target.value.partitions.map(({ partition, offset }) => [partition, { kind: 'offset', offset }]))
  }
  const common = offsetTargetOf(target)
  const selected = partitions.length === 0 ? [...Array(partitionCountOf(broker, topic)).keys()] : partitions
  return new Map(selected.map((partition) => [partition, common]))
}

function offsetTargetOf(target: Sent<ResetQueueRequest>['target']): OffsetTarget {
  if (target?.$case === 'offset') return { kind: 'offset', offset: target.value }
  if (target?.$case === 'timestampMs') return { kind: 'timestamp', timestampMs: target.value }
  if (target?.value === true) return { kind: target.$case }
  throw invalidRequest('a reset needs a target: earliest, latest, timestamp_ms, offset or positions')
}

export async function resetPartitions(
  context: RequestContext,
  broker: ResetQueuesDeps,
  found: FoundQueue,
  positions: readonly QueuePosition[],
): Promise<void> {
  const wanted = new Set(positions.map(({ partition }) => partition))
  checkIdle(
    found,
    found.queues.filter(({ partition }) => wanted.has(partition)),
  )
  await changeEach(positions, ({ partition, offset }) => change(context, broker, found, partition, offset))
}

/** Replaces the filter of a queue, which need not exist yet. The new filter applies to the records that the queue has not scanned. */
async function setFilter(context: RequestContext, broker: ResetQueuesDeps, name: QueueName, filter: readonly string[]): Promise<void> {
  const found = await findQueue(context, broker, name, permissionsOf(name))
  const { conditions } = Filter.from(filter)
  if (broker.view.image.pushes.get(found.group)?.topic === found.topic)
    throw new TidemarkError('INVALID_REQUEST', `the queue belongs to the webhook ${found.group}, which has its own filter`, {
      outcome: 'failed',
    })
  await checkUnused(broker, found)
  // A backlog counts the records that matched the old filter, so the new one would not find them all again.
  if (found.queues.some(({ hasBacklogs }) => hasBacklogs === true))
    throw inUse(found, 'has a key backlog; let its workers finish those jobs, or purge or reset the queue')
  if (hasComparison(conditions)) await broker.queues.enable('comparisons')
  await callShared(broker, found, { filter: { conditions } })
  await refreshAll(broker, found)
}

/** Makes the leaders of all partitions drop the queue's cached filter. */
async function refreshAll(broker: ResetQueuesDeps, { group, topic, topicId }: FoundQueue): Promise<void> {
  const partitions = [...Array(partitionCountOf(broker, topic)).keys()]
  await inBatches(partitions, async (partition) => {
    await refresh(broker, topic, { group, topicId, partition })
  }).catch((error: unknown) => {
    throw withOutcome(TidemarkError.from(error), 'indeterminate')
  })
}

export async function deleteQueue(context: RequestContext, broker: ResetQueuesDeps, name: QueueName): Promise<void> {
  const found = await findQueue(context, broker, name, permissionsOf(name))
  if (found.queues.length === 0)
    throw new TidemarkError('GROUP_ID_NOT_FOUND', `group ${name.group} has no queue on topic ${name.topic}`, { outcome: 'failed' })
  await checkDeletable(broker, found)
  await removeQueue(context, broker, found)
}

export async function checkDeletable(broker: ResetQueuesDeps, found: FoundQueue): Promise<void> {
  const { group, topic } = found
  // Refuse to delete a webhook's queue. The webhook would create it again, and deliver the whole topic once more.
  if (broker.view.image.pushes.get(group)?.topic === topic)
    throw new TidemarkError('INVALID_REQUEST', `the queue belongs to the webhook ${group}; delete the webhook first`, { outcome: 'failed' })
  await checkUnused(broker, found)
  const { router, queues } = broker
  // Deleting the queue forgets its outcomes, so jobs that depend on them would wait forever.
  for (const hold of await router.retry(THIS_NODE, router.failoverMs, () => queues.holds.of(found))) {
    if (hold.topicId === found.topicId && hold.group === group) continue
    if ((await listQueues(broker, hold, router.failoverMs)).some(({ blocked = 0 }) => blocked > 0))
      throw inUse(found, 'may have jobs on which blocked jobs of another queue depend; let those finish, or purge this queue to fail them')
  }
}

/** Throws `NON_EMPTY_GROUP` if the queue has jobs in progress or waiting workers. */
async function checkUnused(broker: ResetQueuesDeps, found: FoundQueue): Promise<void> {
  const { group, topic, topicId, queues } = found
  checkIdle(found, queues)
  await inBatches(queues, async ({ partition }) => {
    if ((await refresh(broker, topic, { group, topicId, partition })) > 0) throw inUse(found, 'has workers that wait for jobs')
  })
}

/** Deletes the queue in every partition. Call `checkDeletable` first. */
export async function removeQueue(context: RequestContext, broker: ResetQueuesDeps, found: FoundQueue): Promise<void> {
  // Delete the shared state first. Without partitions, the queue would not be found when a failed request is repeated.
  await change(context, broker, found, SHARED_PARTITION, undefined)
  await change(context, broker, found, OPTIONS_PARTITION, undefined)
  await broker.queues.holds.release(found)
  if (found.queues.some(({ filter = [] }) => filter.length > 0)) await refreshAll(broker, found)
  await changeEach(found.queues, ({ partition }) => change(context, broker, found, partition, undefined))
}

export function permissionsOf({ group, topic }: QueueName): readonly Permission[] {
  return [
    ['delete', 'group', group],
    ['read', 'topic', topic],
  ]
}

export async function findQueue(
  { access }: RequestContext,
  broker: ResetQueuesDeps,
  { group, topic }: QueueName,
  permissions: readonly Permission[],
): Promise<FoundQueue> {
  broker.checkServing()
  authorize(access, permissions)
  validateGroupId(group)
  if (isInternalTopic(topic))
    throw new TidemarkError('INVALID_REQUEST', `topic ${topic} is internal and has no queues`, { outcome: 'failed' })
  // Refresh the metadata first. With stale metadata, the newest partitions of the topic would be skipped.
  await broker.catchUp.requireSync()
  const topicId = broker.view.image.topics.get(topic)?.topicId
  if (topicId === undefined) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(topic)}`, { outcome: 'failed' })
  return { group, topic, topicId, permissions, queues: await listQueues(broker, { group, topicId }, broker.router.failoverMs) }
}

/**
 * Resolves reset targets to offsets. Returns one result per target, in order: the position, or an error for an unknown partition or an
 * offset out of range. Rejects if a leader does not respond.
 */
export async function resolveTargets(
  context: RequestContext,
  broker: ResetQueuesDeps,
  topic: string,
  targets: readonly { readonly partition: number; readonly target: OffsetTarget }[],
): Promise<(QueuePosition | TidemarkError)[]> {
  const partitionCount = partitionCountOf(broker, topic)
  const known = targets.filter(({ partition }) => partition >= 0 && partition < partitionCount)
  const positions = await broker.router.retry(context, broker.router.failoverMs, async () => {
    const lookups = known.map(({ partition, target }) => ({ topic, partition, target: target.kind === 'offset' ? LATEST : target }))
    const results = (await lookUpPositions(broker, lookups)).map((position, at) => {
      if (TidemarkError.is(position)) throw position
      return [known[at], position] as const
    })
    return new Map(results)
  })
  return targets.map((wanted) => {
    const { partition, target } = wanted
    const position = positions.get(wanted)
    if (position === undefined)
      return new TidemarkError('UNKNOWN_PARTITION', `topic ${topic} has no partition ${partition}`, { outcome: 'failed' })
    const { logStartOffset, stableOffset, highWatermark, found, gaps } = position
    const offset = target.kind === 'offset' ? skipGap(gaps, target.offset) : (found?.offset ?? stableOffset)
    if (offset >= logStartOffset && offset <= highWatermark) return { partition, offset }
    const message = `cannot reset to offset ${offset}: ${topic}-${partition} starts at ${logStartOffset} and ends at ${highWatermark}`
    return new TidemarkError('OFFSET_OUT_OF_RANGE', message, { outcome: 'failed' })
  })
}

function partitionCountOf({ view }: ResetQueuesDeps, topic: string): number {
  return view.image.topics.get(topic)?.partitions.length ?? 0
}

/**
 * Throws `NON_EMPTY_GROUP` if any of the partitions has jobs in progress. Each coordinator repeats this check, but checking all partitions
 * first avoids failing after some have already been changed.
 */
function checkIdle(name: QueueName, queues: readonly QueueSummary[]): void {
  const blocked = queues.flatMap(({ warnings }) => warnings).find(({ code }) => code === 'QUEUE_DEAD_LETTERS_BLOCKED')
  if (blocked !== undefined) throw inUse(name, `is not idle: ${blocked.message}`)
  const count = queues.reduce((sum, { leased, dead }) => sum + leased + dead, 0)
  if (count > 0) throw inUse(name, `has ${count} jobs in progress; stop its workers or pause the group, and let the jobs finish`)
}

function inUse({ group, topic }: QueueName, why: string): TidemarkError {
  return new TidemarkError('NON_EMPTY_GROUP', `the queue of group ${group} on topic ${topic} ${why}`, { outcome: 'failed' })
}

/** Resets one partition to `offset`, or deletes its queue if `offset` is undefined. */
async function change(
  context: RequestContext,
  broker: ResetQueuesDeps,
  { group, topic, topicId, permissions }: FoundQueue,
  partition: number,
  offset: number | undefined,
): Promise<void> {
  const queueId = { group, topicId, partition }
  const options = { caller: { access: context.access }, permissions, retryMs: broker.router.failoverMs }
  await callCoordinator(broker, queueId, 'QueueCoordinator/Reset', { ...queueId, topic, offset }, options)
  if (partition < 0) return
  await refresh(broker, topic, queueId).catch((error: unknown) => {
    throw withOutcome(TidemarkError.from(error), 'indeterminate')
  })
}

/**
 * Makes the partition leader drop its cached position of the queue. Resolves with the number of worker requests that are waiting on the
 * leader.
 */
async function refresh({ router }: ResetQueuesDeps, topic: string, queueId: QueueId): Promise<number> {
  const request = { ...queueId, topic }
  const options = { kind: 'read', timeoutMs: TIMEOUT_MS, retryMs: router.failoverMs } as const
  return (await router.callLeader(THIS_NODE, request, 'QueueCoordinator/Refresh', request, options)).waitingCount
}

async function changeEach<Item>(items: readonly Item[], apply: (item: Item) => Promise<void>): Promise<void> {
  try {
    await inBatches(items, apply)
  } catch (error) {
    throw items.length > 1 ? withOutcome(TidemarkError.from(error), 'indeterminate') : error
  }
}

async function inBatches<Item>(items: readonly Item[], run: (item: Item) => Promise<void>): Promise<void> {
  for (let at = 0; at < items.length; at += CONCURRENCY) await Promise.all(items.slice(at, at + CONCURRENCY).map(run))
}
