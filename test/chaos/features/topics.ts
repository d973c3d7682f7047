/** The topics, routes and schedule of the workloads that `--all-features` adds. */
import type { Tidemark } from '../../../client/index.ts'
import { ACCOUNTS_TOPIC } from '../topics.ts'

/** Keeps only one or two segments of each partition on disk. Older records are only in the archive. */
export const TIERED_TOPIC = 'chaos-tiered'
export const TIERED_VALUE_BYTES = 4096

export const DELAYED_TOPIC = 'chaos-delayed'

export const SCHEDULE = 'ticks'
export const SCHEDULE_TOPIC = 'chaos-ticks'
export const SCHEDULE_PERIOD_MS = 2000

export const JOBS_TOPIC = 'chaos-jobs'
export const JOBS_QUEUE = { group: 'solvers', results: 'string' } as const

/** Each workflow run writes one record to it. */
export const SHIPPED_TOPIC = 'chaos-shipped'

/** An outbox publishes to the first topic, and a processor, whose group has the same name, writes to the second. */
export const LEDGER_TOPIC = 'chaos-ledger'
export const COUNTED_TOPIC = 'chaos-counted'

/** The name of a durable AMQP queue, of its topic, and of the exchange that routes to it. */
export const AMQP_QUEUE = 'chaos-amqp'

export const TABLE_TOPIC = 'chaos-table'
/** The keys of the last record of each partition. A table that has them all has read the whole topic. */
export const TABLE_END_KEYS = ['end-0', 'end-1']

/** Each route copies the records whose key starts with `keyPrefix`. The second source has open and aborted transactions. */
export const ROUTES = [
  { name: 'route-tiered', from: TIERED_TOPIC, to: 'chaos-routed-tiered', keyPrefix: 'k1' },
  { name: 'route-accounts', from: ACCOUNTS_TOPIC, to: 'chaos-routed-accounts', keyPrefix: 'account-1' },
] as const

const SMALL_SEGMENTS = { 'segment.bytes': '64KiB' }

const TOPICS: readonly (readonly [name: string, partitions: number, configs: Readonly<Record<string, string>>])[] = [
  [TIERED_TOPIC, 2, { ...SMALL_SEGMENTS, 'local.retention.bytes': '64KiB', 'file.delete.delay.ms': '1s' }],
  [DELAYED_TOPIC, 2, {}],
  [SCHEDULE_TOPIC, 1, {}],
  [JOBS_TOPIC, 2, {}],
  [SHIPPED_TOPIC, 2, {}],
  [LEDGER_TOPIC, 2, {}],
  [COUNTED_TOPIC, 2, {}],
  [AMQP_QUEUE, 1, { 'retention.hold.unfinished': 'true', 'jobs.lease.expiry': 'count' }],
  [
    TABLE_TOPIC,
    TABLE_END_KEYS.length,
    { 'cleanup.policy': 'compact', 'min.cleanable.dirty.ratio': '0.1', 'max.compaction.lag.ms': '20s', 'delete.retention.ms': '3m' },
  ],
  ...ROUTES.map(({ to }) => [to, 2, SMALL_SEGMENTS] as const),
]

export const FEATURE_TOPICS = TOPICS.map(([name]) => name)

export async function createFeatures({ admin }: Tidemark, replicas: number): Promise<void> {
  for (const [name, partitions, configs] of TOPICS) await admin.createTopic(name, { partitions, replicas, configs })
  for (const { name, from, to, keyPrefix } of ROUTES)
    await admin.routes.create(name, { from, to, filter: `key=${keyPrefix}*`, start: 'earliest' })
  await admin.schedules.create(SCHEDULE, { cron: `*/${SCHEDULE_PERIOD_MS / 1000} * * * * *`, to: SCHEDULE_TOPIC, value: 'tick' })
}
