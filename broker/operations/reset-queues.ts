/** Resets and deletes queues. Any node handles the request, and reaches the leaders of the partitions and their coordinators. */
import { TidemarkError, withOutcome } from '../../protocol/errors.ts'
import { checkAllNodesSupport } from '../../controller/metadata/feature-levels.ts'
import { isInternalTopic } from '../../protocol/internal-topics.ts'
import { validateGroupId } from '../../protocol/names.ts'
import { authorize, type Permission } from '../access/access.ts'
import type { Broker } from '../broker.ts'
import type { QueueSummary } from '../queues/coordinator.ts'
import { listQueues } from '../queues/list-queues.ts'
import type { QueuePlace } from '../queues/queue-state.ts'
import { THIS_NODE } from '../records/router.ts'
import { askPositions } from './log-positions.ts'
import type { OffsetTarget } from './logs.ts'
import type { RequestContext } from './request-context.ts'

/** How long to wait for another node. */
const TIMEOUT_MS = 5000

/** Partitions that are changed at the same time. */
const CONCURRENCY = 100

export interface QueueName {
  readonly group: string
  readonly topic: string
}

export interface ResetQueueRequest extends QueueName {
  /** Empty: all. */
  readonly partitions: readonly number[]
  readonly target: OffsetTarget
  readonly isDryRun: boolean
}

export interface QueuePosition {
  readonly partition: number
  readonly offset: number
}

/** Creates the queue if it does not exist. If some partitions fail, the outcome is indeterminate and the request can be repeated. */
export async function resetQueue(context: RequestContext, broker: Broker, request: ResetQueueRequest): Promise<QueuePosition[]> {
  const { group, topic } = request
  const { topicId, partitionCount, queues } = await find(context, broker, request)
  const partitions =
    request.partitions.length === 0 ? Array.from({ length: partitionCount }, (_, at) => at) : [...new Set(request.partitions)]
  const unknown = partitions.find((partition) => partition < 0 || partition >= partitionCount)
  if (unknown !== undefined)
    throw new TidemarkError('UNKNOWN_PARTITION', `topic ${topic} has no partition ${unknown}`, { outcome: 'failed' })
  const positions = await broker.router.retry(context, broker.router.failoverMs, () => resolveTarget(broker, request, partitions))
  if (request.isDryRun) return positions
  const wanted = new Set(partitions)
  checkIdle(
    request,
    queues.filter(({ partition }) => wanted.has(partition)),
  )
  await changeEach(positions, ({ partition, offset }) => change(context, broker, topic, { group, topicId, partition }, offset))
  return positions
}

export async function deleteQueue(context: RequestContext, broker: Broker, name: QueueName): Promise<void> {
  const { group, topic } = name
  const { topicId, queues } = await find(context, broker, name)
  if (queues.length === 0)
    throw new TidemarkError('GROUP_ID_NOT_FOUND', `group ${group} has no queue on topic ${topic}`, { outcome: 'failed' })
  // A worker would create the queue again, and process the whole topic once more.
  if (broker.view.image.pushes.get(group)?.topic === topic)
    throw new TidemarkError('INVALID_REQUEST', `the queue belongs to the webhook ${group}; delete the webhook first`, { outcome: 'failed' })
  checkIdle(name, queues)
  const places = queues.map(({ partition }) => ({ group, topicId, partition }))
  await inBatches(places, async (place) => {
    if ((await refresh(broker, topic, place)) > 0) throw inUse(name, 'has workers that wait for jobs')
  })
  await changeEach(places, (place) => change(context, broker, topic, place, undefined))
}

function permissionsOf({ group, topic }: QueueName): readonly Permission[] {
  return [
    ['delete', 'group', group],
    ['read', 'topic', topic],
  ]
}

async function find(
  { access }: RequestContext,
  broker: Broker,
  { group, topic }: QueueName,
): Promise<{ readonly topicId: string; readonly partitionCount: number; readonly queues: readonly QueueSummary[] }> {
  broker.checkServing()
  authorize(access, permissionsOf({ group, topic }))
  validateGroupId(group)
  if (isInternalTopic(topic))
    throw new TidemarkError('INVALID_REQUEST', `topic ${topic} is internal and has no queues`, { outcome: 'failed' })
  // With stale metadata, the newest partitions of the topic would be skipped.
  await broker.catchUp.requirePresent()
  const metadata = broker.view.image.topics.get(topic)
  if (metadata === undefined) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(topic)}`, { outcome: 'failed' })
  checkAllNodesSupport(broker.view.image, 'queue-reset')
  const { topicId, partitions } = metadata
  return { topicId, partitionCount: partitions.length, queues: await listQueues(broker, { group, topicId }, broker.router.failoverMs) }
}

async function resolveTarget(
  broker: Broker,
  { topic, target }: ResetQueueRequest,
  partitions: readonly number[],
): Promise<QueuePosition[]> {
  const positions = await askPositions(
    broker,
    partitions.map((partition) => ({ topic, partition, target })),
  )
  return positions.map((position, at) => {
    if (TidemarkError.is(position)) throw position
    const partition = partitions[at] as number
    const { logStartOffset, highWatermark, found } = position
    const offset = target.kind === 'offset' ? target.offset : (found?.offset ?? highWatermark)
    if (offset >= logStartOffset && offset <= highWatermark) return { partition, offset }
    const message = `cannot reset to offset ${offset}: ${topic}-${partition} starts at ${logStartOffset} and ends at ${highWatermark}`
    throw new TidemarkError('OFFSET_OUT_OF_RANGE', message, { outcome: 'failed' })
  })
}

/** Each coordinator checks again. Checking first keeps a refusal from leaving some partitions changed. */
function checkIdle(name: QueueName, queues: readonly QueueSummary[]): void {
  const count = queues.reduce((sum, { leased, dead }) => sum + leased + dead, 0)
  if (count > 0) throw inUse(name, `has ${count} jobs in progress; stop its workers or pause the group, and let the jobs finish`)
}

function inUse({ group, topic }: QueueName, why: string): TidemarkError {
  return new TidemarkError('NON_EMPTY_GROUP', `the queue of group ${group} on topic ${topic} ${why}`, { outcome: 'failed' })
}

/** `offset` undefined: deletes the queue. */
async function change(
  context: RequestContext,
  broker: Broker,
  topic: string,
  place: QueuePlace,
  offset: number | undefined,
): Promise<void> {
  const { router, queues } = broker
  await router.toLeader({ access: context.access }, await queues.coordinatorOf(place), {
    kind: 'idempotent',
    permissions: permissionsOf({ group: place.group, topic }),
    timeoutMs: TIMEOUT_MS,
    retryMs: router.failoverMs,
    local: () => queues.coordinator.reset(topic, place, offset),
    remote: (node) => node.resetQueue(topic, place, offset),
  })
  await refresh(broker, topic, place).catch((error: unknown) => {
    throw withOutcome(TidemarkError.from(error), 'indeterminate')
  })
}

/** Has the leader of the partition drop the position that it has cached. Resolves with the number of requests that wait there. */
function refresh({ router, queues }: Broker, topic: string, place: QueuePlace): Promise<number> {
  return router.toLeader(
    THIS_NODE,
    { topic, ...place },
    {
      kind: 'read',
      timeoutMs: TIMEOUT_MS,
      retryMs: router.failoverMs,
      local: () => queues.refresh(topic, place),
      remote: (node) => node.refreshQueue(topic, place),
    },
  )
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
