/** The archive metrics of the partitions that this node leads. `limits.group_metrics` bounds the topics that have their own series. */
import type { TopicFilter } from '../access/topic-visibility.ts'
import type { Archive } from './archive.ts'
import type { Broker } from '../broker.ts'
import { counter, type Family, familyLines, gauge } from '../telemetry/metrics.ts'

interface Totals {
  readonly lagMs: number
  readonly pendingBytes: number
  readonly sizeBytes: number
  readonly borrowedBytes: number
  readonly failingCount: number
}

const TOPIC_FAMILIES: readonly Family<Totals>[] = [
  {
    name: 'tidemark_archive_topic_lag_seconds',
    help: "How long the topic's oldest unarchived record has waited",
    read: ({ lagMs }) => lagMs / 1000,
  },
  { name: 'tidemark_archive_topic_pending_bytes', help: 'Bytes of the topic that wait to be archived', read: (one) => one.pendingBytes },
  { name: 'tidemark_archive_topic_bytes', help: 'Bytes of the topic in the archive', read: ({ sizeBytes }) => sizeBytes },
]

export function renderArchiveMetrics({ config, view }: Broker, archive: Archive, isShown: TopicFilter): string {
  const { uploadedBytes, downloadedBytes, failureCount, cacheBytes } = archive.stats
  const partitions = archive.report().partitions.map(({ topic, partition, progress }) => {
    const { sizeBytes = 0, borrowedBytes = 0 } = view.image.topics.get(topic)?.archives?.get(partition) ?? {}
    const { lagMs = 0, pendingBytes = 0, error } = progress ?? {}
    return { topic, lagMs, pendingBytes, sizeBytes, borrowedBytes, failingCount: Number(error !== undefined) }
  })
  const total = totalOf(partitions)
  const topics = [...Map.groupBy(partitions, ({ topic }) => topic)]
    .map(([topic, ofTopic]) => ({ topic, ...totalOf(ofTopic) }))
    // The order is stable, so that a series does not come and go between scrapes.
    .sort((a, b) => (a.topic < b.topic ? -1 : 1))
  const named = topics.slice(0, config.limits.groupMetricsMax)
  const point = archive.points.taker.progress
  const pointHelp = 'Age of the newest restore point, not counting idle time. Only the node that takes the points reports it'
  const lines = [
    ...(point === undefined ? [] : gauge('tidemark_archive_point_age_seconds', pointHelp, point.ageMs / 1000)),
    ...gauge('tidemark_archive_lag_seconds', 'How long the oldest unarchived record has waited; 0 if there is none', total.lagMs / 1000),
    ...gauge('tidemark_archive_pending_bytes', 'Bytes that wait to be archived', total.pendingBytes),
    ...gauge('tidemark_archive_bytes', 'Archived bytes of the partitions that this node leads', total.sizeBytes),
    ...gauge('tidemark_archive_borrowed_bytes', 'Restored bytes that are still read from the source of the restore', total.borrowedBytes),
    ...gauge('tidemark_archive_failing_partitions', 'Partitions whose last archive operation has failed', total.failingCount),
    ...gauge('tidemark_archive_cache_bytes', 'Memory in use for downloaded records, at most limits.archive_cache', cacheBytes),
    ...counter('tidemark_archive_uploaded_bytes_total', 'Bytes of records uploaded to the archive', uploadedBytes),
    ...counter('tidemark_archive_downloaded_bytes_total', 'Bytes of records downloaded from the archive', downloadedBytes),
    ...counter('tidemark_archive_failures_total', 'Background operations on the archive that have failed', failureCount),
    ...gauge(
      'tidemark_archive_topics_unnamed',
      'Topics omitted from the per-topic archive metrics because of limits.group_metrics',
      topics.length - named.length,
    ),
    ...familyLines<Totals & { readonly topic: string }>(
      TOPIC_FAMILIES,
      named.filter(({ topic }) => isShown(topic)),
      ({ topic }) => ({ topic }),
    ),
  ]
  return `${lines.join('\n')}\n`
}

function totalOf(parts: readonly Totals[]): Totals {
  const sum = (field: keyof Totals): number => parts.reduce((total, part) => total + part[field], 0)
  return {
    lagMs: parts.reduce((max, { lagMs }) => Math.max(max, lagMs), 0),
    pendingBytes: sum('pendingBytes'),
    sizeBytes: sum('sizeBytes'),
    borrowedBytes: sum('borrowedBytes'),
    failingCount: sum('failingCount'),
  }
}
