/**
 * Cluster settings are stored in the metadata and can be changed at run time, like Kafka's dynamic broker configs. There are two kinds: the
 * settings in `CLUSTER_SETTINGS`, and cluster-wide defaults for topic settings, which are stored under the topic setting's name.
 */
import { checkKept, type KeptSetting, keptSetting } from './kept-settings.ts'
import { invalidConfig } from './setting-types.ts'
import { checkTopicConfig, parseTopicSetting, isPerTopicOnly, TOPIC_SETTINGS, type ValueRules } from './topic-config.ts'
import { nearestName } from '../naming/nearest-name.ts'

export interface ClusterSetting extends ValueRules {
  /** The default value as text. Empty if the default comes from the node's configuration. */
  readonly defaultText: string
  /** A node can override the cluster-wide value. */
  readonly perNode?: boolean
  readonly text: string
}

const RATE = {
  type: { kind: 'size', min: 1, max: Number.MAX_SAFE_INTEGER, unlimited: true },
  accepted: { min: 1, max: Number.POSITIVE_INFINITY },
  defaultText: 'unlimited',
  perNode: true,
} as const

export const CLUSTER_SETTINGS: Readonly<Record<string, ClusterSetting>> = {
  'num.partitions': {
    type: { kind: 'integer', min: 1, max: 10_000 },
    defaultText: '',
    text: 'The default partition count for new topics. Overrides default_partitions.',
  },
  'default.replication.factor': {
    type: { kind: 'integer', min: 1, max: 32_767 },
    defaultText: '',
    text: 'The default replication factor for new topics. Overrides default_replicas.',
  },
  'leader.replication.throttled.rate': { ...RATE, text: 'Bytes per second that a node sends to throttled replicas.' },
  'follower.replication.throttled.rate': { ...RATE, text: 'Bytes per second that a node fetches for its throttled replicas.' },
  'replica.alter.log.dirs.io.max.bytes.per.second': {
    ...RATE,
    text: "Stored for Kafka's tools, and ignored: a node has one data directory.",
  },
}

/**
 * Dynamic broker settings that only tune Kafka's internals. tidemark stores them and reports them once they are set, but they have no
 * effect.
 */
const KEPT_BROKER_SETTINGS: ReadonlyMap<string, KeptSetting['kind']> = new Map([
  ['background.threads', 'integer'],
  ['log.cleaner.backoff.ms', 'long'],
  ['log.cleaner.dedupe.buffer.size', 'long'],
  ['log.cleaner.io.buffer.load.factor', 'string'],
  ['log.cleaner.io.buffer.size', 'integer'],
  ['log.cleaner.io.max.bytes.per.second', 'string'],
  ['log.cleaner.threads', 'integer'],
  ['num.io.threads', 'integer'],
  ['num.network.threads', 'integer'],
  ['num.recovery.threads.per.data.dir', 'integer'],
  ['num.replica.fetchers', 'integer'],
  ['sasl.kerberos.min.time.before.relogin', 'long'],
  ['sasl.kerberos.ticket.renew.jitter', 'string'],
  ['sasl.kerberos.ticket.renew.window.factor', 'string'],
])

/** Maps each topic setting to the Kafka broker setting that holds its default. */
const BROKER_NAMES: ReadonlyMap<string, string> = new Map([
  ['cleanup.policy', 'log.cleanup.policy'],
  ['compression.gzip.level', 'compression.gzip.level'],
  ['compression.lz4.level', 'compression.lz4.level'],
  ['compression.type', 'compression.type'],
  ['compression.zstd.level', 'compression.zstd.level'],
  ['delete.retention.ms', 'log.cleaner.delete.retention.ms'],
  ['file.delete.delay.ms', 'log.segment.delete.delay.ms'],
  ['flush.messages', 'log.flush.interval.messages'],
  ['flush.ms', 'log.flush.interval.ms'],
  ['index.interval.bytes', 'log.index.interval.bytes'],
  ['local.retention.bytes', 'log.local.retention.bytes'],
  ['local.retention.ms', 'log.local.retention.ms'],
  ['max.compaction.lag.ms', 'log.cleaner.max.compaction.lag.ms'],
  ['max.message.bytes', 'message.max.bytes'],
  ['message.downconversion.enable', 'log.message.downconversion.enable'],
  ['message.format.version', 'log.message.format.version'],
  ['message.timestamp.after.max.ms', 'log.message.timestamp.after.max.ms'],
  ['message.timestamp.before.max.ms', 'log.message.timestamp.before.max.ms'],
  ['message.timestamp.difference.max.ms', 'log.message.timestamp.difference.max.ms'],
  ['message.timestamp.type', 'log.message.timestamp.type'],
  ['min.cleanable.dirty.ratio', 'log.cleaner.min.cleanable.ratio'],
  ['min.compaction.lag.ms', 'log.cleaner.min.compaction.lag.ms'],
  ['min.insync.replicas', 'min.insync.replicas'],
  ['preallocate', 'log.preallocate'],
  ['retention.bytes', 'log.retention.bytes'],
  ['retention.ms', 'log.retention.ms'],
  ['segment.bytes', 'log.segment.bytes'],
  ['segment.index.bytes', 'log.index.size.max.bytes'],
  ['segment.jitter.ms', 'log.roll.jitter.ms'],
  ['segment.ms', 'log.roll.ms'],
  ['unclean.leader.election.enable', 'unclean.leader.election.enable'],
])

const KEYS_BY_BROKER_NAME: ReadonlyMap<string, string> = new Map([...BROKER_NAMES].map(([key, name]) => [name, key]))

/** Kafka's name for the cluster-wide default of a topic setting. Undefined if Kafka has none. */
export function brokerNameOf(key: string): string | undefined {
  return BROKER_NAMES.get(key)
}

/**
 * Maps a Kafka broker setting name to the key under which it is stored, such as `log.retention.ms` to `retention.ms`. Other names are
 * returned unchanged.
 */
export function clusterKeyOf(name: string): string {
  return KEYS_BY_BROKER_NAME.get(name) ?? name
}

/** The entry of `CLUSTER_SETTINGS` for `key`, if there is one. */
export function clusterSetting(key: string): ClusterSetting | undefined {
  return Object.hasOwn(CLUSTER_SETTINGS, key) ? CLUSTER_SETTINGS[key] : undefined
}

/** Returns the definition of `key` if it is a Kafka broker setting that tidemark stores but has no equivalent for. */
export function keptClusterSetting(key: string): KeptSetting | undefined {
  const kind = KEPT_BROKER_SETTINGS.get(key)
  if (kind !== undefined) return { kind, defaultText: undefined }
  return BROKER_NAMES.has(key) ? keptSetting(key) : undefined
}

/** Whether the topic setting can have a cluster-wide default. */
export function isTopicDefault(key: string): boolean {
  return (Object.hasOwn(TOPIC_SETTINGS, key) && !isPerTopicOnly(key)) || BROKER_NAMES.has(key)
}

/** Parses the value that `configs` has for `key`, a setting in `CLUSTER_SETTINGS`. Undefined if it is not set. */
export function clusterNumber(configs: Readonly<Record<string, string>>, key: string): number | undefined {
  const [setting, text] = [clusterSetting(key), configs[key]]
  return setting === undefined || text === undefined ? undefined : Number(parseTopicSetting(key, setting, text))
}

/** Throws `INVALID_CONFIG` unless `key` is a cluster setting. */
export function checkClusterKey(key: string): void {
  if (clusterSetting(key) !== undefined || isTopicDefault(key) || KEPT_BROKER_SETTINGS.has(key)) return
  if (isPerTopicOnly(key)) throw invalidConfig(`${key} has no cluster-wide default; set it on each topic`)
  throw invalidConfig(`${JSON.stringify(key.slice(0, 80))} cannot be changed at run time; ${alternativeTo(key)}`)
}

function alternativeTo(key: string): string {
  if (key === 'auto.create.topics.enable') return 'set auto_create_topics in the configuration of each node'
  const inMilliseconds = key.replace(/\.(hours|minutes)$/, '.ms')
  if (KEYS_BY_BROKER_NAME.has(inMilliseconds)) return `use ${inMilliseconds}, and convert the value to milliseconds`
  const nearest = nearestName(key, [...Object.keys(CLUSTER_SETTINGS), ...Object.keys(TOPIC_SETTINGS), ...BROKER_NAMES.values()])
  return nearest === undefined ? 'only topic defaults and replication throttles can' : `did you mean ${nearest}?`
}

/** Validates new values of cluster settings. Throws `INVALID_CONFIG`. */
export function checkClusterConfig(texts: Readonly<Record<string, string>>): void {
  for (const [key, text] of Object.entries(texts)) {
    checkClusterKey(key)
    const [setting, kept] = [clusterSetting(key), keptClusterSetting(key)]
    if (isTopicDefault(key)) checkTopicConfig({ [key]: text })
    else if (setting !== undefined) parseTopicSetting(key, setting, text)
    else if (kept !== undefined) checkKept(key, kept, text)
  }
}
