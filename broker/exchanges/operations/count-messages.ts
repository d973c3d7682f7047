/** Counts the messages of many queues with a few requests per node. Unlike a declaration, this does not restart `x-expires`. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { QueueCounts } from '../../../protocol/gen/tidemark/v1/exchange_nodes.ts'
import type { StoredQueue } from '../../../protocol/gen/tidemark/v1/topology.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import { describeQueues } from '../../queues/operations/describe-queues.ts'
import { lookUpPositions } from '../../records/log-positions.ts'
import { nodeContext } from '../../records/node-context.ts'
import { THIS_NODE } from '../../records/router.ts'
import { queueNameOf } from '../names.ts'
import type { NodeCallDeps } from './node-calls.ts'

const TIMEOUT_MS = 5000
const READ = { kind: 'read', timeoutMs: TIMEOUT_MS } as const
const RECOUNTS_MAX = 32

/** By resource name. A queue is missing if a node that its count depends on is unavailable. */
export async function countMessages(broker: NodeCallDeps, queues: readonly StoredQueue[]): Promise<Map<string, QueueCounts>> {
  const byNode = Map.groupBy(queues, ({ node }) => node?.nodeId)
  const results = await Promise.allSettled(
    Array.from(byNode, ([nodeId, own]) => (nodeId === undefined ? countDurable(broker, own) : countTemporary(broker, nodeId, own))),
  )
  return new Map(results.flatMap((result) => (result.status === 'fulfilled' ? result.value : [])).map((one) => [one.resource, one]))
}

/** Uses the node's permissions, because a declaration also returns a count without access to the group. */
async function countDurable(broker: NodeCallDeps, queues: readonly StoredQueue[]): Promise<QueueCounts[]> {
  const groups = new Map(queues.map(({ resource }) => [resource, queueNameOf(resource).group]))
  const counts = (await describeQueues(nodeContext(broker, queueNameOf('').purpose), broker, { topic: '', group: '' }))
    .filter(({ topic, group, partition, error }) => groups.get(topic) === group && partition === 0 && error === undefined)
    .map(({ topic, ready, leased }) => ({ resource: topic, ready, unacknowledged: leased }))
  const backlogs = counts.filter(({ ready }) => ready > 0)
  const positions = await lookUpPositions(
    broker,
    backlogs.map(({ resource }) => ({ topic: resource, partition: 0, target: { kind: 'latest' } })),
  )
  // The queue engine counts the markers and the aborted records of a long backlog as messages.
  const estimated = backlogs.filter((_, at) => !TidemarkError.is(positions[at]) && positions[at]?.hasTransactions === true)
  const untilMs = broker.runtime.clock.monotonic() + TIMEOUT_MS
  await mapConcurrently(estimated, RECOUNTS_MAX, async (one) => {
    if (broker.runtime.clock.monotonic() < untilMs) one.ready = await countAtHome(broker, one.resource).catch(() => one.ready)
  })
  return counts
}

async function countAtHome(broker: NodeCallDeps, resource: string): Promise<number> {
  const id = broker.view.image.topics.get(resource)?.topicId ?? ''
  const request = { resource, id, call: { $case: 'count', value: true } } as const
  const home = { topic: resource, topicId: id, partition: 0 }
  return (await broker.router.callLeader(THIS_NODE, home, 'ExchangeNodes/CallQueueHome', request, READ)).count
}

async function countTemporary(broker: NodeCallDeps, nodeId: number, queues: readonly StoredQueue[]): Promise<QueueCounts[]> {
  const response = await broker.router.callNode(THIS_NODE, nodeId, 'ExchangeNodes/CountTemporaryQueues', {}, READ)
  const counts = new Map(response.queues.map((one) => [one.resource, one]))
  return queues.map(({ resource }) => counts.get(resource) ?? { resource, ready: 0, unacknowledged: 0 })
}
