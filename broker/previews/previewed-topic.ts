/** Looks up the topic of a previewed change. */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { existingTopic } from '../../controller/metadata/lookup.ts'
import type { NodeServices } from '../membership/services.ts'

/** Includes every change that was committed before the call. Throws `UNKNOWN_TOPIC`, and refuses an internal topic. */
export async function currentTopic(
  broker: Pick<NodeServices, 'catchUp' | 'view'>,
  name: string,
): Promise<{ readonly topic: TopicMetadata; readonly metadataVersion: number }> {
  await broker.catchUp.requireSync()
  const { image } = broker.view
  return { topic: existingTopic(image, name), metadataVersion: image.version }
}
