/**
 * Delays the confirmation of a recreated topic until the other nodes know it. Kafka clients identify a topic by its name, so a node with
 * older metadata would serve them the deleted topic.
 */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { removedVersion } from '../../controller/metadata/removed-topics.ts'
import type { CreateTopicResult } from '../../controller/requests/requests.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { type SpreadDeps, spreadMetadata } from './metadata-spread.ts'

/**
 * Replaces the result with a retriable error if a leader of the topic does not catch up in time. A retry gets
 * `TOPIC_ALREADY_EXISTS`, which clients also treat as a confirmation, so that result waits too.
 */
export async function confirmRecreated(
  broker: SpreadDeps,
  results: readonly CreateTopicResult[],
  signal?: AbortSignal,
): Promise<CreateTopicResult[]> {
  const { view } = broker
  const names = results.filter((result) => mayBeRecreated(view.image, result)).map(({ name }) => name)
  if (names.length === 0) return [...results]
  const leads = (nodeId: number, name: string): boolean =>
    view.image.topics.get(name)?.partitions.some(({ leader }) => leader === nodeId) ?? true
  // A client may have cached any node as a leader of the deleted topic.
  const isAffected = (nodeId: number): boolean => names.some((name) => view.image.removedTopics.versions.has(name) || leads(nodeId, name))
  const behind = await spreadMetadata(broker, { signal, isAffected })
  const unconfirmed = new Set(names.filter((name) => behind.some((nodeId) => leads(nodeId, name))))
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
