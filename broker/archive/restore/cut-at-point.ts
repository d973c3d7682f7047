/**
 * Ends a partition at a restore point, and settles the transactions that were open in it. Readers of the archive take the outcomes from the
 * tables of aborted transactions, so the records that were not stable go into new objects. A mirror's transactions stay open instead.
 */
import type { AbortedTransaction } from '../../../log/transactions/aborted-index.ts'
import {
  isTransactional,
  patchBatch,
  readAttributes,
  readBaseOffset,
  readLastOffset,
  readProducerEpoch,
  readProducerId,
} from '../../../protocol/records/batch-header.ts'
import { splitBatches } from '../../../protocol/records/batch-reader.ts'
import { buildMarker, NO_TRANSACTION_NUMBER, readMarker, type StoredMarker } from '../../../protocol/records/control-batch.ts'
import type { Extent, Manifest } from '../../../protocol/gen/tidemark/v1/archive_records.ts'
import type { ProducerEpoch } from '../../transactions/markers.ts'
import { cutAt, type WriteObject } from '../cut.ts'
import { type ArchiveLoader, ManifestIndex } from '../manifest-index.ts'
import type { PartitionAtPoint } from './point-source.ts'

interface Piece {
  readonly batches: Buffer[]
  readonly aborted: readonly AbortedTransaction[]
}

export type WasCommitted = (transaction: ProducerEpoch) => Promise<boolean>

export interface PartitionCut {
  readonly manifest: Manifest
  /** The outcomes of the transactions that were open, for `withMarkers`. */
  readonly markers: readonly StoredMarker[]
}

/** `stable` replaces the point's records below the stable offset. */
export async function cutAtPoint(
  at: PartitionAtPoint,
  loader: ArchiveLoader,
  write: WriteObject,
  wasCommitted: WasCommitted,
  stable?: Manifest,
): Promise<PartitionCut> {
  const { manifest, endOffset } = at
  const stableOffset = Math.max(at.stableOffset, manifest.startOffset)
  if (stableOffset >= manifest.endOffset) return { manifest: stable ?? manifest, markers: [] }
  const head = stable ?? (await cutAt(manifest, stableOffset, loader, write))
  const tail = { ...at, stableOffset }
  const { aborted, markers } = await settle(piecesOf(tail, loader), endOffset, wasCommitted)
  const objects = [...head.objects]
  for await (const { batches } of piecesOf(tail, loader)) {
    const [from, last] = [readBaseOffset(batches[0] as Buffer), readLastOffset(batches.at(-1) as Buffer)]
    objects.push(await write({ batches, aborted: aborted.filter((one) => one.firstOffset <= last && one.markerOffset >= from) }))
  }
  if (objects.length === head.objects.length) return { manifest: head, markers }
  const epochs = manifest.epochs.filter(({ startOffset }) => startOffset < endOffset)
  return {
    manifest: { ...head, hasTransactions: manifest.hasTransactions, objects, epochs, endOffset: objects.at(-1)?.endOffset ?? 0 },
    markers,
  }
}

/** Only its source decides the transactions of a mirror. The manifest therefore ends at the stable offset, and has the rest as its tail. */
export async function cutMirrorAtPoint(
  at: PartitionAtPoint,
  loader: ArchiveLoader,
  write: WriteObject,
  stable?: Manifest,
): Promise<PartitionCut> {
  const { manifest } = at
  const stableOffset = Math.max(at.stableOffset, manifest.startOffset)
  if (stableOffset >= manifest.endOffset) return { manifest: stable ?? manifest, markers: [] }
  const tail: Extent[] = []
  for await (const { batches } of piecesOf({ ...at, stableOffset }, loader)) tail.push(await write({ batches, aborted: [] }))
  return { manifest: { ...(stable ?? (await cutAt(manifest, stableOffset, loader, write))), tail }, markers: [] }
}

/** Appends the markers. They follow a gap, so that they do not take the offsets of lost records. */
export async function withMarkers(
  manifest: Manifest,
  markers: readonly StoredMarker[],
  nowMs: number,
  write: WriteObject,
): Promise<Manifest> {
  if (markers.length === 0 || manifest.endOffset <= manifest.startOffset) return manifest
  const batches = markers.map((marker) => buildMarker(marker, nowMs))
  for (const [at, batch] of batches.entries()) patchBatch(batch, 0, manifest.endOffset + at, manifest.epochs.at(-1)?.epoch ?? 0)
  const object = await write({ batches, aborted: [] })
  return { ...manifest, objects: [...manifest.objects, object], endOffset: object.endOffset }
}

/** The batches from the stable offset to the point, chunk by chunk. No piece is empty. */
async function* piecesOf({ manifest, stableOffset, endOffset }: PartitionAtPoint, loader: ArchiveLoader): AsyncGenerator<Piece> {
  if (stableOffset >= endOffset) return
  for await (const ref of new ManifestIndex(manifest, loader).chunks(stableOffset, endOffset)) {
    const { batches: stored, aborted } = await loader.chunk(ref)
    const batches = splitBatches(stored).filter((batch) => readLastOffset(batch) >= stableOffset && readBaseOffset(batch) < endOffset)
    if (batches.length > 0) yield { batches, aborted }
  }
}

/** The stored tables can lack a transaction that was aborted after their upload, and can have outcomes from after the point. */
async function settle(
  pieces: AsyncIterable<Piece>,
  endOffset: number,
  wasCommitted: WasCommitted,
): Promise<{ readonly aborted: AbortedTransaction[]; readonly markers: StoredMarker[] }> {
  const byMarker = new Map<number, AbortedTransaction>()
  const open = new Map<number, { readonly epoch: number; readonly firstOffset: number; readonly lastOffset: number }>()
  for await (const { batches, aborted } of pieces) {
    // These entries know the start of a transaction that began before the stable offset.
    for (const one of aborted) if (one.markerOffset < endOffset) byMarker.set(one.markerOffset, one)
    for (const batch of batches.filter((one) => isTransactional(readAttributes(one)))) {
      const [producerId, offset, marker] = [readProducerId(batch), readBaseOffset(batch), readMarker(batch)]
      const begun = open.get(producerId)
      if (marker === undefined)
        open.set(producerId, { epoch: readProducerEpoch(batch), firstOffset: offset, ...begun, lastOffset: readLastOffset(batch) })
      else open.delete(producerId)
      if (marker?.committed === false && begun !== undefined && !byMarker.has(offset))
        byMarker.set(offset, { producerId, firstOffset: begun.firstOffset, markerOffset: offset })
    }
  }
  const all = [...byMarker.values()]
  const markers: StoredMarker[] = []
  for (const [producerId, { epoch, firstOffset, lastOffset }] of open) {
    const committed = await wasCommitted({ producerId, epoch })
    markers.push({ producerId, epoch, number: NO_TRANSACTION_NUMBER, committed })
    // The marker has no offset yet, so the transaction's last record stands in for it.
    if (!committed) all.push({ producerId, firstOffset, markerOffset: lastOffset })
  }
  return { aborted: all, markers }
}
