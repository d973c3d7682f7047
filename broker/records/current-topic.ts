/** For readers and writers that outlive changes of their topic. */
import type { MetadataImage, TopicMetadata } from '../../controller/metadata/image.ts'
import { TidemarkError } from '../../protocol/errors.ts'

/** The topic as it is now. Throws `UNKNOWN_TOPIC` if it was deleted, even if another topic has taken its name. */
export function presentTopic(image: MetadataImage, { name, topicId }: Pick<TopicMetadata, 'name' | 'topicId'>): TopicMetadata {
  const present = image.topics.get(name)
  if (present?.topicId === topicId) return present
  throw new TidemarkError('UNKNOWN_TOPIC', `topic ${name} was deleted`, { outcome: 'failed' })
}
