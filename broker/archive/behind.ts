/** Decides whether the archive of a partition needs an operator's attention. */
import type { PartitionArchiveProgress } from '../../protocol/gen/tidemark/v1/archive.ts'

/** How long records may wait beyond `archive.every`, which leaves time for the upload. */
const LAG_MARGIN_MS = 60_000

export function isBehind(progress: PartitionArchiveProgress | undefined, everyMs: number): boolean {
  return progress !== undefined && (progress.error !== undefined || progress.lagMs > everyMs + LAG_MARGIN_MS)
}
