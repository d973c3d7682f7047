/**
 * The table of topic settings. It drives validation, `topic create`, `config describe` and docs/reference/settings.md.
 *
 * Values are sent and stored as the strings that the user entered. `TopicConfig` holds the parsed
 * and validated values.
 */
import { TidemarkError } from '../errors.ts'
import { parseJavaDouble, parseJavaLong, splitList } from './java-values.ts'
import { checkKept, keptSetting } from './kept-settings.ts'
import { durationAmbiguity, formatDuration, formatSize, parseSize, parseStoredDuration } from '../text/units.ts'
import { inRange, isUnlimited, parseSetting, type Range, type SettingType, UNLIMITED } from './setting-types.ts'
import { nearestName } from '../naming/nearest-name.ts'

/**
 * Where a record is stored when it is acknowledged. `fsync`: on disk on every in-sync replica. `replicated`: in memory on every in-sync
 * replica, and on disk within a second. `none`: in the leader's memory, so a crash can lose it.
 */
export type Durability = 'fsync' | 'replicated' | 'none'
/** The hash function that maps keys to partitions. Kafka's Java client uses `murmur2`. */
export type PartitionerName = 'murmur3' | 'murmur2'
export type TimestampType = 'create' | 'append'
/** How old records are removed. With the empty policy, records are neither deleted nor compacted. */
export type CleanupPolicy = '' | 'delete' | 'compact' | 'delete,compact' | 'compact,delete'

/** The effective settings of a topic. Durations are in milliseconds and sizes in bytes; `Infinity` means unlimited. */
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
  readonly dedupeWindowMs: number
  readonly overdueJobs: 'dead-letter' | 'drop'
  readonly allowsLateSettlement: boolean
  readonly leaseExpiry: 'isolate' | 'count'
  readonly jobRetentionMs: number
  /** Empty if each queue has its own dead-letter topic. */
  readonly deadLetterTopic: string
  readonly retentionMs: number
  readonly retentionBytes: number
  readonly holdsUnfinished: boolean
  /** Whether `retention.hold.unfinished` is explicitly true. The hold then overrides `retention.bytes`, and needs no queue. */
  readonly hasStrictHold: boolean
  readonly backlogMaxRecords: number
  /** Group ids, joined by commas. */
  readonly backlogGroups: string
  readonly requiredSchema: 'none' | 'value' | 'key' | 'both'
  readonly isArchived: boolean
  readonly deletesArchiveOnDisable: boolean
  readonly localRetentionMs: number
  readonly localRetentionBytes: number
  readonly segmentBytes: number
  readonly segmentMs: number
  readonly indexIntervalBytes: number
  readonly timestampType: TimestampType
  readonly timestampBeforeMaxMs: number
  readonly timestampAfterMaxMs: number
  readonly fileDeleteDelayMs: number
  readonly sqsQueue: 'none' | 'standard' | 'fifo'
  readonly sqsVisibilityMs: number
  readonly sqsDelayMs: number
  readonly sqsWaitMs: number
  readonly sqsMessageBytesMax: number
  readonly sqsReceivesMax: number
  readonly sqsDedupesContent: boolean
  readonly sqsDedupeScope: 'queue' | 'messageGroup'
  /** JSON objects of strings. */
  readonly sqsTags: string
  readonly sqsMetadata: string
}

/** How the value of a setting is parsed. */
export interface ValueRules {
  /** The type and range of the effective value. */
  readonly type: SettingType
  /** The wider range that Kafka accepts. A value outside the range of `type` is stored as given and clamped when it is applied. */
  readonly accepted?: Range
  /** The value is a comma-separated list, which may be empty. */
  readonly list?: boolean
  /** Maps each choice to its Kafka name. Both spellings are accepted. */
  readonly kafkaValues?: Readonly<Record<string, string>>
}

export interface TopicSetting extends ValueRules {
  /** The `TopicConfig` field that holds the parsed value. */
  readonly field: keyof TopicConfig
  /** The default, in the syntax that a user would enter. */
  readonly defaultText: string
  /** The default of new topics, which store it. `defaultText` then applies only to topics that were created without a value. */
  readonly initialText?: string
  /** Cannot be changed after the topic is created. */
  readonly fixed?: boolean
  /** The name of a deprecated setting whose value applies if this setting is not set. */
  readonly formerKey?: string
  readonly text: string
}

export const HOLD_KEY = 'retention.hold.unfinished'

const DAY_MS = 86_400_000
const YEARS_MS = 1000 * 365 * DAY_MS
const MIB = 1024 ** 2
const INT_MAX = 2 ** 31 - 1

/** The periods after which records or jobs are deleted. */
const DELETION_PERIODS: ReadonlySet<string> = new Set([
  'retention.ms',
  'local.retention.ms',
  'jobs.retention.ms',
  'delete.retention.ms',
  'min.compaction.lag.ms',
])

const atLeast = (min: number): Range => ({ min, max: Number.POSITIVE_INFINITY })

/** New topics agree with Kafka's producers. A topic that stores no partitioner has keys that murmur3 has placed, and must keep using it. */
export const NEW_TOPIC_PARTITIONER: PartitionerName = 'murmur2'

export const TOPIC_SETTINGS: Readonly<Record<string, TopicSetting>> = {
  partitioner: {
    field: 'partitioner',
    type: { kind: 'choice', values: ['murmur3', 'murmur2'] },
    defaultText: 'murmur3',
    initialText: NEW_TOPIC_PARTITIONER,
    fixed: true,
    text: "The hash function that maps keys to partitions. Kafka clients choose partitions themselves; murmur2 matches Kafka's Java client. A topic that version 0.4.0 or earlier created without this setting uses murmur3.",
  },
  durability: {
    field: 'durability',
    type: { kind: 'choice', values: ['fsync', 'replicated', 'none'] },
    defaultText: 'fsync',
    text: "Where a record is stored when it is acknowledged. fsync: on disk on every in-sync replica; it survives as long as one of those disks does. replicated: in the page cache of every in-sync replica, and fsynced within a second; it can be lost if all those machines lose power at once. none: in the leader's memory; a crash loses the most recent records.",
  },
  'min.insync.replicas': {
    field: 'minInsyncReplicas',
    type: { kind: 'integer', min: 1, max: INT_MAX },
    defaultText: '1',
    text: 'The minimum ISR size; writes are rejected while the ISR is smaller. Capped at the replication factor. The default is 2 for a topic created with three or more replicas.',
  },
  'max.message.bytes': {
    field: 'maxMessageBytes',
    type: { kind: 'size', min: 0, max: 64 * MIB },
    accepted: { min: 0, max: INT_MAX },
    defaultText: '1MiB',
    text: 'The maximum size of a record batch after compression. The produce request must also fit within limits.request_bytes.',
  },
  'max.decompressed.message.bytes': {
    field: 'maxDecompressedBytes',
    type: { kind: 'size', min: 1, max: 64 * MIB },
    accepted: { min: 1, max: INT_MAX },
    defaultText: '64MiB',
    text: 'The maximum size of a compressed record batch after decompression.',
  },
  'cleanup.policy': {
    field: 'cleanupPolicy',
    type: { kind: 'choice', values: ['delete', 'compact', 'delete,compact', 'compact,delete'] },
    defaultText: 'delete',
    list: true,
    text: 'How old data is removed. delete: segments are deleted when they exceed retention.ms or retention.bytes. compact: the latest record for each key is kept, and every record needs a key. You can specify both. If empty, all records are kept.',
  },
  'min.cleanable.dirty.ratio': {
    field: 'minCleanableDirtyRatio',
    type: { kind: 'ratio', min: 0, max: 1 },
    defaultText: '0.5',
    text: 'Compaction starts when this fraction of the log, by size, is uncompacted. A lower value leaves fewer obsolete records but compacts more often.',
  },
  'delete.retention.ms': {
    field: 'deleteRetentionMs',
    type: { kind: 'duration', min: 0, max: YEARS_MS },
    accepted: atLeast(0),
    defaultText: '1d',
    text: 'How long tombstones (records with a null value) and transaction markers are retained in a compacted log. A consumer that reads the whole log within this time sees every deletion.',
  },
  'min.compaction.lag.ms': {
    field: 'minCompactionLagMs',
    type: { kind: 'duration', min: 0, max: YEARS_MS },
    accepted: atLeast(0),
    defaultText: '0ms',
    text: 'The minimum age of a record before compaction can remove it.',
  },
  'max.compaction.lag.ms': {
    field: 'maxCompactionLagMs',
    type: { kind: 'duration', min: 100, max: YEARS_MS, unlimited: true },
    accepted: atLeast(1),
    defaultText: 'unlimited',
    text: 'The maximum time that a record stays uncompacted. After that, the active segment is rolled and the log is compacted regardless of its dirty ratio.',
  },
  'jobs.dedupe.window.ms': {
    field: 'dedupeWindowMs',
    type: { kind: 'duration', min: 1, max: YEARS_MS },
    defaultText: '5m',
    text: 'Jobs with the same deduplication id run once if their timestamps are less than this far apart. Has no cluster-wide default.',
  },
  'jobs.overdue': {
    field: 'overdueJobs',
    type: { kind: 'choice', values: ['dead-letter', 'drop'] },
    defaultText: 'dead-letter',
    text: 'What the queues of the topic do with a job that has not started by its expiry time. Dropped jobs are counted. Has no cluster-wide default.',
  },
  'jobs.late.settlement': {
    field: 'allowsLateSettlement',
    type: { kind: 'boolean' },
    defaultText: 'false',
    text: 'If true, a worker whose lease has expired can still settle or extend the job, until it is leased again. Has no cluster-wide default.',
  },
  'jobs.lease.expiry': {
    field: 'leaseExpiry',
    type: { kind: 'choice', values: ['isolate', 'count'] },
    defaultText: 'isolate',
    text: 'isolate: a job whose leases keep expiring is delivered alone, and only then does an expiry use up an attempt. count: every expiry uses up an attempt. Has no cluster-wide default.',
  },
  'jobs.retention.ms': {
    field: 'jobRetentionMs',
    type: { kind: 'duration', min: 1000, max: YEARS_MS, unlimited: true },
    defaultText: 'unlimited',
    text: 'The queues of the topic drop unfinished jobs that are older than this, and count them. Has no cluster-wide default.',
  },
  'jobs.dead.letter.topic': {
    field: 'deadLetterTopic',
    type: { kind: 'topic name' },
    defaultText: '',
    text: 'The topic that receives the dead letters of the queues of this topic. If empty, each queue has its own dead-letter topic. Has no cluster-wide default.',
  },
  'retention.ms': {
    field: 'retentionMs',
    type: { kind: 'duration', min: 0, max: YEARS_MS, unlimited: true },
    accepted: atLeast(0),
    defaultText: '7d',
    text: 'Records older than this can be deleted. For records that are already old when they are written, such as mirrored history, the period starts at the time of writing. unlimited disables time-based retention.',
  },
  'retention.bytes': {
    field: 'retentionBytes',
    type: { kind: 'size', min: 0, max: Number.MAX_SAFE_INTEGER, unlimited: true },
    accepted: atLeast(Number.NEGATIVE_INFINITY),
    defaultText: 'unlimited',
    text: 'The maximum size of a partition before its oldest segments are deleted. unlimited disables size-based retention.',
  },
  'retention.hold.unfinished': {
    field: 'holdsUnfinished',
    type: { kind: 'boolean' },
    defaultText: 'true',
    text: 'Whether retention.ms waits for the queues, webhooks, routes and unresolved dead letters of the topic. If explicitly set to true, retention.bytes waits too, and nothing is deleted while the topic has no queue. Consumer groups do not delay retention. Unless it is false, compaction keeps a tombstone until every queue, webhook, route and consumer group has passed it.',
  },
  'backlog.max.records': {
    field: 'backlogMaxRecords',
    type: { kind: 'integer', min: 1, max: INT_MAX, unlimited: true },
    defaultText: 'unlimited',
    text: 'A partition refuses writes with BACKLOG_FULL while its slowest queue, or the slowest of backlog.groups, has this many unfinished records. Without either, all records count. Has no cluster-wide default.',
  },
  'backlog.groups': {
    field: 'backlogGroups',
    type: { kind: 'group ids' },
    defaultText: '',
    list: true,
    text: 'The queues and consumer groups that count toward backlog.max.records, separated by commas. If empty, all queues count and consumer groups do not. Has no cluster-wide default.',
  },
  'schema.required': {
    field: 'requiredSchema',
    type: { kind: 'choice', values: ['none', 'value', 'key', 'both'] },
    defaultText: 'none',
    text: 'The record parts that need a schema.',
  },
  'remote.storage.enable': {
    field: 'isArchived',
    type: { kind: 'boolean' },
    defaultText: 'true',
    text: 'Whether the topic is copied to the archive, if the nodes have an archive.url. If false, records that are only in the archive stay readable until retention deletes them.',
  },
  'remote.log.delete.on.disable': {
    field: 'deletesArchiveOnDisable',
    type: { kind: 'boolean' },
    defaultText: 'false',
    text: 'If true, remote.storage.enable=false deletes the records that are only in the archive.',
  },
  'local.retention.ms': {
    field: 'localRetentionMs',
    type: { kind: 'duration', min: 0, max: YEARS_MS, unlimited: true },
    accepted: atLeast(Number.NEGATIVE_INFINITY),
    defaultText: '-2',
    text: 'Segments older than this are deleted from the disks once they are archived, and are then read from the archive. With -2 or unlimited, only retention.ms applies. Ignored for compacted topics.',
  },
  'local.retention.bytes': {
    field: 'localRetentionBytes',
    type: { kind: 'size', min: 0, max: Number.MAX_SAFE_INTEGER, unlimited: true },
    accepted: atLeast(Number.NEGATIVE_INFINITY),
    defaultText: '-2',
    text: 'The size of a partition on disk beyond which its oldest archived segments are deleted from the disks. With -2 or unlimited, only retention.bytes applies. Ignored for compacted topics.',
  },
  'segment.bytes': {
    field: 'segmentBytes',
    type: { kind: 'size', min: 64 * 1024, max: INT_MAX },
    accepted: { min: 14, max: INT_MAX },
    defaultText: '256MiB',
    text: 'The maximum size of a segment file. Retention deletes whole segments.',
  },
  'segment.ms': {
    field: 'segmentMs',
    type: { kind: 'duration', min: 100, max: YEARS_MS },
    accepted: atLeast(1),
    defaultText: '7d',
    text: 'The active segment is rolled when its oldest record is older than this.',
  },
  'index.interval.bytes': {
    field: 'indexIntervalBytes',
    type: { kind: 'size', min: 512, max: MIB },
    accepted: { min: 0, max: INT_MAX },
    defaultText: '4KiB',
    text: 'The number of log bytes between index entries. A lower value gives faster lookups and larger indexes.',
  },
  'message.timestamp.type': {
    field: 'timestampType',
    type: { kind: 'choice', values: ['create', 'append'] },
    kafkaValues: { create: 'CreateTime', append: 'LogAppendTime' },
    defaultText: 'create',
    text: "create: keep the producer's timestamp. append: replace it with the time at which the leader appends the batch.",
  },
  'message.timestamp.before.max.ms': {
    field: 'timestampBeforeMaxMs',
    type: { kind: 'duration', min: 0, max: YEARS_MS, unlimited: true },
    accepted: atLeast(0),
    formerKey: 'message.timestamp.difference.max.ms',
    defaultText: 'unlimited',
    text: 'Records with a timestamp further in the past than this are rejected.',
  },
  'message.timestamp.after.max.ms': {
    field: 'timestampAfterMaxMs',
    type: { kind: 'duration', min: 0, max: YEARS_MS, unlimited: true },
    accepted: atLeast(0),
    formerKey: 'message.timestamp.difference.max.ms',
    defaultText: '1h',
    text: 'Records with a timestamp further in the future than this are rejected, because they would delay retention.',
  },
  'file.delete.delay.ms': {
    field: 'fileDeleteDelayMs',
    type: { kind: 'duration', min: 0, max: DAY_MS },
    accepted: atLeast(0),
    defaultText: '1m',
    text: 'How long the files of a deleted segment are kept under a temporary name, so that reads in progress can finish.',
  },
  'sqs.queue': {
    field: 'sqsQueue',
    type: { kind: 'choice', values: ['none', 'standard', 'fifo'] },
    defaultText: 'none',
    text: 'Whether the SQS API serves the topic as a queue, and of which type. The sqs.* settings apply only to that API, and have no cluster-wide default.',
  },
  'sqs.visibility.timeout.ms': {
    field: 'sqsVisibilityMs',
    type: { kind: 'duration', min: 0, max: DAY_MS / 2 },
    defaultText: '30s',
    text: 'The VisibilityTimeout of an SQS queue.',
  },
  'sqs.delay.ms': {
    field: 'sqsDelayMs',
    type: { kind: 'duration', min: 0, max: 900_000 },
    defaultText: '0ms',
    text: 'The DelaySeconds of a standard SQS queue.',
  },
  'sqs.receive.wait.ms': {
    field: 'sqsWaitMs',
    type: { kind: 'duration', min: 0, max: 20_000 },
    defaultText: '0ms',
    text: 'The ReceiveMessageWaitTimeSeconds of an SQS queue.',
  },
  'sqs.max.message.bytes': {
    field: 'sqsMessageBytesMax',
    type: { kind: 'size', min: 1024, max: MIB },
    defaultText: '1MiB',
    text: 'The MaximumMessageSize of an SQS queue.',
  },
  'sqs.max.receives': {
    field: 'sqsReceivesMax',
    type: { kind: 'integer', min: 1, max: 1000, unlimited: true },
    defaultText: 'unlimited',
    text: 'The maxReceiveCount in the RedrivePolicy of an SQS queue.',
  },
  'sqs.dedupe.content': {
    field: 'sqsDedupesContent',
    type: { kind: 'boolean' },
    defaultText: 'false',
    text: 'The ContentBasedDeduplication of a FIFO queue.',
  },
  'sqs.dedupe.scope': {
    field: 'sqsDedupeScope',
    type: { kind: 'choice', values: ['queue', 'messageGroup'] },
    defaultText: 'queue',
    text: 'The DeduplicationScope of a FIFO queue.',
  },
  'sqs.tags': {
    field: 'sqsTags',
    type: { kind: 'string map' },
    defaultText: '{}',
    text: 'The tags of an SQS queue.',
  },
  'sqs.metadata': {
    field: 'sqsMetadata',
    type: { kind: 'string map' },
    defaultText: '{}',
    text: 'The attributes of an SQS queue that are only reported, such as CreatedTimestamp.',
  },
}

export function isCompacted({ cleanupPolicy }: Pick<TopicConfig, 'cleanupPolicy'>): boolean {
  return cleanupPolicy.includes('compact')
}

/** Whether old segments are removed by age and size. */
export function isRetentionLimited({ cleanupPolicy }: Pick<TopicConfig, 'cleanupPolicy'>): boolean {
  return cleanupPolicy.includes('delete')
}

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
  const config = Object.fromEntries(fields) as unknown as TopicConfig
  return Object.freeze({ ...config, hasStrictHold: config.holdsUnfinished && (texts[HOLD_KEY] ?? inherited[HOLD_KEY]) !== undefined })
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
    // Parse each setting on its own, so that a deprecated setting is validated even if its replacements are also set.
    parseTopicConfig({ [key]: text })
  }
}

export const DEFAULT_TOPIC_CONFIG: TopicConfig = parseTopicConfig({})

/** Looks up `key` in `TOPIC_SETTINGS`. Throws `INVALID_CONFIG`, suggesting a similar key, if it is unknown. */
export function topicSetting(key: string): TopicSetting {
  const setting = Object.hasOwn(TOPIC_SETTINGS, key) ? TOPIC_SETTINGS[key] : undefined
  if (setting !== undefined) return setting
  const nearest = nearestName(key, Object.keys(TOPIC_SETTINGS))
  throw new TidemarkError(
    'INVALID_CONFIG',
    `unknown topic setting ${JSON.stringify(key)}${nearest === undefined ? '' : `; did you mean ${nearest}?`}`,
  )
}

/** A stored period such as `6M` may have been meant as months, so it is replaced by one that deletes nothing. Returns other values as given. */
export function safePeriod(key: string, text: string): string {
  if (!DELETION_PERIODS.has(key) || durationAmbiguity(text, key) === undefined) return text
  const { type } = topicSetting(key)
  return type.kind === 'duration' && type.unlimited ? UNLIMITED : formatDuration(YEARS_MS)
}

/** Parses a value in tidemark's or Kafka's syntax. Throws `INVALID_CONFIG` with the key, the value and the allowed values. */
export function parseTopicSetting(key: string, rules: ValueRules, given: string): string | number | boolean {
  const { type, accepted, list, kafkaValues = {} } = rules
  const text = safePeriod(key, given).trim()
  switch (type.kind) {
    case 'boolean':
      return parseSetting(key, rules, text.toLowerCase())
    case 'choice':
      if (list) return text === '' ? '' : parseSetting(key, rules, [...new Set(splitList(text))].join(','))
      return type.values.find((value) => kafkaValues[value] === text) ?? parseSetting(key, rules, text)
    case 'group ids':
    case 'topic name':
    case 'string map':
      return parseSetting(key, rules, text)
    case 'ratio':
      return inRange(key, parseJavaDouble(text) ?? Number(parseSetting(key, rules, text)), type, String)
    case 'integer':
      return parseSetting(key, rules, String(parseJavaLong(text) ?? text))
    case 'duration':
    case 'size': {
      const long = parseJavaLong(text)
      if (type.unlimited && isUnlimited(String(long ?? text))) return Number.POSITIVE_INFINITY
      const [parse, format] = type.kind === 'size' ? [parseSize, formatSize] : [parseStoredDuration, formatDuration]
      const value = inRange(key, long === undefined ? parse(text, key) : Number(long), accepted ?? type, format)
      if (type.unlimited && (value < 0 || value > Number.MAX_SAFE_INTEGER)) return Number.POSITIVE_INFINITY
      return Math.min(Math.max(value, type.min), type.max)
    }
  }
}

/**
 * Whether a topic setting has no cluster-wide default. As a default, a backlog limit would block every topic that has no queue, and
 * `schema.required` every topic that has no subject.
 */
export function isPerTopicOnly(key: string): boolean {
  if (key === 'schema.required' || key === 'backlog.max.records' || key === 'backlog.groups') return true
  return /^(jobs|sqs)\./.test(key) && Object.hasOwn(TOPIC_SETTINGS, key)
}

/** Whether neither retention nor compaction removes an unfinished job. */
export function keepsUnfinishedJobs(config: TopicConfig): boolean {
  return config.hasStrictHold && !isCompacted(config) && !Number.isFinite(config.jobRetentionMs)
}
