/** The transaction metrics. `limits.group_metrics` bounds the number of partitions that have their own series. */
import type { TopicFilter } from '../access/topic-visibility.ts'
import type { Broker } from '../broker.ts'
import { type TransactionalPartition, transactionalPartitions } from './blocked-partitions.ts'
import type { EndCause } from './producer-records.ts'
import { counter, type Family, familyLines, gauge } from '../telemetry/metrics.ts'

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

const ABORTED: Family<[string, number]> = {
  name: 'tidemark_transactions_aborted_total',
  help: 'Transactions that this node has aborted as their coordinator, by cause',
  type: 'counter',
  read: ([, count]) => count,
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

/** Renders the metrics of the transactions that this node coordinates, and of the partitions that it leads. */
export function renderTransactionMetrics(broker: Broker, isShown: TopicFilter): string {
  const { coordinator, hanging } = broker.transactions
  const shards = coordinator.shards()
  const states = shards.flatMap(({ watched }) => Array.from(watched, (producer) => coordinator.describeProducer(producer)?.state))
  const countOf = (state: string): number => states.filter((one) => one === state).length
  const { producerCount } = coordinator
  const aborted = Object.entries({ ...NO_ABORTS, ...Object.fromEntries(coordinator.counts.aborted) })
  const partitions = transactionalPartitions(broker)
  const named = partitions.slice(0, broker.config.limits.groupMetricsMax)
  const lines = [
    ...counter(
      'tidemark_transactions_committed_total',
      'Transactions that this node has committed as their coordinator',
      coordinator.counts.committed,
    ),
    ...familyLines([ABORTED], aborted, ([cause]) => ({ cause })),
    ...counter(
      'tidemark_transactions_hanging_aborted_total',
      'Transactions that a partition on this node has aborted because their coordinator would send no marker',
      hanging.abortedCount,
    ),
    ...gauge('tidemark_transactions_open', 'Open transactions that this node coordinates', countOf('open')),
    ...gauge('tidemark_transactions_ending', 'Transactions whose outcome a participant has not applied yet', countOf('ending')),
    ...gauge('tidemark_transactional_producers', 'Transactional producers that count against limits.transactions', producerCount),
    ...gauge(
      'tidemark_transactions_oldest_seconds',
      'Age of the oldest open transaction in the partitions that this node leads; 0 if there is none',
      (partitions[0]?.blockedMs ?? 0) / 1000,
    ),
    ...gauge(
      'tidemark_transaction_partitions_unnamed',
      'Partitions omitted from the per-partition transaction metrics because of limits.group_metrics',
      partitions.length - named.length,
    ),
    ...familyLines(
      PARTITION_FAMILIES,
      named.filter(({ topic }) => isShown(topic)),
      ({ topic, partition }) => ({ topic, partition }),
    ),
  ]
  return `${lines.join('\n')}\n`
}
