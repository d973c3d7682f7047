/**
 * Records whether a replication factor below the standard one was requested, or only reflects the size of the cluster at the time. Pure.
 * `raise-replicas.ts` raises the topics of the second kind.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { ReplicaChoice } from '../../protocol/gen/tidemark/v1/cluster.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { companionSources, truncatedCompanionSource } from '../../protocol/jobs/companion-topics.ts'
import { allNodesSupport, checkAllNodesSupport } from './feature-levels.ts'
import type { MetadataImage, PartitionMetadata, TopicMetadata } from './image.ts'
import { existingTopic, targetReplicas } from './lookup.ts'
import { REPLICAS_USUAL } from './topic-defaults.ts'

/** Returns the record that sets `hasDefaultReplicas`, unless the value is unknown. */
export function defaultReplicasRecords(topicId: string, hasDefaultReplicas: boolean | undefined): MetadataRecord[] {
  return hasDefaultReplicas === undefined ? [] : [{ record: { $case: 'topicConfig', value: { topicId, key: '', hasDefaultReplicas } } }]
}

/** Like `defaultReplicasRecords`, but stores nothing while a node would drop the value from its snapshots. */
export function supportedDefaultReplicas(image: MetadataImage, topicId: string, value: boolean | undefined): MetadataRecord[] {
  return allNodesSupport(image, 'default-replicas') ? defaultReplicasRecords(topicId, value) : []
}

/**
 * `hasDefaultReplicas` for a new topic whose request or settings name a replication factor. Dead-letter and results topics are created with
 * the factor of their source, so they share its value.
 */
export function inheritedDefaultReplicas({ topics }: MetadataImage, name: string): boolean | undefined {
  const prefix = truncatedCompanionSource(name)
  const sources = [
    ...companionSources(name).flatMap((source) => topics.get(source) ?? []),
    ...(prefix === undefined ? [] : topics.values().filter((topic) => topic.name.startsWith(prefix))),
  ]
  if (sources.some(({ hasDefaultReplicas }) => hasDefaultReplicas)) return true
  return sources.some(hasUnexplainedReplica) ? undefined : false
}

export function hasFewReplicas(state: PartitionMetadata): boolean {
  return targetReplicas(state).length < REPLICAS_USUAL
}

/** Whether the topic has a partition with one replica, and it is unknown whether that was requested. */
export function hasUnexplainedReplica({ internal, hasDefaultReplicas, partitions }: TopicMetadata): boolean {
  return !internal && hasDefaultReplicas === undefined && partitions.some((state) => targetReplicas(state).length === 1)
}

/** Applies an operator's decision to raise or keep the replicas of topics. Returns the topics that it concerns, sorted by name. */
export function chooseReplicas(image: MetadataImage, { topics, keep }: ReplicaChoice): { records: MetadataRecord[]; names: string[] } {
  checkAllNodesSupport(image, 'default-replicas')
  if (keep && topics.length === 0) throw new TidemarkError('INVALID_REQUEST', 'name the topics that keep their replication factor')
  const selected =
    topics.length > 0
      ? [...new Set(topics)].map((name) => existingTopic(image, name))
      : [...image.topics.values()].filter((topic) => topic.hasDefaultReplicas === true || hasUnexplainedReplica(topic))
  const affected = selected.filter(({ hasDefaultReplicas, partitions }) => hasDefaultReplicas === true || partitions.some(hasFewReplicas))
  return {
    records: affected.flatMap(({ topicId, hasDefaultReplicas }) =>
      hasDefaultReplicas === !keep ? [] : defaultReplicasRecords(topicId, !keep),
    ),
    names: affected.map(({ name }) => name).sort(),
  }
}
