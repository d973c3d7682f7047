/** Describes which records a change of topic settings makes eligible for deletion. */
import { isCompacted, isRetentionLimited, type TopicConfig } from '../../protocol/settings/topic-config.ts'
import { formatDuration, formatSize } from '../../protocol/text/units.ts'

/** The records that the settings `before` retain but the settings `after` delete. */
export function recordDeletions(before: TopicConfig, after: TopicConfig): string[] {
  const isLowered = (limit: 'retentionMs' | 'retentionBytes'): boolean =>
    after[limit] < (isRetentionLimited(after) && !isRetentionLimited(before) ? Number.POSITIVE_INFINITY : before[limit])
  const dropsArchive = (config: TopicConfig): boolean => !config.isArchived && config.deletesArchiveOnDisable
  const isCompactedSooner = (limit: 'deleteRetentionMs' | 'minCompactionLagMs'): boolean =>
    isCompacted(before) && isCompacted(after) && after[limit] < before[limit]
  const isHoldWeakened = (before.holdsUnfinished && !after.holdsUnfinished) || (before.hasStrictHold && !after.hasStrictHold)
  return [
    ...(isLowered('retentionMs') ? [`records older than ${formatDuration(after.retentionMs)}`] : []),
    ...(isLowered('retentionBytes') ? [`the oldest records beyond ${formatSize(after.retentionBytes)} per partition`] : []),
    ...(isCompacted(after) && !isCompacted(before) ? ['all but the newest record of each key'] : []),
    ...(isCompactedSooner('deleteRetentionMs') ? [`tombstones older than ${formatDuration(after.deleteRetentionMs)}`] : []),
    ...(isCompactedSooner('minCompactionLagMs') ? [`superseded records older than ${formatDuration(after.minCompactionLagMs)}`] : []),
    ...(isHoldWeakened ? ['expired records that a queue has not finished'] : []),
    ...(dropsArchive(after) && !dropsArchive(before) ? ['the records that are only in the archive'] : []),
  ]
}
