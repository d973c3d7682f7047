/** The broker settings, topics, records and consumer groups of the Kafka cluster that is migrated. */
import { randomBytes } from 'node:crypto'
import type { NewRecord, Write } from './java-client.ts'

const DAY_MS = 86_400_000
const MIB = 1024 * 1024

export const BROKER_SETTINGS = [
  // Topics inherit this setting, so the mirror must copy their effective values.
  'log.retention.hours=720',
  'log.cleaner.backoff.ms=500',
  'log.cleaner.dedupe.buffer.size=8388608',
  'group.initial.rebalance.delay.ms=0',
  'offsets.topic.num.partitions=3',
  'transaction.state.log.num.partitions=1',
]

/** Records are written once before the mirror is created, and repeatedly while it runs. */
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

const EAGER_COMPACTION = { 'cleanup.policy': 'compact', 'segment.ms': '1', 'min.cleanable.dirty.ratio': '0.0001' }

/** A transaction of many small batches, so that compaction can leave an offset gap inside it. */
function transactionOver(firstKey: number, count: number, transaction: 'commit' | 'abort'): Write {
  return { ...uncompressed(records(firstKey + count).slice(firstKey)), batchBytes: 512, transaction }
}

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
    writes: () => [uncompressed(records(2400, (index) => ({ timestamp: Date.now() - 3 * DAY_MS + index })))],
  },
  {
    topic: 'customers',
    purpose: 'compacted, tombstones',
    partitions: 2,
    settings: { ...EAGER_COMPACTION, 'max.compaction.lag.ms': '1000' },
    // Each write replaces some keys of the one before. tidemark thus compacts batches to which Kafka has added a delete horizon.
    writes: (phase) =>
      (phase === 'history' ? [200, 50, 10] : [100, 10]).map((count) => ({
        records: records(count, (index) => (index % 7 === 0 ? { value: null } : {})),
        compression: 'lz4',
      })),
  },
  {
    topic: 'balances',
    purpose: 'compacted transactions, removed markers',
    partitions: 1,
    settings: { ...EAGER_COMPACTION, 'delete.retention.ms': '0' },
    writes: (phase) => [
      ...(phase === 'history' ? [transactionOver(0, 20, 'commit'), transactionOver(0, 200, 'commit')] : []),
      transactionOver(0, 60, 'abort'),
      transactionOver(50, 100, 'commit'),
      transactionOver(60, 1, 'commit'),
    ],
  },
  {
    topic: 'clicks',
    purpose: 'gzip, snappy, lz4 and zstd',
    partitions: 3,
    settings: { 'retention.ms': '86400000', 'retention.bytes': '1073741824' },
    writes: () => (['gzip', 'snappy', 'lz4', 'zstd'] as const).map((compression) => ({ records: records(500), compression })),
  },
  {
    topic: 'logs',
    purpose: 'zstd, 3 MiB records that fit only compressed',
    partitions: 2,
    settings: {},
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
    writes: () => [uncompressed(records(1, () => ({ value: unique(5 * MIB) })))],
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
  {
    topic: 'expired',
    purpose: 'all records deleted',
    partitions: 1,
    settings: {},
    writes: (phase) => (phase === 'history' ? [uncompressed(records(100))] : []),
  },
  { topic: 'unused', purpose: 'empty', partitions: 2, settings: {}, writes: () => [] },
]

export function payment(transaction: 'open' | 'commit'): Write & { readonly topic: string } {
  return { topic: 'payments', ...uncompressed(records(20)), transaction }
}

/** Records that are deleted before the migration. In `orders`, the log then starts inside a batch. */
export const DELETED = [
  { topic: 'orders', before: 100 },
  { topic: 'expired', before: 100 },
]

/** Settings that are applied after the history is written and compacted. They simulate a history that is older than these limits. */
export const LATER_SETTINGS = [
  { topic: 'readings', settings: { 'message.timestamp.before.max.ms': '3600000' } },
  { topic: 'balances', settings: { 'delete.retention.ms': String(DAY_MS) } },
] as const

export interface SourceGroup {
  readonly group: string
  readonly topic: string
  /** Distance of the committed offset from the end of each partition. */
  readonly lag: number
  /** True if the group made its last commit before the mirror was created. */
  readonly isIdle?: boolean
}

export const GROUPS: readonly SourceGroup[] = [
  { group: 'billing', topic: 'orders', lag: 0 },
  { group: 'shipping', topic: 'orders', lag: 50 },
  { group: 'reports', topic: 'orders', lag: 150, isIdle: true },
  { group: 'search', topic: 'events', lag: 20 },
  { group: 'settlement', topic: 'payments', lag: 0 },
  { group: 'connect-archive', topic: 'clicks', lag: 0 },
  { group: 'standby', topic: 'unused', lag: 0 },
]
