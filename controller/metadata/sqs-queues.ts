/** The conditions under which a topic can be an SQS queue without losing or reordering messages. Pure. */
import { TidemarkError } from '../../protocol/errors.ts'
import { isCompacted, parseTopicConfig } from '../../protocol/settings/topic-config.ts'
import type { MetadataImage, TopicMetadata } from './image.ts'

/** Checks the settings and the partition count that a topic would have after a change. */
export function checkSqsQueue(
  { clusterConfigs }: MetadataImage,
  name: string,
  configs: TopicMetadata['configs'],
  partitions: number,
): void {
  if (configs['sqs.queue'] === undefined) return
  const config = parseTopicConfig(configs, clusterConfigs)
  if (config.sqsQueue === 'none') return
  const refusal = (problem: string): TidemarkError => new TidemarkError('INVALID_CONFIG', `topic ${name} has sqs.queue, so ${problem}`)
  if (isCompacted(config)) throw refusal('it cannot be compacted, which would remove unreceived messages; use cleanup.policy=delete')
  // Adding partitions moves keys, and Kafka producers may hash them differently.
  if (config.sqsQueue === 'fifo' && partitions > 1)
    throw new TidemarkError(
      'INVALID_PARTITIONS',
      `the FIFO queue ${name} can have only one partition, because more could reorder its messages`,
    )
}
