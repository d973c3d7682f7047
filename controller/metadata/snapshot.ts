/** Converts between images and snapshots. A snapshot is a list of records that rebuilds the image from an empty one. Pure. */
import type { MetadataRecord, MetadataSnapshot } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { compareAccess } from './access.ts'
import { applyBatch } from './apply.ts'
import { archiveRecord } from './archives.ts'
import { configRecord, implicitMinIsrRecord } from './config-records.ts'
import { deadLetterRecords } from './dead-letter-targets.ts'
import { defaultReplicasRecords } from './default-replicas.ts'
import { EMPTY_IMAGE, type MetadataDelta, type MetadataImage, type NodeMetadata, partitionRecord, type TopicMetadata } from './image.ts'
import { nodeConfigRecords } from './node-configs.ts'
import { routeRecords } from './routes.ts'
import { webhookRecords } from './webhooks.ts'
import { mirrorRecord, topicMirrorRecord } from './mirror-state.ts'
import { sortedByName } from './named-resources.ts'
import { topologyRecords } from './topology.ts'

/** A snapshot whose records are created while they are read. They can be read once, at any later time. */
export type LazySnapshot = Omit<MetadataSnapshot, 'records'> & { readonly records: Iterable<MetadataRecord> }

export function imageToSnapshot(image: MetadataImage): MetadataSnapshot {
  const snapshot = lazySnapshot(image)
  return { ...snapshot, records: [...snapshot.records] }
}

export function lazySnapshot(image: MetadataImage): LazySnapshot {
  const { forgottenVersion, versions } = image.removedTopics
  const topics = [...versions].map(([name, version]) => ({ name, version }))
  const removedTopics = { forgottenVersion, topics, restorable: [...image.restorableTopics.values()] }
  return {
    version: image.version,
    records: recordsOf(image),
    removedTopics,
    clusterConfigsVersion: image.clusterConfigsVersion || undefined,
  }
}

/** Entries are sorted by name, so that the same image serializes identically on every node. */
function* recordsOf(image: MetadataImage): Generator<MetadataRecord> {
  const { clusterId, featureLevel, nextProducerId } = image
  if (clusterId !== '' || featureLevel > 0) yield { record: { $case: 'cluster', value: { clusterId, featureLevel } } }
  if (nextProducerId > 0) yield { record: { $case: 'producerIdBlock', value: { nodeId: -1, firstProducerId: 0, nextProducerId } } }
  if (image.highestSchemaId > 0) yield { record: { $case: 'schemaId', value: { highest: image.highestSchemaId } } }
  for (const node of [...image.nodes.values()].sort((a, b) => a.nodeId - b.nodeId)) yield* nodeRecords(node)
  for (const topic of [...image.topics.values()].sort((a, b) => (a.name < b.name ? -1 : 1))) yield* topicRecords(topic)
  for (const [, entry] of [...image.access].sort(([a], [b]) => (a < b ? -1 : 1)))
    yield { record: { $case: 'access', value: { entry, removed: false } } }
  for (const [group, configs] of [...image.groupConfigs].sort(([a], [b]) => (a < b ? -1 : 1)))
    for (const [key, value] of Object.entries(configs).sort(([a], [b]) => (a < b ? -1 : 1)))
      yield { record: { $case: 'groupConfig', value: { group, key, value } } }
  yield* [...webhookRecords(image.pushes), ...routeRecords(image.routes), ...nodeConfigRecords(image)]
  for (const [name, mirror] of sortedByName(image.mirrors)) yield mirrorRecord(name, mirror)
  yield* topologyRecords(image.topology)
}

export function imageFromSnapshot({
  version,
  records,
  removedTopics: removed,
  clusterConfigsVersion = 0,
}: MetadataSnapshot): MetadataImage {
  const { forgottenVersion, topics } = removed ?? { forgottenVersion: version, topics: [] }
  const removedTopics = { forgottenVersion, versions: new Map(topics.map((topic) => [topic.name, topic.version])) }
  const image = records.length === 0 ? EMPTY_IMAGE : applyBatch(EMPTY_IMAGE, 0, { records: [...records] }).image
  const restorableTopics = new Map(removed?.restorable.map((topic) => [topic.topicId, topic]))
  return { ...image, version, removedTopics, restorableTopics, clusterConfigsVersion }
}

/** Computes the delta between two images of the same log, for when a snapshot replaces the records in between. */
export function compareImages(before: MetadataImage, after: MetadataImage): MetadataDelta {
  // A topic that was deleted and undeleted in between has its old id, but new logs.
  const isSame = ({ name }: TopicMetadata): boolean =>
    before.topics.get(name)?.topicId === after.topics.get(name)?.topicId && (after.removedTopics.versions.get(name) ?? 0) <= before.version
  const topics = [...after.topics.values()]
  const createdTopics = topics.filter((topic) => !isSame(topic))
  return {
    // Unchanged topics are included too, which is harmless for subscribers.
    changedTopics: topics,
    createdTopics,
    removedTopics: [...before.topics.values()].filter((topic) => !isSame(topic)),
    changedPartitions: topics.flatMap((topic) => topic.partitions.map((_, partition) => ({ topic, partition }))),
    changedNodes: [...after.nodes.values()],
    removedNodes: [...before.nodes.keys()].filter((nodeId) => !after.nodes.has(nodeId)),
    changedAccess: compareAccess(before.access, after.access),
    // Groups with unchanged settings are included too.
    changedGroups: [...new Set([...before.groupConfigs.keys(), ...after.groupConfigs.keys()])],
  }
}

function nodeRecords({
  fenced,
  fencedVersion,
  shuttingDown,
  draining,
  diskMissingBytes,
  moveThrottle,
  degradation,
  changedVersion,
  ...registration
}: NodeMetadata): MetadataRecord[] {
  const { nodeId, nodeEpoch } = registration
  return [
    {
      record: {
        $case: 'registerNode',
        value: { ...registration, roles: [...registration.roles], alternatives: [...registration.alternatives] },
      },
    },
    {
      record: {
        $case: 'nodeState',
        value: {
          nodeId,
          nodeEpoch,
          fenced,
          fencedVersion,
          shuttingDown,
          draining,
          diskMissingBytes,
          moveThrottle,
          degradation,
          changedVersion,
        },
      },
    },
  ]
}

function topicRecords({
  name,
  topicId,
  internal,
  changedVersion,
  configs,
  hasImplicitMinIsr,
  hasDefaultReplicas,
  partitions,
  archives,
  restoreId,
  hasGrown,
  createdVersion,
  deadLetters,
  mirror,
}: TopicMetadata): MetadataRecord[] {
  return [
    { record: { $case: 'topic', value: { name, topicId, internal, changedVersion, restoreId, hasGrown, createdVersion } } },
    ...Object.entries(configs)
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([key, value]) => configRecord(topicId, key, value)),
    ...(hasImplicitMinIsr ? [implicitMinIsrRecord(topicId)] : []),
    ...defaultReplicasRecords(topicId, hasDefaultReplicas),
    ...deadLetterRecords(topicId, deadLetters),
    ...(mirror === undefined ? [] : [topicMirrorRecord(topicId, mirror)]),
    ...partitions.map(
      (state, partition): MetadataRecord => ({ record: { $case: 'partition', value: partitionRecord(topicId, partition, state) } }),
    ),
    ...[...(archives ?? [])].sort(([a], [b]) => a - b).map(([partition, state]) => archiveRecord(topicId, partition, state)),
  ]
}
