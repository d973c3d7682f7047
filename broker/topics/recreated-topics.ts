/**
 * Delays the confirmation of a recreated topic until the other nodes know it. Kafka clients identify a topic by its name, so a node with
 * older metadata would serve them the deleted topic. A node that does not catch up loses its metadata lease, and then refuses their
 * offset lookups.
 */
import type { MetadataImage, TopicMetadata } from '../../controller/metadata/image.ts'
import { allBrokers } from '../../controller/metadata/lookup.ts'
import { removedVersion } from '../../controller/metadata/removed-topics.ts'
import type { CreateTopicResult } from '../../controller/requests/requests.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { sleep } from '../../protocol/retry.ts'
import type { NodeServices } from '../membership/services.ts'
import { type StaleLeases, staleLeaseMsOf } from '../membership/stale-leases.ts'

export interface RecreationDeps extends Pick<NodeServices, 'catchUp' | 'checkServing' | 'config' | 'runtime' | 'view'> {
  readonly staleLeases: StaleLeases
  readonly router: {
    readonly failoverMs: number
    unknownTo(nodeId: number, topics: readonly TopicMetadata[]): Promise<readonly TopicMetadata[]>
  }
}

const RETRY_MS = 100

/** A topic that some node may not know. */
interface Unknown {
  readonly name: string
  /** Whether that node leads one of its partitions. */
  readonly isLeader: boolean
}

/**
 * Replaces the result with a retriable error if a leader of the topic does not catch up within a failover. A retry gets
 * `TOPIC_ALREADY_EXISTS`, which clients also treat as a confirmation, so that result waits too.
 */
export async function confirmRecreated(
  broker: RecreationDeps,
  results: readonly CreateTopicResult[],
  signal?: AbortSignal,
): Promise<CreateTopicResult[]> {
  const { catchUp, config, view, router, runtime } = broker
  const names = results.filter((result) => mayBeRecreated(view.image, result)).map(({ name }) => name)
  let unknown: readonly Unknown[] = names.map((name) => ({ name, isLeader: true }))
  const isCurrent = (): boolean =>
    results.every(({ name, error, topicId }) => error !== undefined || view.image.topics.get(name)?.topicId === topicId)
  const untilMs = runtime.clock.monotonic() + Math.max(router.failoverMs, staleLeaseMsOf(config))
  for (let isFirst = true; unknown.length > 0; isFirst = false) {
    if (!isFirst) await sleep(RETRY_MS, runtime.timers, signal)
    broker.checkServing()
    if (isCurrent() || (await catchUp.sync())) unknown = await findUnknown(broker, new Set(unknown.map(({ name }) => name)))
    if (runtime.clock.monotonic() >= untilMs) break
  }
  const unconfirmed = new Set(unknown.filter(({ isLeader }) => isLeader).map(({ name }) => name))
  return results.map((result) => {
    const { name } = result
    if (!unconfirmed.has(name)) return result
    const message = `topic ${name} exists, but one of its leaders may still serve the deleted topic of that name; try again`
    return { name, error: new TidemarkError('REQUEST_TIMED_OUT', message, { outcome: 'indeterminate' }) }
  })
}

function mayBeRecreated({ topics, removedTopics }: MetadataImage, { name, error, topicId }: CreateTopicResult): boolean {
  if (error !== undefined) return error.code === 'TOPIC_ALREADY_EXISTS' && removedTopics.versions.has(name)
  // This node can itself still have the deleted topic.
  return removedVersion(removedTopics, name) > 0 || (topics.get(name)?.topicId ?? topicId) !== topicId
}

/** Asks every node that may have its lease, because a client may have cached any of them as a leader of the deleted topic. */
async function findUnknown({ view, router, runtime, staleLeases }: RecreationDeps, names: ReadonlySet<string>): Promise<Unknown[]> {
  const { image } = view
  const topics = [...names].flatMap((name) => image.topics.get(name) ?? [])
  const nowMs = runtime.clock.monotonic()
  const nodes = allBrokers(image).filter(({ nodeId, fenced }) => !fenced || (staleLeases.get(nodeId)?.untilMs ?? nowMs) > nowMs)
  const unknown = await Promise.all(
    nodes.map(async ({ nodeId }) => {
      const isLed = ({ partitions }: TopicMetadata): boolean => partitions.some(({ leader }) => leader === nodeId)
      const asked = topics.filter((topic) => isLed(topic) || image.removedTopics.versions.has(topic.name))
      const missing = asked.length === 0 ? [] : await router.unknownTo(nodeId, asked)
      return missing.map((topic) => ({ name: topic.name, isLeader: isLed(topic) }))
    }),
  )
  return unknown.flat()
}
