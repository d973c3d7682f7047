/** Creates the metadata records of topic settings. Pure. */
import type { MetadataRecord, TopicConfigRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { keptSetting } from '../../protocol/settings/kept-settings.ts'
import { parseTopicSetting, topicFeatureOf, topicSetting } from '../../protocol/settings/topic-config.ts'
import { checkAllNodesSupport, type Feature, levelOf, raiseFeatureLevel } from './feature-levels.ts'
import type { MetadataImage } from './image.ts'
import { MIN_ISR_KEY, USUAL_MIN_ISR } from './topic-defaults.ts'

/** Topic settings introduced at feature level 2. They are stored in record fields that nodes at level 1 skip. */
const LEVEL_2_SETTINGS: ReadonlyMap<string, Feature> = new Map([['retention.hold.unfinished', 'retention-hold']])

/** Topic settings that limit produced records, and that a leader below feature level 3 would not enforce. */
const PRODUCE_LIMITS = ['max.decompressed.message.bytes', 'message.timestamp.before.max.ms', 'message.timestamp.difference.max.ms']

/** Creates the record that sets a topic setting to a validated value, or resets the setting if `text` is undefined. */
export function configRecord(topicId: string, key: string, text: string | undefined): MetadataRecord {
  return topicRecord({ topicId, key, value: text })
}

export function implicitMinIsrRecord(topicId: string): MetadataRecord {
  return topicRecord({ topicId, key: MIN_ISR_KEY, value: String(USUAL_MIN_ISR), implicit: true })
}

/** Throws `UPGRADE_REQUIRED` if a node of the cluster would ignore one of the settings, and so break a guarantee. */
export function checkSettingsSupported(image: MetadataImage, texts: Readonly<Record<string, string>>): void {
  for (const [key, text] of Object.entries(texts)) {
    const added = LEVEL_2_SETTINGS.get(key) ?? topicFeatureOf(key)
    if (added !== undefined) checkAllNodesSupport(image, added)
    if (isEmptyPolicy(key, text)) checkAllNodesSupport(image, 'empty-cleanup-policy')
    if (PRODUCE_LIMITS.includes(key) && !isNoLimit(key, text)) checkAllNodesSupport(image, 'produce-limits')
  }
}

/**
 * Returns `records`, preceded by a record that raises the cluster's feature level if an older node could neither apply nor safely skip one
 * of them. Throws `UPGRADE_REQUIRED` unless all nodes support that level.
 */
export function withRequiredLevel(image: MetadataImage, records: readonly MetadataRecord[]): MetadataRecord[] {
  const level = records.reduce((highest, record) => Math.max(highest, requiredLevel(record)), 0)
  return [...raiseFeatureLevel(image, level).records, ...records]
}

function requiredLevel({ record }: MetadataRecord): number {
  if (record?.$case === 'groupConfig' && isConsumerSetting(record.value.key)) return levelOf('consumer-group-settings')
  if (record?.$case === 'nodeConfig') return levelOf('cluster-settings')
  if (record?.$case !== 'topicConfig') return 0
  const { key, value } = record.value
  const feature = isEmptyPolicy(key, value) ? 'empty-cleanup-policy' : topicFeatureOf(key)
  return feature === undefined ? 0 : levelOf(feature)
}

/** Whether `key` is one of a group's `consumer.*` settings. Nodes below feature level 3 exit when they read such a setting. */
export function isConsumerSetting(key: string): boolean {
  return key.startsWith('consumer.')
}

function isEmptyPolicy(key: string | undefined, text: string | undefined): boolean {
  return key === 'cleanup.policy' && text?.trim() === ''
}

function isNoLimit(key: string, text: string): boolean {
  if (keptSetting(key) !== undefined) return Number(text) > Number.MAX_SAFE_INTEGER
  const setting = topicSetting(key)
  return parseTopicSetting(key, setting, text) === parseTopicSetting(key, setting, setting.defaultText)
}

function topicRecord(value: TopicConfigRecord): MetadataRecord {
  return { record: { $case: 'topicConfig', value } }
}
