/** The topics of a run. Each one tests a different guarantee. */

/** The main topic, which retains every record. */
export const TOPIC = 'chaos'
export const PARTITIONS = 6
/** The group that consumes the main topic as a queue. */
export const CREW = 'crew'

/** A continuously compacted topic. */
export const LATEST_TOPIC = 'chaos-latest'
export const LATEST_CONFIGS = {
  'cleanup.policy': 'compact',
  'segment.bytes': '64KiB',
  'min.cleanable.dirty.ratio': '0.1',
  'max.compaction.lag.ms': '5s',
}

/** A topic with size-based retention, which continuously deletes old segments. */
export const RECENT_TOPIC = 'chaos-recent'
export const RECENT_BYTES = 512 * 1024
export const RECENT_CONFIGS = { 'retention.bytes': String(RECENT_BYTES), 'segment.bytes': '64KiB' }

/**
 * For the compacted topic and the retention topic: the size of a record's value, and the maximum size on disk of a batch with one record.
 */
export const KEPT_VALUE_BYTES = 1024
export const KEPT_RECORD_BYTES_MAX = KEPT_VALUE_BYTES + 200

/** Name prefix of the empty topics that the `registrar` client creates, alters and deletes. */
export const PASSING_PREFIX = 'chaos-passing-'
/** The topic setting that gets a unique value at each creation or alteration, so that the checker can identify which change took effect. */
export const PASSING_SETTING = 'retention.ms'

/** The topic of the HTTP clients and the webhook, and its initial number of partitions. Partitions are added during a run. */
export const HTTP_TOPIC = 'chaos-http'
export const HTTP_PARTITIONS = 2
/** The groups that consume the HTTP topic as a queue. */
export const HTTP_WORKERS = 'http-workers'
export const WEBHOOK = 'webhook'

/**
 * The topics of the transaction workload, in the order of its chain. Transfers write to the first. A consumer group copies the first to the
 * second, and a queue copies the second to the third.
 */
export const TRANSACTION_TOPICS = ['chaos-accounts', 'chaos-tasks', 'chaos-results'] as const
export const [ACCOUNTS_TOPIC, TASKS_TOPIC, RESULTS_TOPIC] = TRANSACTION_TOPICS
export const TRANSACTION_PARTITIONS = 3
/** Small segments, so that transactions span segment boundaries. */
export const TRANSACTION_CONFIGS = { 'segment.bytes': '64KiB' }
export const CHAIN_GROUP = 'chain-members'
export const CHAIN_QUEUE = 'chain-workers'

/** History entries have no topic, so they number the partitions of all `TRANSACTION_TOPICS` consecutively. */
export function historyPartitionOf(topic: string, partition: number): number {
  return TRANSACTION_TOPICS.findIndex((one) => one === topic) * TRANSACTION_PARTITIONS + partition
}

/** The inverse of `historyPartitionOf`. */
export function topicPartitionOf(historyPartition: number): { readonly topic: string; readonly partition: number } {
  const topic = TRANSACTION_TOPICS[Math.floor(historyPartition / TRANSACTION_PARTITIONS)] as string
  return { topic, partition: historyPartition % TRANSACTION_PARTITIONS }
}
