/**
 * The archive metrics and health warnings of the partitions that this node leads. The warnings never make a node unhealthy, because
 * producers are not blocked.
 */
import type { Access } from '../access/access.ts'
import { visibleTo } from '../access/topic-visibility.ts'
import type { NodeServices } from '../membership/services.ts'
import { collected, type Family, labelled, type Metrics, type Scrape, unlabelled } from '../telemetry/metrics.ts'
import type { HealthReason } from '../telemetry/warnings.ts'
import type { Archive } from './archive.ts'
import { isBehind, type NodeProgress, type PointProgress } from './progress.ts'

export type ArchiveMonitoringDeps = Pick<NodeServices, 'config' | 'time' | 'view'> & { readonly archive: Archive }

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

export const METRICS: Metrics<ArchiveMonitoringDeps> = [
  collected(snapshotOf, [
    unlabelled([
      {
        name: 'tidemark_archive_point_age_seconds',
        help: 'Age of the newest restore point, not counting idle time. Only the node that takes the points reports it',
        read: ({ point }) => point && point.ageMs / 1000,
      },
      {
        name: 'tidemark_archive_lag_seconds',
        help: 'How long the oldest unarchived record has waited; 0 if there is none',
        note: 'Values up to `archive.every` are normal.',
        read: ({ total }) => total.lagMs / 1000,
      },
      { name: 'tidemark_archive_pending_bytes', help: 'Bytes that wait to be archived', read: ({ total }) => total.pendingBytes },
      {
        name: 'tidemark_archive_bytes',
        help: 'Archived bytes of the partitions that this node leads',
        read: ({ total }) => total.sizeBytes,
      },
      {
        name: 'tidemark_archive_borrowed_bytes',
        help: 'Restored bytes that are still read from the source of the restore',
        note: 'Keep the source until this is 0 on all nodes.',
        read: ({ total }) => total.borrowedBytes,
      },
      {
        name: 'tidemark_archive_failing_partitions',
        help: 'Partitions whose last archive operation has failed',
        read: ({ total }) => total.failingCount,
      },
      {
        name: 'tidemark_archive_cache_bytes',
        help: 'Memory in use for downloaded records, at most limits.archive_cache',
        read: ({ stats }) => stats.cacheBytes,
      },
      {
        name: 'tidemark_archive_uploaded_bytes_total',
        help: 'Bytes of records uploaded to the archive',
        type: 'counter',
        read: ({ stats }) => stats.uploadedBytes,
      },
      {
        name: 'tidemark_archive_downloaded_bytes_total',
        help: 'Bytes of records downloaded from the archive',
        type: 'counter',
        read: ({ stats }) => stats.downloadedBytes,
      },
      {
        name: 'tidemark_archive_failures_total',
        help: 'Background operations on the archive that have failed',
        note: 'The log event `archive.failed` has the error.',
        type: 'counter',
        read: ({ stats }) => stats.failureCount,
      },
      {
        name: 'tidemark_archive_topics_unnamed',
        help: 'Topics omitted from the per-topic archive metrics because of limits.group_metrics',
        read: ({ topics, named }) => topics.length - named.length,
      },
    ]),
    labelled(({ named }, { isShown }) => named.filter(({ topic }) => isShown(topic)), ['topic'], TOPIC_FAMILIES),
  ]),
]

function snapshotOf({ config, view, archive }: ArchiveMonitoringDeps, { max }: Scrape) {
  if (config.archive.url === '') return undefined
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
  return { stats: archive.stats, point: archive.points.taker.progress, total, topics, named: topics.slice(0, max) }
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

export function healthWarnings(access: Access, { config, time, archive }: ArchiveMonitoringDeps): HealthReason[] {
  return [
    ...archiveWarnings(access, archive.report(), config.archive.everyMs, time.now()),
    ...pointWarnings(archive.points.taker.progress),
    ...divergedWarnings(archive.diverged.count),
  ]
}

/** Returns at most one warning. It names the partition that has waited longest among those that the caller may describe. */
export function archiveWarnings(access: Access, report: NodeProgress, everyMs: number, nowMs: number): HealthReason[] {
  const isVisible = visibleTo(access)
  const behind = report.partitions
    .flatMap(({ topic, partition, progress }) => (progress && isBehind(progress, everyMs) ? [{ topic, partition, ...progress }] : []))
    .sort((a, b) => b.lagMs - a.lagMs)
  const named = behind.find(({ topic }) => isVisible(topic))
  const worst = named ?? behind[0]
  const warning = (text: string): HealthReason[] => [{ code: 'ARCHIVE_BEHIND', message: `${text}; see \`tidemark archive status\`` }]
  if (worst === undefined) return report.error === undefined ? [] : warning(`the archive is failing: ${report.error.message}`)
  const { topic, partition, lagMs, error, stableOffset, highWatermark } = worst
  const subject = named === undefined ? 'a partition' : `${topic}-${partition}`
  const state = lagMs > 0 ? `has records that have been waiting since ${new Date(nowMs - lagMs).toISOString()}` : 'is failing'
  const delay = stableOffset < highWatermark ? 'a transaction is open' : 'uploads are not keeping up'
  // The message of a hidden partition's error may name its topic.
  const cause = (named === undefined ? error?.code : error?.message) ?? delay
  const more = behind.length === 1 ? '' : ` (${behind.length} partitions have this warning)`
  return warning(`the archive of ${subject} ${state}: ${cause}${more}`)
}

export function pointWarnings(point: PointProgress | undefined): HealthReason[] {
  if (point?.behind !== true) return []
  const state =
    point.number === 0 ? 'the archive has no restore point' : `the newest restore point is from ${new Date(point.timeMs).toISOString()}`
  const message = `${state}: ${point.error?.message ?? 'the uploads for the next one have not finished'}; see \`tidemark archive status\``
  return [{ code: 'RESTORE_POINT_OLD', message }]
}

function divergedWarnings(count: number): HealthReason[] {
  const message =
    "the archive has records or metadata that this cluster has lost in a rollback; restore what you need, then delete the objects in the archive's `diverged` folder"
  return count === 0 ? [] : [{ code: 'ARCHIVE_DIVERGED', message }]
}
