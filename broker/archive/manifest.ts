/** Changes to a partition's manifest, and its summary for the cluster metadata. Pure. */
import { type ArchiveState, EMPTY_ARCHIVE } from '../../controller/metadata/archives.ts'
import type { Extent, Manifest } from '../../protocol/gen/tidemark/v1/archive_records.ts'
import type { EpochStart } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { countOffsets } from '../../protocol/records/offset-gaps.ts'
import { topicIdOfKey } from './layout.ts'

/** The number of leader epochs for which readers can detect a truncation below the start of the local log. */
const EPOCHS_MAX = 32

/** The moves of the start offset are recorded in this many steps per `archive.kept`. */
const START_MOVES_MAX = 64

/** Returns a manifest without records. */
export function emptyManifest(startOffset: number): Manifest {
  return {
    topic: undefined,
    startOffset,
    endOffset: 0,
    epochs: [],
    hasTransactions: false,
    pages: [],
    objects: [],
    startMoves: [],
    purgedOffset: startOffset,
    compactedOffset: 0,
    restoredMs: 0,
    restoredOffset: 0,
    tail: [],
  }
}

/** An uploaded object, and what its batches add to the manifest. */
export interface Uploaded {
  readonly extent: Extent
  readonly epochs: readonly EpochStart[]
  readonly hasTransactions: boolean
}

/** Appends objects. They replace the last objects of the manifest that they overlap. */
export function withObjects(manifest: Manifest, uploaded: readonly Uploaded[]): Manifest {
  const [first, last] = [uploaded[0]?.extent, uploaded.at(-1)?.extent]
  if (first === undefined || last === undefined) return manifest
  const epochs = [...manifest.epochs]
  for (const entry of uploaded.flatMap((one) => one.epochs)) if (entry.epoch > (epochs.at(-1)?.epoch ?? -1)) epochs.push(entry)
  return {
    ...manifest,
    endOffset: last.endOffset,
    epochs: epochs.slice(-EPOCHS_MAX),
    hasTransactions: manifest.hasTransactions || uploaded.some((one) => one.hasTransactions),
    objects: [...manifest.objects.filter(({ endOffset }) => endOffset <= first.baseOffset), ...uploaded.map(({ extent }) => extent)],
    tail: manifest.tail.filter(({ endOffset }) => endOffset > last.endOffset),
  }
}

/** Advances the start offset. The records below it stay restorable until `withoutExpired` purges them. */
export function withStart(manifest: Manifest, startOffset: number, nowMs: number, keptMs: number): Manifest {
  if (startOffset <= manifest.startOffset) return manifest
  const stepMs = Math.max(1, Math.floor(keptMs / START_MOVES_MAX))
  const atMs = Math.ceil(nowMs / stepMs) * stepMs
  const earlier = manifest.startMoves.filter((move) => move.atMs < atMs)
  return { ...manifest, startOffset, startMoves: [...earlier, { offset: startOffset, atMs }] }
}

/** Removes the objects whose records were all deleted before `beforeMs`. Returns the same manifest if there are none. */
export function withoutExpired(manifest: Manifest, beforeMs: number): Manifest {
  const purgedOffset = manifest.startMoves.findLast(({ atMs }) => atMs <= beforeMs)?.offset
  if (purgedOffset === undefined) return manifest
  const isKept = ({ endOffset }: Extent): boolean => endOffset > purgedOffset
  const startMoves = manifest.startMoves.filter(({ offset }) => offset > purgedOffset)
  return { ...manifest, purgedOffset, startMoves, pages: manifest.pages.filter(isKept), objects: manifest.objects.filter(isKept) }
}

/** Returns the entry of a page that lists `objects`, which must not be empty. */
export function pageExtent(key: string, objects: readonly Extent[]): Extent {
  const largest = (of: (extent: Extent) => number): number => Math.max(...objects.map(of))
  return {
    key,
    url: '',
    baseOffset: objects[0]?.baseOffset ?? 0,
    endOffset: largest(({ endOffset }) => endOffset),
    sizeBytes: sizeOf(objects),
    maxTimestamp: largest(({ maxTimestamp }) => maxTimestamp),
    retainedFromMs: largest(({ retainedFromMs }) => retainedFromMs),
    chunks: [],
  }
}

/** The time from which retention counts for an extent. For restored records, that is the restore at the earliest. */
export function retentionStartMs({ restoredOffset, restoredMs }: Manifest, { baseOffset, retainedFromMs }: Extent): number {
  return Math.max(retainedFromMs, baseOffset < restoredOffset ? restoredMs : 0)
}

/** Whether the extent still belongs to the source of a restore, and not to the partition that is stored in `folder`. */
export function isBorrowed({ key, url }: Extent, folder: string): boolean {
  return url !== '' || !key.startsWith(folder)
}

/** Returns the archive state for a manifest. Its sizes are estimates for the page or object that contains the start offset. */
export function summarize(manifest: Manifest, name: string, folder: string): ArchiveState {
  const { startOffset, endOffset, epochs, hasTransactions, restoredOffset, gaps } = manifest
  const extents = [...manifest.pages, ...manifest.objects]
  const borrowed = extents.filter((extent) => isBorrowed(extent, folder))
  const retained = ({ baseOffset, endOffset: end, sizeBytes }: Extent): number =>
    Math.ceil(sizeBytes * Math.min(1, countOffsets(gaps, startOffset, end) / Math.max(1, countOffsets(gaps, baseOffset, end))))
  return {
    ...EMPTY_ARCHIVE,
    manifest: name,
    startOffset,
    endOffset,
    epochs,
    hasTransactions,
    restoredOffset,
    ...(gaps && { gaps }),
    sizeBytes: extents.reduce((sum, extent) => sum + retained(extent), 0),
    borrowedBytes: sizeOf(borrowed),
    lenderIds: [...new Set(borrowed.map(({ key }) => topicIdOfKey(key)))],
  }
}

export function sizeOf(extents: readonly Extent[]): number {
  return extents.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0)
}
