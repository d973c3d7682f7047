/** The metrics and the health warning of the transactions that this node coordinates, and of the partitions that it leads. */
import { formatTimeSpan } from '../../protocol/text/times.ts'
import type { Access } from '../access/access.ts'
import type { PartitionServices } from '../partitions/services.ts'
import { collected, type Family, labelled, type Metrics, type Scrape, unlabelled } from '../telemetry/metrics.ts'
import type { HealthReason } from '../telemetry/warnings.ts'
import { type TransactionalPartition, transactionalPartitions } from './blocked-partitions.ts'
import type { EndCause } from './producer-records.ts'
import type { Transactions } from './transactions.ts'

export type TransactionMonitoringDeps = Pick<PartitionServices, 'partitions' | 'time'> & { readonly transactions: Transactions }

/** Every cause has a series from the start, so that `increase()` sees the first abort. */
const NO_ABORTS: Readonly<Record<EndCause, number>> = {
  client: 0,
  timeout: 0,
  silence: 0,
  fenced: 0,
  operator: 0,
  abandoned: 0,
  refused: 0,
}

const PARTITION_FAMILIES: readonly Family<TransactionalPartition>[] = [
  {
    name: 'tidemark_partition_stable_offset_lag',
    help: 'Offsets between the last stable offset and the high watermark, which read-committed consumers cannot read yet',
    read: ({ highWatermark, lastStableOffset }) => highWatermark - lastStableOffset,
  },
  {
    name: 'tidemark_partition_oldest_transaction_seconds',
    help: 'Age of the oldest open transaction in the partition; 0 if there is none',
    read: ({ blockedMs }) => blockedMs / 1000,
  },
]

export const METRICS: Metrics<TransactionMonitoringDeps> = [
  collected(snapshotOf, [
    unlabelled([
      {
        name: 'tidemark_transactions_committed_total',
        help: 'Transactions that this node has committed as their coordinator',
        type: 'counter',
        read: ({ coordinator }) => coordinator.counts.committed,
      },
      {
        name: 'tidemark_transactions_hanging_aborted_total',
        help: 'Transactions that a partition on this node has aborted because their coordinator would send no marker',
        note: 'A late write is one cause.',
        type: 'counter',
        read: ({ hanging }) => hanging.abortedCount,
      },
      {
        name: 'tidemark_transactions_open',
        help: 'Open transactions that this node coordinates',
        note: 'A transaction of the client library counts only after about 2 s.',
        read: ({ states }) => states.filter((state) => state === 'open').length,
      },
      {
        name: 'tidemark_transactions_ending',
        help: 'Transactions whose outcome a participant has not applied yet',
        read: ({ states }) => states.filter((state) => state === 'ending').length,
      },
      {
        name: 'tidemark_transactional_producers',
        help: 'Transactional producers that count against limits.transactions',
        read: ({ coordinator }) => coordinator.producerCount,
      },
      {
        name: 'tidemark_transactions_oldest_seconds',
        help: 'Age of the oldest open transaction in the partitions that this node leads; 0 if there is none',
        read: ({ partitions }) => (partitions[0]?.blockedMs ?? 0) / 1000,
      },
      {
        name: 'tidemark_transaction_partitions_unnamed',
        help: 'Partitions omitted from the per-partition transaction metrics because of limits.group_metrics',
        read: ({ partitions, named }) => partitions.length - named.length,
      },
    ]),
    labelled(
      ({ aborted }) => aborted.map(([cause, count]) => ({ cause, count })),
      ['cause'],
      [
        {
          name: 'tidemark_transactions_aborted_total',
          help: 'Transactions that this node has aborted as their coordinator, by cause',
          type: 'counter',
          read: ({ count }) => count,
        },
      ],
    ),
    labelled(({ named }, { isShown }) => named.filter(({ topic }) => isShown(topic)), ['topic', 'partition'], PARTITION_FAMILIES),
  ]),
]

function snapshotOf(broker: TransactionMonitoringDeps, { max }: Scrape) {
  const { coordinator, hanging } = broker.transactions
  const shards = coordinator.shards()
  const states = shards.flatMap(({ watched }) => Array.from(watched, (producer) => coordinator.describeProducer(producer)?.state))
  const aborted = Object.entries({ ...NO_ABORTS, ...Object.fromEntries(coordinator.counts.aborted) })
  const partitions = transactionalPartitions(broker)
  return { coordinator, hanging, states, aborted, partitions, named: partitions.slice(0, max) }
}

/** Twice the default transaction timeout of Kafka's clients, so that a transaction that is about to time out causes no warning. */
export const BLOCKED_WARNING_MS = 120_000

/** One warning that names the longest blocked partition among those that this node leads and the caller may describe. */
export function healthWarnings(access: Access, broker: TransactionMonitoringDeps): HealthReason[] {
  const [example, ...others] = transactionalPartitions(broker).filter(
    ({ topic, blockedMs }) => blockedMs >= BLOCKED_WARNING_MS && access.allows('describe', 'topic', topic),
  )
  if (example === undefined) return []
  const { topic, partition, producerId, lastStableOffset, blockedMs } = example
  const blocked = `a transaction of producer ${producerId} has blocked consumers of ${topic}-${partition} at offset ${lastStableOffset}`
  const more = others.length === 0 ? '' : ` (${others.length + 1} partitions that this node leads are blocked)`
  return [
    { code: 'TRANSACTION_BLOCKING', message: `${blocked} for ${formatTimeSpan(blockedMs)}${more}; see \`tidemark transaction list\`` },
  ]
}
