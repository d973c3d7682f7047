/** Adds a gap to the end of a restored partition, so that new records do not get the offsets of lost ones. */
import type { Manifest } from '../../../protocol/gen/tidemark/v1/archive_records.ts'
import type { Gaps } from '../../../protocol/records/offset-gaps.ts'
import { emptyBatch } from '../../partitions/gap-batches.ts'
import type { WriteObject } from '../cut.ts'
import { emptyManifest } from '../manifest.ts'

/** 2026-01-01. Offsets that are derived from it have at most 15 digits until 2057, and are safe integers until 2311. */
const ORIGIN_MS = 1_767_225_600_000
const OFFSETS_PER_MS = 1000

/** The size of the gap if the archive has offsets beyond the clock's. */
const FALLBACK_OFFSETS = 2 ** 36

/**
 * The offset of the first new record. It comes from the clock, because the archive knows neither the lost offsets nor those of an earlier
 * restore of the same point. A partition stays below it unless it averages a million records per second.
 */
export function firstNewOffset(nowMs: number, archivedEndOffset: number): number {
  const offset = Math.ceil(nowMs - ORIGIN_MS) * OFFSETS_PER_MS
  return offset > archivedEndOffset ? offset : archivedEndOffset + FALLBACK_OFFSETS
}

/** The source's gaps below `endOffset`, followed by the gap from there to `nextOffset`, unless that is empty. */
export function restoredGaps(source: Gaps, endOffset: number, nextOffset: number): Manifest['gaps'] {
  const earlier = source?.ranges.filter((gap) => gap.endOffset < endOffset) ?? []
  const startOffset = Math.min(endOffset, source?.ranges[earlier.length]?.startOffset ?? endOffset)
  const ranges = startOffset < nextOffset ? [...earlier, { startOffset, endOffset: nextOffset }] : earlier
  return ranges.length === 0 ? undefined : { ranges }
}

/** Extends the manifest to `nextOffset` with an empty batch, as if compaction had removed the records before it. */
export async function extendTo(manifest: Manifest, nextOffset: number, write: WriteObject): Promise<Manifest> {
  if (manifest.endOffset <= manifest.startOffset) return emptyManifest(nextOffset)
  const filler = await write({ batches: [emptyBatch(nextOffset - 1, manifest.epochs.at(-1)?.epoch ?? 0)], aborted: [] })
  return { ...manifest, objects: [...manifest.objects, filler], endOffset: nextOffset }
}
