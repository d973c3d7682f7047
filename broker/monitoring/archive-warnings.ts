/** The health warnings of the archive. They never make a node unhealthy, because producers are not blocked. */
import type { Access } from '../access/access.ts'
import { visibleTo } from '../access/topic-visibility.ts'
import { isBehind, type NodeProgress, type PointProgress } from '../archive/progress.ts'
import type { HealthReason } from './operations/health.ts'

/** Returns at most one warning. It names the partition that has waited longest among those that the caller may describe. */
export function archiveWarnings(access: Access, report: Omit<NodeProgress, 'metadata'>, everyMs: number, nowMs: number): HealthReason[] {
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

export function divergedWarnings(count: number): HealthReason[] {
  const message =
    "the archive has records or metadata that this cluster has lost in a rollback; restore what you need, then delete the objects in the archive's `diverged` folder"
  return count === 0 ? [] : [{ code: 'ARCHIVE_DIVERGED', message }]
}
