/** Reads the mirror state of topics, and builds its records. Pure. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataRecord, MirrorCheckpoint, StoredMirror, TopicMirror } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { TOPIC_SETTINGS } from '../../protocol/settings/topic-config.ts'
import type { MetadataImage, TopicMetadata } from './image.ts'

export type { MirrorCheckpoint, StoredMirror, TopicMirror }

export type MirrorTopic = TopicMetadata & { readonly mirror: TopicMirror }

const NO_CHECKPOINT: MirrorCheckpoint = {
  sourceEpoch: -1,
  syncedMs: 0,
  blocked: '',
  isSkippable: false,
  skipsMissing: false,
  wasComplete: false,
}

/** Durability and storage depend on this cluster's hardware, and the other settings on queues, which are not mirrored. */
const LOCAL_SETTINGS =
  /^(durability|min\.insync\.replicas|retention\.hold\.unfinished|jobs\.dead\.letter\.topic|(remote|local|backlog|sqs)\..*)$/

export function isMirroredSetting(key: string): boolean {
  return Object.hasOwn(TOPIC_SETTINGS, key) && !LOCAL_SETTINGS.test(key)
}

/** True until the topic is promoted. Only its mirror may write to it. */
export function isMirrored({ mirror }: Pick<TopicMetadata, 'mirror'>): boolean {
  return mirror !== undefined && mirror.ends.length === 0
}

/** True if the mirror may append to the topic. */
export function isCopying(topic: Pick<TopicMetadata, 'mirror'>): boolean {
  return isMirrored(topic) && topic.mirror?.stopped === false
}

export function mirroredError(topic: string, action = 'write to'): TidemarkError {
  return new TidemarkError('TOPIC_MIRRORED', `cannot ${action} topic ${topic}: it is a read-only mirror until it is promoted`, {
    outcome: 'failed',
  })
}

export function checkpointOf({ mirror }: Pick<TopicMetadata, 'mirror'>, partition: number): MirrorCheckpoint {
  return mirror?.checkpoints[partition] ?? NO_CHECKPOINT
}

/** The topics of a mirror, including promoted ones, sorted by name. It scans all topics. */
export function topicsOfMirror({ topics }: MetadataImage, name: string): MirrorTopic[] {
  return [...topics.values().filter((topic): topic is MirrorTopic => topic.mirror?.name === name)].sort((a, b) =>
    a.name < b.name ? -1 : 1,
  )
}

export function mirrorRecord(name: string, mirror: StoredMirror | undefined): MetadataRecord {
  return { record: { $case: 'mirror', value: { name, mirror } } }
}

export function topicMirrorRecord(topicId: string, state: TopicMirror | undefined): MetadataRecord {
  return { record: { $case: 'topicMirror', value: { topicId, state } } }
}
