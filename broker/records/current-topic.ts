/** Refreshes topic metadata for long-lived readers and writers. */
import type { MetadataImage, TopicMetadata } from '../../controller/metadata/image.ts'
import { TidemarkError } from '../../protocol/errors.ts'

/** Returns the topic's current metadata. Throws `UNKNOWN_TOPIC` if it was deleted, even if it has been recreated under the same name. */
export function currentTopic(image: MetadataImage, { name, topicId }: Pick<TopicMetadata, 'name' | 'topicId'>): TopicMetadata {
  const current = image.topics.get(name)
  if (current?.topicId === topicId) return current
  throw new TidemarkError('UNKNOWN_TOPIC', `topic ${name} was deleted`, { outcome: 'failed' })
}
