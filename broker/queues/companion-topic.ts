/** Finds or creates a topic that accompanies a queue: its dead-letter topic or its results topic. */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { createDeadLetterTopic, type deadLetterTopicOptions } from '../../protocol/jobs/dead-letters.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { PartitionServices } from '../partitions/services.ts'

export type CompanionTopicDeps = Pick<PartitionServices, 'catchUp' | 'controller' | 'partitions' | 'view'>

/** Returns the first of `names` that exists, or else creates the first that does not collide with another topic. */
export async function companionTopic(
  { view, controller, catchUp, partitions }: CompanionTopicDeps,
  names: readonly string[],
  options: ReturnType<typeof deadLetterTopicOptions>,
): Promise<TopicMetadata> {
  const [known] = names.flatMap((name) => view.image.topics.get(name) ?? [])
  if (known !== undefined) return known
  const name = await createDeadLetterTopic(names, async (wanted) => {
    const error = (await controller.send('createTopics', { topics: [{ name: wanted, ...options }], validateOnly: false })).topics[0]?.error
    if (error !== undefined) throw error
  })
  await catchUp.sync()
  await partitions.opened([name])
  const created = view.image.topics.get(name)
  if (created === undefined)
    throw new TidemarkError('LEADER_NOT_AVAILABLE', `topic ${name} was created, but its metadata has not reached this node yet`)
  return created
}
