/**
 * Ends a partition at a restore point, and settles the transactions that were open in it. The restored log has no producer state, so the
 * outcomes cannot be left to markers. They go into the tables of aborted transactions, in new objects for the records that were not stable.
 */
import type { AbortedTransaction } from '../../../log/transactions/aborted-index.ts'
import {
  isTransactional,
  readAttributes,
  readBaseOffset,
  readLastOffset,
  readProducerEpoch,
  readProducerId,
} from '../../../protocol/records/batch-header.ts'
import { splitBatches } from '../../../protocol/records/batch-reader.ts'
import { readMarker } from '../../../protocol/records/control-batch.ts'
import type { Manifest } from '../../../protocol/gen/tidemark/v1/archive_records.ts'
import type { ProducerEpoch } from '../../transactions/markers.ts'
import { cutAt, type WriteObject } from '../cut.ts'
import { type ArchiveLoader, ManifestIndex } from '../manifest-index.ts'
import type { PartitionAtPoint } from './point-source.ts'

interface Piece {
  readonly batches: Buffer[]
  readonly aborted: readonly AbortedTransaction[]
}

type WasCommitted = (transaction: ProducerEpoch) => Promise<boolean>

export async function cutAtPoint(
  at: PartitionAtPoint,
  loader: ArchiveLoader,
  write: WriteObject,
  wasCommitted: WasCommitted,
): Promise<Manifest> {
  const { manifest, endOffset } = at
  const stableOffset = Math.max(at.stableOffset, manifest.startOffset)
  if (stableOffset >= manifest.endOffset) return manifest
  const head = await cutAt(manifest, stableOffset, loader, write)
  const tail = { ...at, stableOffset }
  const aborted = await abortedIn(piecesOf(tail, loader), endOffset, wasCommitted)
  const objects = [...head.objects]
  for await (const { batches } of piecesOf(tail, loader)) {
    const [from, last] = [readBaseOffset(batches[0] as Buffer), readLastOffset(batches.at(-1) as Buffer)]
    objects.push(await write({ batches, aborted: aborted.filter((one) => one.firstOffset <= last && one.markerOffset >= from) }))
  }
  if (objects.length === head.objects.length) return head
  const epochs = manifest.epochs.filter(({ startOffset }) => startOffset < endOffset)
  return { ...manifest, pages: head.pages, objects, epochs, endOffset: objects.at(-1)?.endOffset ?? 0 }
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
async function abortedIn(pieces: AsyncIterable<Piece>, endOffset: number, wasCommitted: WasCommitted): Promise<AbortedTransaction[]> {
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
  // There is no marker, so the transaction's last record stands in for it.
  for (const [producerId, { epoch, firstOffset, lastOffset }] of open)
    if (!(await wasCommitted({ producerId, epoch }))) all.push({ producerId, firstOffset, markerOffset: lastOffset })
  return all
}
