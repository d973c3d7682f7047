/** Counts the messages of many queues with a few requests per node. Unlike a declaration, this does not restart `x-expires`. */
import { describeQueues } from '../../queues/operations/describe-queues.ts'
import { nodeContext } from '../../records/node-context.ts'
import { THIS_NODE } from '../../records/router.ts'
import type { QueueCounts, StoredQueue } from '../admin-types.ts'
import { queueNameOf } from '../names.ts'
import { nodeCalls } from './node-calls.ts'

const TIMEOUT_MS = 5000

export type CountDeps = Parameters<typeof nodeCalls>[0]

/** By resource name. A queue is missing if a node that its count depends on is unavailable. */
export async function countMessages(broker: CountDeps, queues: readonly StoredQueue[]): Promise<Map<string, QueueCounts>> {
  const byNode = Map.groupBy(queues, ({ node }) => node?.nodeId)
  const results = await Promise.allSettled(
    Array.from(byNode, ([nodeId, own]) => (nodeId === undefined ? countDurable(broker, own) : countTemporary(broker, nodeId, own))),
  )
  return new Map(results.flatMap((result) => (result.status === 'fulfilled' ? result.value : [])).map((one) => [one.resource, one]))
}

/** Uses the node's permissions, because a declaration also returns a count without access to the group. */
async function countDurable(broker: CountDeps, queues: readonly StoredQueue[]): Promise<QueueCounts[]> {
  const groups = new Map(queues.map(({ resource }) => [resource, queueNameOf(resource).group]))
  await broker.lazyQueues.load()
  return (await describeQueues(nodeContext(broker, queueNameOf('').purpose), broker, { topic: '', group: '' }))
    .filter(({ topic, group, partition, error }) => groups.get(topic) === group && partition === 0 && error === undefined)
    .map(({ topic, ready, leased }) => ({ resource: topic, ready, unacknowledged: leased }))
}

async function countTemporary(broker: CountDeps, nodeId: number, queues: readonly StoredQueue[]): Promise<QueueCounts[]> {
  const response = await broker.router.toNode(THIS_NODE, nodeId, {
    kind: 'read',
    timeoutMs: TIMEOUT_MS,
    local: () => nodeCalls(broker).countTemporaryQueues({}),
    remote: (node) => node.countTemporaryQueues({}),
  })
  const counts = new Map(response.queues.map((one) => [one.resource, one]))
  return queues.map(({ resource }) => counts.get(resource) ?? { resource, ready: 0, unacknowledged: 0 })
}
