/** The health warning for compacted topics whose writers use different partitioners. */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import type { Access } from '../access/access.ts'
import type { PartitionServices } from '../partitions/services.ts'
import { type HealthReason, listedWarnings } from './operations/health.ts'

/** One warning for each such topic that has partitions on this node and that the caller may describe. */
export function partitionerWarnings(access: Access, { partitions, view }: Pick<PartitionServices, 'partitions' | 'view'>): HealthReason[] {
  const mixed = [...Map.groupBy(partitions.open(), ({ topic }) => topic)].flatMap(([name, replicas]) => {
    const topic = view.image.topics.get(name)
    if (topic === undefined || topic.topicId !== replicas[0]?.topicId) return []
    return partitions.keyPlacement.isMixed(topic, replicas) && access.allows('describe', 'topic', name) ? [topic] : []
  })
  return listedWarnings('PARTITIONER_MISMATCH', mixed, messageOf, 'topics have keys in the wrong partition')
}

function messageOf({ name, config: { partitioner } }: TopicMetadata): string {
  const problem = `some writers of the compacted topic ${name} do not follow its setting partitioner=${partitioner}, so a key can be in several partitions and a tombstone may not delete it`
  const remedy =
    partitioner === 'murmur2'
      ? 'Make every Kafka client use murmur2 (librdkafka: partitioner=murmur2_random), and do not choose partitions explicitly'
      : 'Kafka clients cannot follow murmur3 and the setting cannot be changed, so move the data and the writers to a new topic with partitioner=murmur2'
  return `${problem}. ${remedy}. Repeat the affected deletions with \`tidemark table delete\`; see "Kafka producers" in docs/tables.md`
}
