/**
 * Converts setting names and values between tidemark's format and Kafka's.
 *
 * tidemark uses `7d`, `unlimited` and `create` where Kafka uses `604800000`, `-1` and `CreateTime`. Kafka tools may send either form. They
 * always receive Kafka's form, because they compare the value that they read with the value that they want to set. tidemark clients receive
 * tidemark's form.
 */
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import { storedConfigs } from '../../../controller/metadata/node-configs.ts'
import type { ConfigLayers } from '../../../controller/metadata/topic-defaults.ts'
import { brokerNameOf, CLUSTER_SETTINGS, clusterSetting, keptClusterSetting } from '../../../protocol/settings/cluster-config.ts'
import { GROUP_SETTINGS } from '../../../protocol/settings/group-config.ts'
import { LONG_MAX, parseJavaLong, splitList } from '../../../protocol/settings/java-values.ts'
import { KEPT_SETTINGS, keptSetting, NO_EFFECT } from '../../../protocol/settings/kept-settings.ts'
import { UNLIMITED } from '../../../protocol/settings/setting-types.ts'
import { safePeriod, TOPIC_SETTINGS, type TopicSetting } from '../../../protocol/settings/topic-config.ts'
import { formatDuration, formatSize, parseSize, parseStoredDuration } from '../../../protocol/text/units.ts'
import type { ConfigSourceEntry } from '../../config/config.ts'
import type { NodeConfig } from '../../config/node-config.ts'
import { NODE_SETTINGS } from '../../config/node-settings.ts'

/**
 * The initial settings of a topic that a Kafka client creates. Most Kafka clients partition keys with murmur2, so the topic requires the
 * same partitioner from tidemark clients.
 */
export const CREATED_WITH = { partitioner: 'murmur2' } as const

export const CONFIG_SOURCE = { topic: 1, dynamicNode: 2, cluster: 3, node: 4, default: 5, group: 8 } as const

const CONFIG_TYPE = { boolean: 1, string: 2, integer: 3, long: 5, double: 6, list: 7 } as const

interface Synonym {
  readonly name: string
  readonly value: string
  readonly source: number
}

/** A setting as Kafka describes it. */
export interface KafkaConfig {
  readonly name: string
  readonly value: string
  readonly readOnly: boolean
  readonly configSource: number
  readonly isSensitive: false
  readonly synonyms: readonly Synonym[]
  readonly configType: number
  readonly documentation: string
}

/** The settings for which Kafka expresses "no limit" as -1. For all other settings it uses the largest Java long. */
const MINUS_ONE_IS_UNLIMITED: ReadonlySet<string> = new Set([
  'retention.ms',
  'retention.bytes',
  'local.retention.ms',
  'local.retention.bytes',
])

function unlimitedOf(key: string): string {
  return MINUS_ONE_IS_UNLIMITED.has(key) ? '-1' : LONG_MAX
}

/** Converts a stored value to Kafka's format. This is the configured value, which may differ from the effective one. */
export function toKafkaValue(key: string, stored: string): string {
  const text = normalized(key, safePeriod(key, stored))
  const { type, kafkaValues } = settingOf(key) ?? {}
  if (type?.kind === 'integer' && type.unlimited && text === UNLIMITED) return '-1'
  if (type?.kind !== 'duration' && type?.kind !== 'size') return kafkaValues?.[text] ?? text
  if (type.unlimited && (text === UNLIMITED || text === '-1')) return unlimitedOf(key)
  return String(parseJavaLong(text) ?? (type.kind === 'duration' ? parseStoredDuration(text, key) : parseSize(text, key)))
}

/** Converts a value to tidemark's format. An invalid value is returned unchanged, and rejected later when settings are validated. */
export function fromKafkaValue(key: string, value: string): string {
  const text = normalized(key, value)
  const { type, kafkaValues = {} } = settingOf(key) ?? {}
  if (type?.kind === 'integer' && type.unlimited && text === '-1') return UNLIMITED
  if (type?.kind !== 'duration' && type?.kind !== 'size') return Object.keys(kafkaValues).find((own) => kafkaValues[own] === text) ?? text
  if (type.unlimited && text === unlimitedOf(key)) return UNLIMITED
  if (!/^\d{1,15}$/.test(text)) return text
  return type.kind === 'duration' ? formatDuration(Number(text)) : formatSize(Number(text))
}

/** Removes the variations that Kafka ignores: whitespace, the case of booleans, and plus signs and leading zeros of integers. */
function normalized(key: string, value: string): string {
  const text = value.trim()
  switch (infoOf(key).configType) {
    case CONFIG_TYPE.boolean:
      return text.toLowerCase()
    case CONFIG_TYPE.list:
      return splitList(text).join(',')
    case CONFIG_TYPE.integer:
    case CONFIG_TYPE.long:
      return String(parseJavaLong(text) ?? text)
    default:
      return text
  }
}

type Setting = Omit<TopicSetting, 'field'>

/** Looks up a topic, group or cluster setting. Their names do not overlap. */
function settingOf(key: string): Setting | undefined {
  if (Object.hasOwn(GROUP_SETTINGS, key)) return GROUP_SETTINGS[key]
  return Object.hasOwn(TOPIC_SETTINGS, key) ? TOPIC_SETTINGS[key] : clusterSetting(key)
}

interface SettingInfo extends Pick<KafkaConfig, 'configType' | 'documentation'> {
  readonly defaultText: string | undefined
}

function infoOf(key: string): SettingInfo {
  const setting = settingOf(key)
  if (setting !== undefined)
    return { configType: typeOf(setting), documentation: setting.text, defaultText: setting.defaultText || (setting.list ? '' : undefined) }
  const { kind = 'string', note = NO_EFFECT, defaultText } = keptSetting(key) ?? keptClusterSetting(key) ?? {}
  return { configType: CONFIG_TYPE[kind], documentation: note, defaultText }
}

function typeOf({ type, list }: Setting): number {
  if (list) return CONFIG_TYPE.list
  switch (type.kind) {
    case 'duration':
      return CONFIG_TYPE.long
    case 'size':
      return type.unlimited ? CONFIG_TYPE.long : CONFIG_TYPE.integer
    case 'integer':
      return CONFIG_TYPE.integer
    case 'ratio':
      return CONFIG_TYPE.double
    case 'group ids':
    case 'topic name':
    case 'string map':
    case 'choice':
      return CONFIG_TYPE.string
    case 'boolean':
      return CONFIG_TYPE.boolean
  }
}

/**
 * Returns the value that one source, such as the topic or the cluster, gives a setting, as a Kafka config synonym. Returns an empty list if
 * the source has no value.
 */
function synonym(key: string, name: string, text: string | undefined, source: number): Synonym[] {
  return text === undefined ? [] : [{ name, value: toKafkaValue(key, text), source }]
}

/**
 * Describes a setting with the value and source of its first synonym, which has the highest precedence. Returns an empty list if no source
 * has a value.
 */
function described(key: string, name: string, synonyms: readonly Synonym[]): KafkaConfig[] {
  const { configType, documentation } = infoOf(key)
  return synonyms.slice(0, 1).map(({ value, source }) => ({
    name,
    value,
    readOnly: false,
    configSource: source,
    isSensitive: false,
    synonyms,
    configType,
    documentation,
  }))
}

const TOPIC_KEYS = [...Object.keys(TOPIC_SETTINGS), ...Object.keys(KEPT_SETTINGS)].sort()

/** All settings of a topic. */
export function describeTopicConfigs({ own, cluster, builtIn }: ConfigLayers): KafkaConfig[] {
  return TOPIC_KEYS.flatMap((key) => {
    const brokerName = brokerNameOf(key)
    const synonyms = [
      ...synonym(key, key, own[key], CONFIG_SOURCE.topic),
      ...synonym(key, brokerName ?? key, cluster[key], CONFIG_SOURCE.cluster),
      ...synonym(key, brokerName ?? key, builtIn[key] ?? infoOf(key).defaultText, CONFIG_SOURCE.default),
    ]
    return described(key, key, synonyms).map((config) => ({
      ...config,
      // Kafka lists a built-in default as a synonym only if it belongs to a broker setting.
      synonyms: synonyms.filter(({ source }) => brokerName !== undefined || source !== CONFIG_SOURCE.default),
      // A setting that is fixed at topic creation is reported as a read-only default. Otherwise Kafka tools would try to remove it, as a
      // topic override that they did not set.
      ...(settingOf(key)?.fixed && { readOnly: true, configSource: CONFIG_SOURCE.default }),
    }))
  })
}

/** Describes all settings of a group. `configs` holds those that differ from their default. */
export function describeGroupConfigs(configs: Readonly<Record<string, string>>): KafkaConfig[] {
  return Object.entries(GROUP_SETTINGS).flatMap(([key, { defaultText }]) => {
    const source = configs[key] === undefined ? CONFIG_SOURCE.default : CONFIG_SOURCE.group
    return described(key, key, synonym(key, key, configs[key] ?? defaultText, source))
  })
}

interface NodeRow {
  /** The name of the setting in tidemark. */
  readonly key: string
  readonly configType: number
  valueOf(config: NodeConfig): unknown
}

/** Settings of a node that Kafka's tools look for. */
const NODE_ROWS: Readonly<Record<string, NodeRow>> = {
  'auto.create.topics.enable': { key: 'auto_create_topics', configType: CONFIG_TYPE.boolean, valueOf: (config) => config.autoCreateTopics },
  'broker.id': { key: 'node_id', configType: CONFIG_TYPE.integer, valueOf: (config) => config.nodeId },
  'broker.rack': { key: 'rack', configType: CONFIG_TYPE.string, valueOf: (config) => config.rack },
  'default.replication.factor': { key: 'default_replicas', configType: CONFIG_TYPE.integer, valueOf: (config) => config.defaultReplicas },
  'log.dirs': { key: 'data_dir', configType: CONFIG_TYPE.string, valueOf: (config) => config.dataDir },
  'node.id': { key: 'node_id', configType: CONFIG_TYPE.integer, valueOf: (config) => config.nodeId },
  'num.partitions': { key: 'default_partitions', configType: CONFIG_TYPE.integer, valueOf: (config) => config.defaultPartitions },
}

/** The static configuration of this node. `entries` identify the settings that were set explicitly. */
export function staticNodeConfigs(config: NodeConfig, entries: readonly ConfigSourceEntry[]): KafkaConfig[] {
  const given = new Set(entries.filter(({ source }) => source !== 'default').map(({ key }) => key))
  return Object.entries(NODE_ROWS).map(([name, { key, configType, valueOf }]) => {
    const [value, source] = [String(valueOf(config)), given.has(key) ? CONFIG_SOURCE.node : CONFIG_SOURCE.default]
    const about = { configType, documentation: NODE_SETTINGS[key]?.text ?? '' }
    return { name, value, readOnly: true, configSource: source, isSensitive: false, synonyms: [{ name, value, source }], ...about }
  })
}

/**
 * The cluster settings that are listed for every node, whether they are set or not. As in Kafka, replication throttles are listed only
 * where they are set.
 */
const NODE_KEYS = [
  ...TOPIC_KEYS.filter((key) => brokerNameOf(key) !== undefined),
  ...Object.keys(CLUSTER_SETTINGS).filter((key) => !clusterSetting(key)?.perNode),
]

/**
 * Describes the settings of a node. In order of precedence, a value comes from the node's overrides, the cluster-wide values, its static
 * configuration (`statics`) or the built-in default.
 */
export function describeNodeConfigs(image: MetadataImage, nodeId: number, statics: readonly KafkaConfig[]): KafkaConfig[] {
  const own = storedConfigs(image, nodeId)
  const dynamic = [...new Set([...NODE_KEYS, ...Object.keys(image.clusterConfigs), ...Object.keys(own)])].flatMap((key) => {
    const name = brokerNameOf(key) ?? key
    return described(key, name, [
      ...synonym(key, name, own[key], CONFIG_SOURCE.dynamicNode),
      ...synonym(key, name, image.clusterConfigs[key], CONFIG_SOURCE.cluster),
      ...(statics.find((config) => config.name === name)?.synonyms ?? synonym(key, name, infoOf(key).defaultText, CONFIG_SOURCE.default)),
    ])
  })
  return [...statics.filter(({ name }) => clusterSetting(name) === undefined), ...dynamic].sort(byName)
}

/** Describes the cluster-wide settings that have been set. Kafka calls this the default broker resource. */
export function describeClusterConfigs({ clusterConfigs }: MetadataImage): KafkaConfig[] {
  const configs = Object.entries(clusterConfigs).flatMap(([key, text]) => {
    const name = brokerNameOf(key) ?? key
    return described(key, name, synonym(key, name, text, CONFIG_SOURCE.cluster))
  })
  return configs.sort(byName)
}

function byName(a: KafkaConfig, b: KafkaConfig): number {
  return a.name < b.name ? -1 : 1
}
