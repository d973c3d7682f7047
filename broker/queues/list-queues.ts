/** Collects the queues of the cluster from their coordinators. */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { allOf } from '../../runtime/concurrently.ts'
import type { NodeServices } from '../membership/services.ts'
import type { Router } from '../records/router.ts'
import { THIS_NODE } from '../records/router.ts'
import type { QueueCoordinator } from './coordinator/coordinator.ts'
import { SHARED_PARTITION } from './limits/shared-state.ts'
import { queueKey } from './state/queue-records.ts'
import type { QueueId } from './state/queue-state.ts'
import type { QueueFilter, QueueListing, QueueSummary } from './coordinator/queue-summary.ts'
import { rateLimitedWarning } from './warnings.ts'

export interface ListQueuesDeps extends Pick<NodeServices, 'catchUp'> {
  readonly queues: { readonly coordinator: QueueCoordinator }
  readonly router: Router
  readonly view: NodeServices['view']
}

/** How long to wait for another node. */
const TIMEOUT_MS = 5000

export interface ListOptions extends QueueFilter {
  /** If set, only the coordinators of these queues are asked. */
  readonly knownQueues?: readonly QueueId[] | undefined
}

/**
 * Lists the matching queues of the whole cluster. Never returns a partial list: while a coordinator is loading or down, it retries for
 * `retryMs` and then rejects with a retriable error.
 */
export async function listQueues(broker: ListQueuesDeps, filter: ListOptions, retryMs: number): Promise<QueueSummary[]> {
  await broker.catchUp.lookForTopics([broker.queues.coordinator.topic.name])
  return broker.router.retry(THIS_NODE, retryMs, () => listOnce(broker, filter))
}

/** All places at which a group can have state for a topic. */
export function queueIdsOf(group: string, { topicId, partitions }: TopicMetadata): QueueId[] {
  return [SHARED_PARTITION, ...partitions.keys()].map((partition) => ({ group, topicId, partition }))
}

async function listOnce(
  { router, view, queues: { coordinator } }: ListQueuesDeps,
  { knownQueues, group = '', topicId = '', topicIds = [] }: ListOptions,
): Promise<QueueSummary[]> {
  const topic = coordinator.topic.name
  const shards = coordinator.topic.metadata?.partitions.map((_, partition) => ({ topic, partition })) ?? []
  const wanted = knownQueues && new Set(knownQueues.map((id) => coordinator.topic.partitionOf(queueKey(id))?.number))
  const leaders = [...router.byLeader(shards)].filter(([, led]) => led.some(({ partition }) => wanted?.has(partition) ?? true))
  const lists = leaders.map(async ([nodeId, led]) => {
    if (nodeId < 0) throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', 'cannot list queues: some have no coordinator at the moment')
    const options = { partitions: led, timeoutMs: TIMEOUT_MS }
    const listing = await router.callNode(THIS_NODE, nodeId, 'QueueCoordinator/List', { group, topicId, topicIds }, options)
    // Check that the node listed exactly the shards that it leads. Right after a failover, two nodes may list the same shard.
    if (listing.loaded?.partitions.toSorted((a, b) => a - b).join() !== led.map(({ partition }) => partition).join())
      throw new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS', `node ${nodeId} is still loading the queues that it coordinates`, {
        retryAfterMs: 50,
      })
    return listing as QueueListing
  })
  // Wait for all nodes even if one has failed. Otherwise each retry would add a request to a slow one.
  await allOf(lists)
  const listings = await Promise.all(lists)
  const queues = listings.flatMap((listing) => listing.queues)
  const filters = new Map(listings.flatMap((listing) => listing.filters).map((one) => [`${one.topicId} ${one.group}`, one]))
  if (filters.size === 0) return queues
  const warned = new Set<object>()
  return queues.map((queue) => {
    const shared = filters.get(`${queue.topicId} ${queue.group}`)
    if (shared?.pausedUntilMs === undefined || warned.has(shared)) return { ...queue, filter: shared?.conditions }
    // A pause applies to all partitions, but is reported once.
    warned.add(shared)
    const warning = rateLimitedWarning(queue.group, view.image.topicNamesById.get(queue.topicId) ?? '', shared.pausedUntilMs)
    return { ...queue, filter: shared.conditions, warnings: [...queue.warnings, warning] }
  })
}
