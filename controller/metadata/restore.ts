/** Adds topics and other metadata from an archive. Whatever the cluster already has is kept, so a request can be repeated. Pure. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { RestoredTopic } from '../../protocol/gen/tidemark/v1/controller.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { Internal } from '../../protocol/grpc/entry-errors.ts'
import type { RequestOf } from '../requests/requests.ts'
import { isInternalTopic } from '../../protocol/naming/internal-topics.ts'
import { accessKey } from './access.ts'
import { applyBatch } from './apply.ts'
import { archiveRecord } from './archives.ts'
import { deadLetterRecords } from './dead-letter-targets.ts'
import type { Decision } from './decision.ts'
import { supportedDefaultReplicas } from './default-replicas.ts'
import type { MetadataImage } from './image.ts'
import { createTopics } from './topics.ts'
import { mirrorRecord, topicMirrorRecord } from './mirror-state.ts'
import { findEntry } from './topology.ts'

export function restoreMetadata(image: MetadataImage, request: RequestOf<'restoreMetadata'>): Decision<Record<string, never>> {
  const topics = request.topics.filter(({ topicId }) => !image.topicNamesById.has(topicId))
  const first = [
    ...producerIdRecords(image, request.nextProducerId),
    ...request.records.flatMap((record) => missingRecords(image, record)),
    ...topics.flatMap(({ name }) => replacedTopicRecords(image, name)),
    ...topics.flatMap((topic) => pausedByRestore(image, topic)).map(pauseRecord),
  ]
  const draft = applyBatch(image, image.version, { records: first }).image
  return { records: [...first, ...topicRecords(draft, topics)], response: {} }
}

/** The webhooks and routes that would process the topic from its start, because it does not return with their positions. */
export function pausedByRestore(image: MetadataImage, { name, topicId }: Pick<RestoredTopic, 'name' | 'topicId'>): string[] {
  if (image.restorableTopics.has(topicId)) return []
  const webhooks = image.pushes.values().filter(({ topic }) => topic === name)
  return [...webhooks, ...image.routes.values().filter(({ source }) => source === name)].map((reader) => reader.name)
}

function pauseRecord(group: string): MetadataRecord {
  return { record: { $case: 'groupConfig', value: { group, key: 'paused', value: 'true' } } }
}

function producerIdRecords({ nextProducerId: firstProducerId }: MetadataImage, nextProducerId: number): MetadataRecord[] {
  if (nextProducerId <= firstProducerId) return []
  return [{ record: { $case: 'producerIdBlock', value: { nodeId: -1, firstProducerId, nextProducerId } } }]
}

/** Removes an internal topic that the new cluster has created for itself before the restore. */
function replacedTopicRecords({ topics }: MetadataImage, name: string): MetadataRecord[] {
  const topicId = isInternalTopic(name) ? topics.get(name)?.topicId : undefined
  return topicId === undefined ? [] : [{ record: { $case: 'removeTopic', value: { topicId } } }]
}

/** Returns the record unless the cluster has an entry with its key. A webhook, route or mirror is added paused. */
function missingRecords(image: MetadataImage, restored: MetadataRecord): MetadataRecord[] {
  const { record } = restored
  const isDefined = (name: string): boolean => image.pushes.has(name) || image.routes.has(name)
  switch (record?.$case) {
    case 'access':
      return record.value.entry === undefined || image.access.has(accessKey(record.value.entry)) ? [] : [restored]
    case 'groupConfig':
      return image.groupConfigs.get(record.value.group)?.[record.value.key] !== undefined || isDefined(record.value.group) ? [] : [restored]
    case 'nodeConfig':
      return record.value.nodeId !== undefined || Object.hasOwn(image.clusterConfigs, record.value.key) ? [] : [restored]
    case 'mirror': {
      const { name, mirror } = record.value
      return mirror === undefined || image.mirrors.has(name) ? [] : [mirrorRecord(name, { ...mirror, paused: true })]
    }
    case 'topology':
      return record.value.entry === undefined || findEntry(image.topology, record.value.entry) !== undefined ? [] : [restored]
    case 'push':
    case 'route': {
      const { name: group } = record.value
      return isDefined(group) ? [] : [pauseRecord(group), restored]
    }
    default:
      throw new TidemarkError('INVALID_REQUEST', `a metadata record of the type ${record?.$case ?? 'unknown'} cannot be restored`)
  }
}

function topicRecords(image: MetadataImage, topics: readonly Internal<RestoredTopic>[]): MetadataRecord[] {
  const requested = topics.map(({ name, replicas, configs, partitions }) => ({
    name,
    replicas,
    partitions: partitions.length,
    configs: isInternalTopic(name) ? {} : configs,
  }))
  let created = 0
  const context = { defaults: { partitions: 1, replicas: 1 }, newTopicId: () => (topics[created++] as RestoredTopic).topicId }
  const { records, response } = createTopics(image, { topics: requested, validateOnly: false }, { ...context, isRestore: true })
  const failed = response.topics.find(({ error }) => error !== undefined)
  if (failed?.error !== undefined)
    throw new TidemarkError(failed.error.code, `cannot restore ${failed.name}: ${failed.error.message}`, { outcome: 'failed' })
  const byId = new Map(topics.map((topic) => [topic.topicId, topic]))
  return records.flatMap(({ record }): MetadataRecord[] => {
    if (record?.$case === 'topic') {
      const { restoreId, hasGrown, hasDefaultReplicas, deadLetters, mirror } = byId.get(record.value.topicId) ?? {}
      return [
        { record: { ...record, value: { ...record.value, restoreId, hasGrown } } },
        ...(record.value.internal ? [] : supportedDefaultReplicas(image, record.value.topicId, hasDefaultReplicas)),
        ...deadLetterRecords(record.value.topicId, deadLetters),
        ...(mirror === undefined ? [] : [topicMirrorRecord(record.value.topicId, mirror)]),
      ]
    }
    if (record?.$case !== 'partition') return [{ record }]
    const { topicId, partition } = record.value
    const { leaderEpoch = 0, archive } = byId.get(topicId)?.partitions[partition] ?? {}
    return [{ record: { $case: 'partition', value: { ...record.value, leaderEpoch } } }, archiveRecord(topicId, partition, archive)]
  })
}
