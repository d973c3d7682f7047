/**
 * Encodes topic settings as metadata records that older nodes can apply. Pure.
 *
 * An older node exits when it reads a setting or value that it does not accept. Such a value is therefore stored twice in one record: as
 * given, in fields that older nodes skip, and as the closest value that they accept.
 */
import type { MetadataRecord, TopicConfigRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { type KeptSetting, keptSetting } from '../../protocol/settings/kept-settings.ts'
import { storedSpelling } from '../../protocol/settings/setting-spellings.ts'
import { parseTopicSetting, topicFeatureOf, topicSetting } from '../../protocol/settings/topic-config.ts'
import { checkAllNodesSupport, type Feature, levelOf, raiseFeatureLevel } from './feature-levels.ts'
import type { MetadataImage } from './image.ts'
import { MIN_ISR_KEY, USUAL_MIN_ISR } from './topic-defaults.ts'
import { parseSetting, type SettingType, UNLIMITED } from '../../protocol/settings/setting-types.ts'

type Fields = Omit<TopicConfigRecord, 'topicId'>

const NO_CHANGE: Fields = { key: '', value: undefined }

/** Topic settings introduced at feature level 2. They are stored in record fields that nodes at level 1 skip. */
const LEVEL_2_SETTINGS: ReadonlyMap<string, Feature> = new Map([['retention.hold.unfinished', 'retention-hold']])

/** Topic settings that nodes below feature level 6 store without applying them, and the kind of value that they expect. */
const ARCHIVE_SETTINGS: ReadonlyMap<string, KeptSetting['kind']> = new Map([
  ['local.retention.bytes', 'long'],
  ['local.retention.ms', 'long'],
  ['remote.log.delete.on.disable', 'boolean'],
  ['remote.storage.enable', 'boolean'],
])

/** Topic settings unknown to nodes below feature level 3. */
const LEVEL_3_SETTINGS: ReadonlySet<string> = new Set([
  'internal.segment.bytes',
  'message.downconversion.enable',
  'message.format.version',
  'message.timestamp.difference.max.ms',
])

/** Topic settings for which nodes below feature level 3 accept only the value given here. */
const OLD_ONLY_VALUES: ReadonlyMap<string, string> = new Map([
  ['compression.type', 'producer'],
  ['errors.deadletterqueue.group.enable', 'false'],
  ['max.decompressed.message.bytes', '2147483639'],
  ['message.timestamp.before.max.ms', '9223372036854775807'],
  ['remote.storage.enable', 'false'],
  ['unclean.leader.election.enable', 'false'],
])

/** The value ranges that nodes below feature level 3 accept, where they are narrower than those in `TOPIC_SETTINGS`. */
const OLD_LIMITS: Readonly<Record<string, { readonly min?: number; readonly max?: number }>> = {
  'max.compaction.lag.ms': { min: 1000 },
  'max.message.bytes': { min: 1024 },
  'min.insync.replicas': { max: 100 },
  'retention.bytes': { min: 1 },
  'retention.ms': { min: 1 },
  'segment.ms': { min: 1000 },
}

/** The syntax that nodes below feature level 3 accept for kept settings (Kafka settings stored without effect), by kind. */
const OLD_KEPT_SYNTAX = {
  boolean: /^(true|false)$/,
  integer: /^-?\d{1,19}$/,
  long: /^-?\d{1,19}$/,
  string: /^.{0,256}$/,
  list: /^.{0,256}$/,
}

/** Topic settings that limit produced records, and that a leader below feature level 3 would not enforce. */
const PRODUCE_LIMITS = ['max.decompressed.message.bytes', 'message.timestamp.before.max.ms', 'message.timestamp.difference.max.ms']

/** Creates the record that sets a topic setting to a validated value, or resets the setting if `text` is undefined. */
export function configRecord(topicId: string, key: string, text: string | undefined): MetadataRecord {
  const value = text === undefined ? undefined : storedSpelling(key, text)
  const exact = { exactKey: key, exactValue: value }
  if (LEVEL_3_SETTINGS.has(key) || topicFeatureOf(key)) return topicRecord(topicId, { ...NO_CHANGE, ...exact })
  const old = value === undefined ? undefined : oldValue(key, value)
  return topicRecord(topicId, { ...oldFields(key, old), ...(old !== value && exact) })
}

export function implicitMinIsrRecord(topicId: string): MetadataRecord {
  return topicRecord(topicId, { key: MIN_ISR_KEY, value: String(USUAL_MIN_ISR), implicit: true })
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
  const { exactKey = '', exactValue } = record.value
  const feature = isEmptyPolicy(exactKey, exactValue) ? 'empty-cleanup-policy' : topicFeatureOf(exactKey)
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

function topicRecord(topicId: string, fields: Fields): MetadataRecord {
  return { record: { $case: 'topicConfig', value: { topicId, ...fields } } }
}

function oldFields(key: string, value: string | undefined): Fields {
  if (LEVEL_2_SETTINGS.has(key)) return { ...NO_CHANGE, addedKey: key, addedValue: value }
  return OLD_ONLY_VALUES.has(key) || oldKeptKind(key) !== undefined ? { ...NO_CHANGE, keptKey: key, keptValue: value } : { key, value }
}

/** The kind of a setting that older nodes store without applying it. Undefined for other settings. */
function oldKeptKind(key: string): KeptSetting['kind'] | undefined {
  return keptSetting(key)?.kind ?? ARCHIVE_SETTINGS.get(key)
}

/** Returns the closest value that nodes below feature level 3 accept, or undefined if they should use their default. */
function oldValue(key: string, text: string): string | undefined {
  if (OLD_ONLY_VALUES.has(key)) return OLD_ONLY_VALUES.get(key) === text ? text : undefined
  const kind = oldKeptKind(key)
  if (kind !== undefined) return OLD_KEPT_SYNTAX[kind].test(text) ? text : undefined
  const setting = topicSetting(key)
  const type: SettingType = { ...setting.type, ...OLD_LIMITS[key] }
  if (isAccepted(key, type, text)) return text
  const value = parseTopicSetting(key, setting, text)
  if (typeof value !== 'number' || !('min' in type)) return String(value) || undefined
  if (value === Number.POSITIVE_INFINITY) return UNLIMITED
  return type.kind === 'ratio' ? value.toFixed(20) : String(Math.min(Math.max(value, type.min), type.max))
}

function isAccepted(key: string, type: SettingType, text: string): boolean {
  try {
    parseSetting(key, { type }, text)
    return true
  } catch {
    return false
  }
}
