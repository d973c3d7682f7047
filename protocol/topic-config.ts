/**
 * Every setting of a topic, in one table. Validation, `topic create`, `config describe` and docs/configuration.md are all made from it.
 *
 * Values are sent and stored as the text that the user wrote. `TopicConfig` has all of them parsed and validated.
 */
import { TidemarkError } from './errors.ts'
import { parseJavaDouble, parseJavaLong, splitList } from './java-values.ts'
import { checkKept, keptSetting } from './kept-settings.ts'
import { formatDuration, formatSize, parseDuration, parseSize } from './units.ts'

/**
 * What an acknowledgement means. `fsync`: the record is on disk on every replica in sync. `replicated`: it is in the memory of every
 * replica in sync, and on disk within a second. `none`: it is in the memory of the leader, and any crash may lose it.
 */
export type Durability = 'fsync' | 'replicated' | 'none'
/** The hash that picks the partition of a key. `murmur2` is the one of Apache Kafka's own clients. */
export type PartitionerName = 'murmur3' | 'murmur2'
export type TimestampType = 'create' | 'append'
/** Empty: records are neither deleted nor compacted. */
export type CleanupPolicy = '' | 'delete' | 'compact' | 'delete,compact' | 'compact,delete'

/** The effective settings of a topic. Times in milliseconds, sizes in bytes; `Infinity` stands for "no limit". */
export interface TopicConfig {
  readonly partitioner: PartitionerName
  readonly durability: Durability
  readonly minInsyncReplicas: number
  readonly maxMessageBytes: number
  readonly maxDecompressedBytes: number
  readonly cleanupPolicy: CleanupPolicy
  readonly minCleanableDirtyRatio: number
  readonly deleteRetentionMs: number
  readonly minCompactionLagMs: number
  readonly maxCompactionLagMs: number
  readonly retentionMs: number
  readonly retentionBytes: number
  readonly holdsUnfinished: boolean
  readonly segmentBytes: number
  readonly segmentMs: number
  readonly indexIntervalBytes: number
  readonly timestampType: TimestampType
  readonly timestampBeforeMaxMs: number
  readonly timestampAfterMaxMs: number
  readonly fileDeleteDelayMs: number
}

export type SettingType =
  | { readonly kind: 'duration'; readonly min: number; readonly max: number; readonly unlimited?: boolean }
  | { readonly kind: 'size'; readonly min: number; readonly max: number; readonly unlimited?: boolean }
  | { readonly kind: 'integer'; readonly min: number; readonly max: number }
  | { readonly kind: 'ratio'; readonly min: number; readonly max: number }
  | { readonly kind: 'choice'; readonly values: readonly string[] }
  | { readonly kind: 'boolean' }

interface Range {
  readonly min: number
  readonly max: number
}

/** How the value of a setting is parsed. */
export interface ValueRules {
  /** Its range is that of the effective value. */
  readonly type: SettingType
  /** The wider range that Kafka accepts. A value outside the range of `type` is stored as given, and acts as the nearest limit. */
  readonly accepted?: Range
  /** The value is a comma-separated list, which may be empty. */
  readonly list?: boolean
  /** By choice, Kafka's name for it. Both are accepted. */
  readonly kafkaValues?: Readonly<Record<string, string>>
}

export interface TopicSetting extends ValueRules {
  /** The field of `TopicConfig` that has the value. */
  readonly field: keyof TopicConfig
  /** In the form a user would write. */
  readonly defaultText: string
  /** May not change once the topic exists. */
  readonly fixed?: boolean
  /** A deprecated setting that applies where this one is not set. */
  readonly formerKey?: string
  readonly text: string
}

const DAY_MS = 86_400_000
const YEARS_MS = 1000 * 365 * DAY_MS
const MIB = 1024 ** 2
const INT_MAX = 2 ** 31 - 1

const atLeast = (min: number): Range => ({ min, max: Number.POSITIVE_INFINITY })

export const TOPIC_SETTINGS: Readonly<Record<string, TopicSetting>> = {
  partitioner: {
    field: 'partitioner',
    type: { kind: 'choice', values: ['murmur3', 'murmur2'] },
    defaultText: 'murmur3',
    fixed: true,
    text: "The hash that picks the partition of a key. All clients follow it. murmur2 is what Apache Kafka's own clients use.",
  },
  durability: {
    field: 'durability',
    type: { kind: 'choice', values: ['fsync', 'replicated', 'none'] },
    defaultText: 'fsync',
    text: "What an acknowledgement means. fsync: on disk on every replica that counts, nothing is lost while one such disk survives. replicated: in the page cache of every replica that counts, synced within a second; lost when all those machines lose power together. none: in the leader's memory; any crash loses the tail.",
  },
  'min.insync.replicas': {
    field: 'minInsyncReplicas',
    type: { kind: 'integer', min: 1, max: INT_MAX },
    defaultText: '1',
    text: 'Writes are refused while fewer replicas are in sync. A partition with fewer replicas than this needs all of them. The default is 2 for a topic created with three replicas or more.',
  },
  'max.message.bytes': {
    field: 'maxMessageBytes',
    type: { kind: 'size', min: 0, max: 64 * MIB },
    accepted: { min: 0, max: INT_MAX },
    defaultText: '1MiB',
    text: 'The largest record batch accepted, as sent (after compression). The request that carries it must also fit into limits.request_bytes.',
  },
  'max.decompressed.message.bytes': {
    field: 'maxDecompressedBytes',
    type: { kind: 'size', min: 1, max: 64 * MIB },
    accepted: { min: 1, max: INT_MAX },
    defaultText: '64MiB',
    text: 'The largest size of a compressed record batch after decompression.',
  },
  'cleanup.policy': {
    field: 'cleanupPolicy',
    type: { kind: 'choice', values: ['delete', 'compact', 'delete,compact', 'compact,delete'] },
    defaultText: 'delete',
    list: true,
    text: 'What happens to old data. delete: whole segments go when they pass retention.ms or retention.bytes. compact: of each key the newest record stays, and every record needs a key. Both may be named. Empty: all records are kept.',
  },
  'min.cleanable.dirty.ratio': {
    field: 'minCleanableDirtyRatio',
    type: { kind: 'ratio', min: 0, max: 1 },
    defaultText: '0.5',
    text: 'A log is compacted when this share of it, by bytes, was written since the last time. Smaller: fewer superseded records, more work.',
  },
  'delete.retention.ms': {
    field: 'deleteRetentionMs',
    type: { kind: 'duration', min: 0, max: YEARS_MS },
    accepted: atLeast(0),
    defaultText: '1d',
    text: 'How long a record without a value, which deletes its key, stays in a compacted log. Whoever reads the log from its start within this time sees every deletion.',
  },
  'min.compaction.lag.ms': {
    field: 'minCompactionLagMs',
    type: { kind: 'duration', min: 0, max: YEARS_MS },
    accepted: atLeast(0),
    defaultText: '0ms',
    text: 'Records younger than this are not compacted away.',
  },
  'max.compaction.lag.ms': {
    field: 'maxCompactionLagMs',
    type: { kind: 'duration', min: 100, max: YEARS_MS, unlimited: true },
    accepted: atLeast(1),
    defaultText: 'unlimited',
    text: 'A log with uncompacted records older than this is compacted whatever its dirty ratio, and its active segment is closed by then.',
  },
  'retention.ms': {
    field: 'retentionMs',
    type: { kind: 'duration', min: 0, max: YEARS_MS, unlimited: true },
    accepted: atLeast(0),
    defaultText: '7d',
    text: 'Records older than this may be deleted. One that is old when it is written, such as copied history, is kept as long from then on. unlimited: never by age.',
  },
  'retention.bytes': {
    field: 'retentionBytes',
    type: { kind: 'size', min: 0, max: Number.MAX_SAFE_INTEGER, unlimited: true },
    accepted: atLeast(Number.NEGATIVE_INFINITY),
    defaultText: 'unlimited',
    text: 'The size a partition may reach before its oldest segments are deleted. unlimited: never by size.',
  },
  'retention.hold.unfinished': {
    field: 'holdsUnfinished',
    type: { kind: 'boolean' },
    defaultText: 'false',
    text: 'true: retention deletes a record only after every queue of the topic (workers, share groups, webhooks) has finished it, and deletes nothing while the topic has no queue. Consumer groups and compaction are not affected.',
  },
  'segment.bytes': {
    field: 'segmentBytes',
    type: { kind: 'size', min: 64 * 1024, max: INT_MAX },
    accepted: { min: 14, max: INT_MAX },
    defaultText: '256MiB',
    text: 'A log continues in a new segment file when the present one would grow beyond this. Retention works on whole segments.',
  },
  'segment.ms': {
    field: 'segmentMs',
    type: { kind: 'duration', min: 100, max: YEARS_MS },
    accepted: atLeast(1),
    defaultText: '7d',
    text: 'A log continues in a new segment file when the oldest record of the present one is older than this.',
  },
  'index.interval.bytes': {
    field: 'indexIntervalBytes',
    type: { kind: 'size', min: 512, max: MIB },
    accepted: { min: 0, max: INT_MAX },
    defaultText: '4KiB',
    text: 'One index entry per this many bytes of log. Smaller: faster look-ups, larger indexes.',
  },
  'message.timestamp.type': {
    field: 'timestampType',
    type: { kind: 'choice', values: ['create', 'append'] },
    kafkaValues: { create: 'CreateTime', append: 'LogAppendTime' },
    defaultText: 'create',
    text: "create: the producer's timestamp stays. append: the leader stamps its own clock on every batch.",
  },
  'message.timestamp.before.max.ms': {
    field: 'timestampBeforeMaxMs',
    type: { kind: 'duration', min: 0, max: YEARS_MS, unlimited: true },
    accepted: atLeast(0),
    formerKey: 'message.timestamp.difference.max.ms',
    defaultText: 'unlimited',
    text: "How far in the past a producer's timestamp may lie; earlier ones are refused.",
  },
  'message.timestamp.after.max.ms': {
    field: 'timestampAfterMaxMs',
    type: { kind: 'duration', min: 0, max: YEARS_MS, unlimited: true },
    accepted: atLeast(0),
    formerKey: 'message.timestamp.difference.max.ms',
    defaultText: '1h',
    text: "How far in the future a producer's timestamp may lie; later ones are refused, because they would keep data from expiring.",
  },
  'file.delete.delay.ms': {
    field: 'fileDeleteDelayMs',
    type: { kind: 'duration', min: 0, max: DAY_MS },
    accepted: atLeast(0),
    defaultText: '1m',
    text: 'How long the files of deleted segments stay on disk under another name, so that reads under way can finish.',
  },
}

/** Whether the log is compacted: the newest record of each key stays. */
export function isCompacted({ cleanupPolicy }: Pick<TopicConfig, 'cleanupPolicy'>): boolean {
  return cleanupPolicy.includes('compact')
}

/** Whether old segments are removed by age and size. */
export function isRetentionLimited({ cleanupPolicy }: Pick<TopicConfig, 'cleanupPolicy'>): boolean {
  return cleanupPolicy.includes('delete')
}

/** The word for "no limit". */
export const UNLIMITED = 'unlimited'

type Texts = Readonly<Record<string, string>>

/**
 * The effective settings of a topic from its own settings and the defaults that it inherits.
 * Throws `INVALID_CONFIG` naming the key, the value and what is allowed.
 */
export function parseTopicConfig(texts: Texts, inherited: Texts = {}): TopicConfig {
  for (const key of Object.keys(texts)) if (keptSetting(key) === undefined) topicSetting(key)
  const fields = Object.entries(TOPIC_SETTINGS).map(([key, setting]) => {
    const [name, text] = findText(texts, key, setting) ?? findText(inherited, key, setting) ?? [key, setting.defaultText]
    return [setting.field, parseTopicSetting(name, setting, text)]
  })
  return Object.freeze(Object.fromEntries(fields) as unknown as TopicConfig)
}

function findText(texts: Texts, key: string, { formerKey = key }: TopicSetting): readonly [string, string] | undefined {
  const name = texts[key] === undefined ? formerKey : key
  const text = texts[name]
  return text === undefined ? undefined : [name, text]
}

/** Validates new values of topic settings. Throws `INVALID_CONFIG`. */
export function checkTopicConfig(texts: Texts): void {
  for (const [key, text] of Object.entries(texts)) {
    const kept = keptSetting(key)
    if (kept !== undefined) checkKept(key, kept, text)
    // One at a time, so that a deprecated setting is validated even where its successors are set.
    parseTopicConfig({ [key]: text })
  }
}

export const DEFAULT_TOPIC_CONFIG: TopicConfig = parseTopicConfig({})

/** The table's entry for `key`. Throws `INVALID_CONFIG` with the nearest known key. */
export function topicSetting(key: string): TopicSetting {
  const setting = Object.hasOwn(TOPIC_SETTINGS, key) ? TOPIC_SETTINGS[key] : undefined
  if (setting !== undefined) return setting
  const nearest = nearestName(key, Object.keys(TOPIC_SETTINGS))
  throw new TidemarkError(
    'INVALID_CONFIG',
    `unknown topic setting ${JSON.stringify(key)}${nearest === undefined ? '' : `; did you mean ${nearest}?`}`,
  )
}

/** The effective value of a text in tidemark's or Kafka's syntax. Throws `INVALID_CONFIG` naming the key, the value and what is allowed. */
export function parseTopicSetting(key: string, rules: ValueRules, given: string): string | number | boolean {
  const { type, accepted, list, kafkaValues = {} } = rules
  const text = given.trim()
  switch (type.kind) {
    case 'boolean':
      return parseSetting(key, rules, text.toLowerCase())
    case 'choice':
      if (list) return text === '' ? '' : parseSetting(key, rules, [...new Set(splitList(text))].join(','))
      return type.values.find((value) => kafkaValues[value] === text) ?? parseSetting(key, rules, text)
    case 'ratio':
      return inRange(key, parseJavaDouble(text) ?? Number(parseSetting(key, rules, text)), type, String)
    case 'integer':
      return parseSetting(key, rules, String(parseJavaLong(text) ?? text))
    case 'duration':
    case 'size': {
      const long = parseJavaLong(text)
      if (type.unlimited && isUnlimited(String(long ?? text))) return Number.POSITIVE_INFINITY
      const [parse, format] = type.kind === 'size' ? [parseSize, formatSize] : [parseDuration, formatDuration]
      const value = inRange(key, long === undefined ? parse(text, key) : Number(long), accepted ?? type, format)
      if (type.unlimited && (value < 0 || value > Number.MAX_SAFE_INTEGER)) return Number.POSITIVE_INFINITY
      return Math.min(Math.max(value, type.min), type.max)
    }
  }
}

/** Parses a text in tidemark's syntax only. Throws `INVALID_CONFIG` naming the key, the value and what is allowed. */
export function parseSetting(key: string, { type }: { readonly type: SettingType }, text: string): string | number | boolean {
  switch (type.kind) {
    case 'boolean':
      if (text !== 'true' && text !== 'false')
        throw new TidemarkError('INVALID_CONFIG', `${key} is ${JSON.stringify(text)}, expected true or false`)
      return text === 'true'
    case 'choice':
      if (!type.values.includes(text))
        throw new TidemarkError('INVALID_CONFIG', `${key} is ${JSON.stringify(text)}, expected one of ${type.values.join(', ')}`)
      return text
    case 'integer':
      if (!/^\d+$/.test(text)) throw new TidemarkError('INVALID_CONFIG', `${key} is ${JSON.stringify(text)}, expected a whole number`)
      return inRange(key, Number(text), type, String)
    case 'ratio':
      if (!/^\d+(\.\d+)?$/.test(text))
        throw new TidemarkError('INVALID_CONFIG', `${key} is ${JSON.stringify(text)}, expected a number such as 0.5`)
      return inRange(key, Number(text), type, String)
    case 'duration':
      if (type.unlimited && isUnlimited(text)) return Number.POSITIVE_INFINITY
      return inRange(key, parseDuration(text, key), type, formatDuration)
    case 'size':
      if (type.unlimited && isUnlimited(text)) return Number.POSITIVE_INFINITY
      return inRange(key, parseSize(text, key), type, formatSize)
  }
}

/** Kafka writes -1 for "no limit". */
function isUnlimited(text: string): boolean {
  return text === UNLIMITED || text === '-1'
}

function inRange(key: string, value: number, { min, max }: Range, format: (value: number) => string): number {
  if (value >= min && value <= max) return value
  const allowed = max === Number.POSITIVE_INFINITY ? `${format(min)} or more` : `${format(min)} to ${format(max)}`
  throw new TidemarkError('INVALID_CONFIG', `${key} is ${format(value)}, allowed is ${allowed}`)
}

/** A longer name is not a mistyped setting. Comparing takes time in proportion to the length, so it is not tried. */
const TYPED_LENGTH_MAX = 100

/** The name that a person probably meant: the nearest by edit distance. Undefined when none is near. */
export function nearestName(wrong: string, names: readonly string[]): string | undefined {
  if (wrong.length > TYPED_LENGTH_MAX) return undefined
  let nearest: string | undefined
  let farthest = Math.max(2, Math.floor(wrong.length / 3))
  for (const name of names) {
    // The distance of two names is at least the difference of their lengths.
    const distance = Math.abs(name.length - wrong.length) > farthest ? Number.POSITIVE_INFINITY : editDistance(wrong, name)
    if (distance > farthest) continue
    nearest = name
    farthest = distance - 1
  }
  return nearest
}

/** Computes the distances row by row, in one array. */
function editDistance(a: string, b: string): number {
  const row = Array.from({ length: b.length + 1 }, (_, column) => column)
  for (let line = 1; line <= a.length; line++) {
    let aboveLeft = line - 1
    row[0] = line
    for (let column = 1; column <= b.length; column++) {
      const above = row[column] ?? 0
      const substitution = aboveLeft + (a.charCodeAt(line - 1) === b.charCodeAt(column - 1) ? 0 : 1)
      row[column] = Math.min(substitution, above + 1, (row[column - 1] ?? 0) + 1)
      aboveLeft = above
    }
  }
  return row[b.length] ?? 0
}
