/**
 * Delays the confirmation of a recreated topic until the other nodes know it. Kafka clients identify a topic by its name, so a node with
 * older metadata would serve them the deleted topic.
 */
import type { MetadataImage, TopicMetadata } from '../../controller/metadata/image.ts'
import { allBrokers } from '../../controller/metadata/lookup.ts'
import { removedVersion } from '../../controller/metadata/removed-topics.ts'
import type { CreateTopicResult } from '../../controller/requests/requests.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { sleep } from '../../protocol/retry.ts'
import type { NodeServices } from '../membership/services.ts'

export interface RecreationDeps extends Pick<NodeServices, 'catchUp' | 'checkServing' | 'runtime' | 'view'> {
  readonly router: {
    readonly failoverMs: number
    unknownTo(nodeId: number, topics: readonly TopicMetadata[]): Promise<readonly TopicMetadata[]>
  }
}

const RETRY_MS = 100

/**
 * Replaces the result with a retriable error if a leader of the topic does not catch up within a failover. A retry gets
 * `TOPIC_ALREADY_EXISTS`, which clients also treat as a confirmation, so that result waits too.
 */
export async function confirmRecreated(
  broker: RecreationDeps,
  results: readonly CreateTopicResult[],
  signal?: AbortSignal,
): Promise<CreateTopicResult[]> {
  const { catchUp, view, router, runtime } = broker
  let names = new Set(results.filter((result) => mayBeRecreated(view.image, result)).map(({ name }) => name))
  const isCurrent = (): boolean =>
    results.every(({ name, error, topicId }) => error !== undefined || view.image.topics.get(name)?.topicId === topicId)
  const untilMs = runtime.clock.monotonic() + router.failoverMs
  for (let isFirst = true; names.size > 0; isFirst = false) {
    if (!isFirst) await sleep(RETRY_MS, runtime.timers, signal)
    broker.checkServing()
    if (isCurrent() || (await catchUp.sync())) names = await unknownToLeaders(broker, names, isFirst)
    if (runtime.clock.monotonic() >= untilMs) break
  }
  return results.map((result) => {
    const { name } = result
    if (!names.has(name)) return result
    const message = `topic ${name} exists, but one of its leaders may still serve the deleted topic of that name; try again`
    return { name, error: new TidemarkError('REQUEST_TIMED_OUT', message, { outcome: 'indeterminate' }) }
  })
}

function mayBeRecreated({ topics, removedTopics }: MetadataImage, { name, error, topicId }: CreateTopicResult): boolean {
  if (error !== undefined) return error.code === 'TOPIC_ALREADY_EXISTS' && removedTopics.versions.has(name)
  // This node can itself still have the deleted topic.
  return removedVersion(removedTopics, name) > 0 || (topics.get(name)?.topicId ?? topicId) !== topicId
}

/** `asksAll` also makes the other nodes catch up, because a client may have cached one of them as a leader of the deleted topic. */
async function unknownToLeaders({ view, router }: RecreationDeps, names: ReadonlySet<string>, asksAll: boolean): Promise<Set<string>> {
  const { image } = view
  const topics = [...names].flatMap((name) => image.topics.get(name) ?? [])
  const unknown = await Promise.all(
    allBrokers(image).map(async ({ nodeId, fenced }) => {
      const isLed = ({ partitions }: TopicMetadata): boolean => partitions.some(({ leader }) => leader === nodeId)
      const asked = topics.filter((topic) => isLed(topic) || (asksAll && image.removedTopics.versions.has(topic.name)))
      return fenced || asked.length === 0 ? [] : (await router.unknownTo(nodeId, asked)).filter(isLed)
    }),
  )
  return new Set(unknown.flat().map(({ name }) => name))
}
