/**
 * Kafka topic settings that tidemark has no equivalent for, but still stores and returns from DescribeConfigs. Rejecting them would stall
 * MirrorMaker 2, and dropping them would make tools such as Terraform set them again on every run.
 */
import { LONG_MAX, parseJavaLong, splitList } from './java-values.ts'
import { invalidConfig, invalidValue } from './setting-types.ts'

export interface KeptSetting {
  readonly kind: 'boolean' | 'integer' | 'long' | 'string' | 'list'
  /**
   * Kafka's default value. Undefined if current Kafka versions do not list the setting; it is then reported only for topics that set it.
   */
  readonly defaultText: string | undefined
  /** The allowed values of a string setting. If undefined, any value is allowed. */
  readonly values?: readonly string[]
  /** A description of how tidemark behaves instead. Undefined if the setting only tunes Kafka's internals. */
  readonly note?: string
}

/** The description of a stored Kafka setting that has no `note` of its own. */
export const NO_EFFECT = "Stored for Kafka's tools; has no effect."

const THROTTLED_REPLICAS: KeptSetting = {
  kind: 'list',
  defaultText: '',
  note: 'The replicas that the replication throttle applies to, as partition:node pairs, or * for all.',
}

export const KEPT_SETTINGS: Readonly<Record<string, KeptSetting>> = {
  'compression.gzip.level': { kind: 'integer', defaultText: '-1' },
  'compression.lz4.level': { kind: 'integer', defaultText: '9' },
  'compression.type': {
    kind: 'string',
    defaultText: 'producer',
    values: ['producer', 'uncompressed', 'gzip', 'snappy', 'lz4', 'zstd'],
    note: 'Ignored: batches are stored as the producer sent them. Enable compression in the producer.',
  },
  'compression.zstd.level': { kind: 'integer', defaultText: '3' },
  'errors.deadletterqueue.group.enable': {
    kind: 'boolean',
    defaultText: 'false',
    note: 'Ignored: each queue and share group has its own dead-letter topic.',
  },
  'flush.messages': { kind: 'long', defaultText: LONG_MAX, note: 'Ignored: durability decides when records are synced to disk.' },
  'flush.ms': { kind: 'long', defaultText: LONG_MAX, note: 'Ignored: durability decides when records are synced to disk.' },
  'follower.replication.throttled.replicas': THROTTLED_REPLICAS,
  'internal.segment.bytes': { kind: 'integer', defaultText: undefined },
  'leader.replication.throttled.replicas': THROTTLED_REPLICAS,
  'message.downconversion.enable': {
    kind: 'boolean',
    defaultText: undefined,
    note: 'Removed in Kafka 4, and ignored: batches are never converted.',
  },
  'message.format.version': {
    kind: 'string',
    defaultText: undefined,
    note: 'Removed in Kafka 4, and ignored: batches always have format 2.',
  },
  'message.timestamp.difference.max.ms': {
    kind: 'long',
    defaultText: undefined,
    note: 'Removed in Kafka 4. As in Kafka 3, it applies in place of message.timestamp.before.max.ms and message.timestamp.after.max.ms where they are not set.',
  },
  preallocate: { kind: 'boolean', defaultText: 'false' },
  'remote.copy.lag.bytes': { kind: 'long', defaultText: '-1' },
  'remote.copy.lag.ms': { kind: 'long', defaultText: '0' },
  'remote.log.copy.disable': {
    kind: 'boolean',
    defaultText: 'false',
    note: 'Ignored: remote.storage.enable=false stops copying to the archive.',
  },
  'segment.index.bytes': { kind: 'integer', defaultText: '10485760' },
  'segment.jitter.ms': { kind: 'long', defaultText: '0' },
  'unclean.leader.election.enable': {
    kind: 'boolean',
    defaultText: 'false',
    note: 'Ignored: a partition without a complete replica stays offline until an operator requests an unclean election.',
  },
}

/** The entry of `KEPT_SETTINGS` for `key`, if there is one. */
export function keptSetting(key: string): KeptSetting | undefined {
  return Object.hasOwn(KEPT_SETTINGS, key) ? KEPT_SETTINGS[key] : undefined
}

/** Validates a new value. Stored values are not validated again, because earlier versions had other rules. Throws `INVALID_CONFIG`. */
export function checkKept(key: string, { kind, values }: KeptSetting, given: string): void {
  const text = given.trim()
  if (values !== undefined && !values.includes(text)) throw invalidValue(key, given, `one of ${values.join(', ')}`)
  if (kind === 'boolean' && !/^(true|false)$/i.test(text)) throw invalidValue(key, given, 'true or false')
  if ((kind === 'integer' || kind === 'long') && parseJavaLong(text) === undefined) throw invalidValue(key, given, 'a whole number')
  if (kind !== 'list' || text === '*') return
  const wrong = splitList(text).find((item) => !/^(\d+:\d+)?$/.test(item))
  if (wrong !== undefined)
    throw invalidConfig(`${key} contains ${JSON.stringify(wrong.slice(0, 80))}, expected partition:node pairs such as 0:1,1:2, or only *`)
}
