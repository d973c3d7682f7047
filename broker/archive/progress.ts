/** What a node reports about its archiving, and when that needs an operator's attention. */
import type { PartitionArchiveProgress, RestorePointStatus } from '../../protocol/gen/tidemark/v1/archive.ts'
import type { ReportArchiveResponse } from '../../protocol/gen/tidemark/v1/archive_reports.ts'

/** How long records may wait beyond `archive.every`, which leaves time for the upload. */
const LAG_MARGIN_MS = 60_000

/** What the node that takes the restore points knows without asking the others. */
export type PointProgress = Omit<RestorePointStatus, 'pending'>

/** The part of a node's report that metrics and health checks use. */
export type NodeProgress = Pick<ReportArchiveResponse, 'partitions' | 'error'>

export function isBehind(progress: PartitionArchiveProgress | undefined, everyMs: number): boolean {
  return progress !== undefined && (progress.error !== undefined || progress.lagMs > everyMs + LAG_MARGIN_MS)
}

/** One interval passes between two points, and the next one may take another to upload. */
export function isPointBehind(ageMs: number, everyMs: number): boolean {
  return ageMs > 2 * everyMs + LAG_MARGIN_MS
}
