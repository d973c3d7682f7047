/** The broker settings, topics, records and consumer groups of the Kafka cluster that is migrated. */
import { randomBytes } from 'node:crypto'
import type { NewRecord, Write } from './java-client.ts'

const DAY_MS = 86_400_000
const MIB = 1024 * 1024

export const BROKER_SETTINGS = [
  // MirrorMaker does not copy this broker setting. A step of the migration guide applies it to tidemark.
  'log.retention.hours=720',
  'log.cleaner.backoff.ms=500',
  'log.cleaner.dedupe.buffer.size=8388608',
  'group.initial.rebalance.delay.ms=0',
  'offsets.topic.num.partitions=1',
  'transaction.state.log.num.partitions=1',
  'transaction.state.log.replication.factor=1',
  'transaction.state.log.min.isr=1',
]

/** Records are written once before MirrorMaker starts and once while it runs. */
export type Phase = 'history' | 'live'

export interface SourceTopic {
  readonly topic: string
  readonly purpose: string
  readonly partitions: number
  readonly settings: Readonly<Record<string, string>>
  writes(phase: Phase): readonly Write[]
}

const base64 = (text: string): string => Buffer.from(text).toString('base64')
const unique = (bytes = 24): string => randomBytes(bytes).toString('base64')

/** `count` records with distinct values and 200 distinct keys. */
function records(count: number, fields: (index: number) => Partial<NewRecord> = () => ({})): NewRecord[] {
  return Array.from({ length: count }, (_, index) => ({ key: base64(`key-${index % 200}`), value: unique(), ...fields(index) }))
}

const uncompressed = (all: readonly NewRecord[]): Write => ({ records: all, compression: 'none' })

const UNUSUAL_FIELDS: readonly Partial<NewRecord>[] = [
  { key: null },
  { value: null },
  { key: null, value: null },
  { key: '', value: '' },
  { key: Buffer.from([0, 0xff, 0xfe]).toString('base64') },
  {
    headers: [
      ['trace', base64('first')],
      ['trace', base64('second')],
      ['null', null],
      ['empty', ''],
      ['größe', Buffer.from([0xff, 0]).toString('base64')],
    ],
  },
]

export const TOPICS: readonly SourceTopic[] = [
  {
    topic: 'orders',
    purpose: 'retention from the broker, log start above 0',
    partitions: 6,
    settings: {},
    writes: () => [uncompressed(records(6000, (index) => ({ timestamp: Date.now() - 3 * DAY_MS + index })))],
  },
  {
    topic: 'customers',
    purpose: 'compacted, tombstones',
    partitions: 3,
    settings: { 'cleanup.policy': 'compact', 'segment.ms': '100', 'min.cleanable.dirty.ratio': '0.0001', 'compression.type': 'lz4' },
    // Each write is a second later than the one before, so Kafka rolls the segment and can compact it.
    writes: () =>
      [0, 1, 2].map((second) =>
        uncompressed(records(600, (index) => ({ timestamp: Date.now() + second * 1000, ...(index % 7 === 0 && { value: null }) }))),
      ),
  },
  {
    topic: 'clicks',
    purpose: 'lz4',
    partitions: 3,
    settings: { 'compression.type': 'lz4', 'retention.ms': '86400000', 'retention.bytes': '1073741824' },
    writes: () => [{ records: records(3000), compression: 'lz4' }],
  },
  {
    topic: 'logs',
    purpose: 'zstd, 3 MiB records that fit only compressed',
    partitions: 2,
    settings: { 'compression.type': 'zstd', 'compression.zstd.level': '6' },
    writes: () => [{ records: [...records(1000), { key: null, value: base64(unique().padEnd(3 * MIB, '.')) }], compression: 'zstd' }],
  },
  {
    topic: 'ledger',
    purpose: 'kept forever, timestamps from 2015, in seconds and 0',
    partitions: 2,
    settings: { 'retention.ms': '-1' },
    writes: () => [
      uncompressed(records(500, (index) => ({ timestamp: Date.UTC(2015, 0, 1) + index * 1000 }))),
      uncompressed(records(2, (index) => ({ timestamp: index * 1_750_000_000 }))),
    ],
  },
  {
    topic: 'documents',
    purpose: '5 MiB records',
    partitions: 1,
    settings: { 'max.message.bytes': String(10 * MIB) },
    writes: () => [uncompressed(records(2, () => ({ value: unique(5 * MIB) })))],
  },
  {
    topic: 'events',
    purpose: 'headers, null and empty keys and values',
    partitions: 3,
    settings: {},
    writes: () => [uncompressed(records(600, (index) => UNUSUAL_FIELDS[index % UNUSUAL_FIELDS.length] ?? {}))],
  },
  {
    topic: 'audit',
    purpose: 'LogAppendTime',
    partitions: 1,
    settings: { 'message.timestamp.type': 'LogAppendTime' },
    writes: () => [uncompressed(records(100))],
  },
  {
    topic: 'readings',
    purpose: 'history older than message.timestamp.before.max.ms',
    partitions: 1,
    settings: {},
    writes: (phase) => [uncompressed(records(100, () => ({ timestamp: Date.now() - (phase === 'history' ? DAY_MS : 0) })))],
  },
  {
    topic: 'forecasts',
    purpose: 'timestamps a year ahead',
    partitions: 1,
    settings: { 'message.timestamp.after.max.ms': '9223372036854775807' },
    writes: () => [uncompressed(records(100, () => ({ timestamp: Date.now() + 365 * DAY_MS })))],
  },
  {
    topic: 'payments',
    purpose: 'committed and aborted transactions',
    partitions: 2,
    settings: {},
    writes: () => (['commit', 'abort', 'commit'] as const).map((transaction) => ({ ...uncompressed(records(100)), transaction })),
  },
  { topic: 'unused', purpose: 'empty', partitions: 2, settings: {}, writes: () => [] },
]

/** Records deleted before the migration, so that the offsets of the two clusters differ. */
export const DELETED = { topic: 'orders', before: 100 }

/**
 * A limit on the age of record timestamps. It is applied after the old records are written, to simulate records that have since aged beyond
 * the limit.
 */
export const TIMESTAMP_LIMIT = { topic: 'readings', settings: { 'message.timestamp.before.max.ms': '3600000' } }

export interface SourceGroup {
  readonly group: string
  readonly topic: string
  /** Distance of the committed offset from the end of each partition. */
  readonly lag: number
  /** True if the group made its last commit before MirrorMaker started. */
  readonly isIdle?: boolean
}

export const GROUPS: readonly SourceGroup[] = [
  { group: 'billing', topic: 'orders', lag: 0 },
  { group: 'shipping', topic: 'orders', lag: 50 },
  { group: 'reports', topic: 'orders', lag: 300, isIdle: true },
  { group: 'search', topic: 'customers', lag: 20 },
  { group: 'settlement', topic: 'payments', lag: 0 },
  { group: 'connect-archive', topic: 'clicks', lag: 0 },
  { group: 'standby', topic: 'unused', lag: 0 },
]
