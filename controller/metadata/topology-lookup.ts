/** Lookups in the topology. They skip the entries whose node or topic is gone, which are removed a moment later. Pure. */
import type { NodeRun, StoredConsumer, StoredExchange, StoredQueue } from '../../protocol/gen/tidemark/v1/topology.ts'
import { keepsUnfinishedJobs } from '../../protocol/settings/topic-config.ts'
import type { MetadataImage, TopicMetadata } from './image.ts'

/** Separates the virtual host from the name in a resource name. */
export const HOST_SEPARATOR = '--.'

export type Exchange = Omit<StoredExchange, 'resource' | 'virtualHost'>

/** The exchanges that every virtual host has. They are not stored. */
const BUILT_IN = new Map(
  ['direct', 'fanout', 'topic', 'headers', 'match'].map((suffix): [string, Exchange] => {
    const [name, type] = [`amq.${suffix}`, suffix === 'match' ? 'headers' : suffix]
    return [name, { name, type, durable: true, autoDelete: false, internal: false, arguments: Buffer.alloc(0) }]
  }),
)

export function findExchange({ topology }: MetadataImage, resource: string): Exchange | undefined {
  return topology.exchanges.get(resource) ?? BUILT_IN.get(resource.split(HOST_SEPARATOR).at(-1) as string)
}

export function findQueue(image: MetadataImage, resource: string): StoredQueue | undefined {
  const queue = image.topology.queues.get(resource)
  if (queue === undefined) return undefined
  return (queue.node === undefined ? image.topicNamesById.has(queue.id) : isRunning(image, queue.node)) ? queue : undefined
}

/** Why a topic cannot store a queue, or undefined if it can. */
export function queueTopicProblem({ name, partitions, config }: TopicMetadata): string | undefined {
  if (partitions.length === 1 && keepsUnfinishedJobs(config)) return undefined
  const needs = 'one partition, retention.hold.unfinished=true, and neither compaction nor jobs.retention.ms'
  return `topic ${name} exists, and to become a queue it needs ${needs}`
}

export function consumersOf(image: MetadataImage, resource: string): StoredConsumer[] {
  return [...(image.topology.consumers.get(resource)?.values() ?? [])].filter(({ node }) => isRunning(image, node))
}

export function isRunning({ nodes }: MetadataImage, run: NodeRun | undefined): boolean {
  const node = run && nodes.get(run.nodeId)
  return node?.fenced === false && node.nodeEpoch === run?.nodeEpoch
}
