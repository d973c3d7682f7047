/** Ends a manifest at an offset: for a restore up to a time, or to upload a lost object again. */
import {
  AT,
  BATCH_HEADER_BYTES,
  codecOf,
  readAttributes,
  readBaseOffset,
  readBaseTimestamp,
  readLastOffset,
} from '../../protocol/records/batch-header.ts'
import { splitBatches } from '../../protocol/records/batch-reader.ts'
import { withRecords } from '../../protocol/records/batch-rewrite.ts'
import {
  compressAsync,
  compressionOfNumber,
  DECOMPRESSED_BYTES_MAX_DEFAULT,
  decompressAsync,
} from '../../protocol/compression/compression.ts'
import type { Extent, Manifest } from '../../protocol/gen/tidemark/v1/archive_records.ts'
import { RecordCursor } from '../../protocol/records/record-cursor.ts'
import type { BatchesWithAborted } from '../../log/transactions/committed-reads.ts'
import { chunkBytes, chunksOf } from './chunks.ts'
import { emptyManifest } from './manifest.ts'
import { type ArchiveLoader, ManifestIndex } from './manifest-index.ts'

/** Stores batches as a new object of the restored partition. */
export type WriteObject = (content: BatchesWithAborted) => Promise<Extent>

/** Returns the manifest without the records from `offset` on, which must be archived. Only the chunk with that offset is rewritten. */
export function cutAt(manifest: Manifest, offset: number, loader: ArchiveLoader, write: WriteObject): Promise<Manifest> {
  return cut(manifest, offset, loader, (object) => headOf(object, offset, loader, write))
}

/** Returns the manifest without `object` and the objects after it. */
export function cutBefore(manifest: Manifest, object: Extent, loader: ArchiveLoader): Promise<Manifest> {
  return cut(manifest, object.baseOffset, loader, async () => [])
}

/** `split` returns what remains of the first object that ends after `offset`. */
async function cut(
  manifest: Manifest,
  offset: number,
  loader: ArchiveLoader,
  split: (object: Extent) => Promise<Extent[]>,
): Promise<Manifest> {
  const pages = manifest.pages.filter(({ endOffset }) => endOffset <= offset)
  const objects: Extent[] = []
  for await (const object of new ManifestIndex(manifest, loader).objects(pages.at(-1)?.endOffset ?? 0)) {
    objects.push(...(object.endOffset <= offset ? [object] : await split(object)))
    if (object.endOffset > offset) break
  }
  const endOffset = (objects.at(-1) ?? pages.at(-1))?.endOffset ?? 0
  if (endOffset <= manifest.startOffset) return emptyManifest(manifest.startOffset)
  return { ...manifest, pages, objects, endOffset, epochs: manifest.epochs.filter(({ startOffset }) => startOffset < endOffset) }
}

/** Returns the part of the object below `offset`: its whole chunks, and a new object with the batches of the next chunk. */
async function headOf(object: Extent, offset: number, loader: ArchiveLoader, write: WriteObject): Promise<Extent[]> {
  const chunks = object.chunks.filter(({ endOffset }) => endOffset <= offset)
  const whole = {
    ...object,
    chunks,
    endOffset: chunks.at(-1)?.endOffset ?? 0,
    sizeBytes: chunks.reduce((sum, chunk) => sum + chunkBytes(chunk), 0),
    maxTimestamp: Math.max(...chunks.map(({ maxTimestamp }) => maxTimestamp)),
  }
  const head = chunks.length === 0 ? [] : [whole]
  const split = chunksOf(object)[chunks.length]
  if (split === undefined) return head
  const { batches: stored, aborted } = await loader.chunk(split)
  const batches: Buffer[] = []
  for (const batch of splitBatches(stored).filter((one) => readBaseOffset(one) < offset)) {
    const kept = readLastOffset(batch) < offset ? batch : await recordsBefore(batch, offset)
    if (kept !== undefined) batches.push(kept)
  }
  return batches.length === 0 ? head : [...head, await write({ batches, aborted })]
}

/** Returns a batch with the records below `offset`, or undefined if there are none. */
async function recordsBefore(batch: Buffer, offset: number): Promise<Buffer | undefined> {
  const compression = compressionOfNumber(codecOf(readAttributes(batch)))
  const isPlain = compression === 'none'
  const plain = isPlain ? batch : await decompressAsync(compression, batch.subarray(BATCH_HEADER_BYTES), DECOMPRESSED_BYTES_MAX_DEFAULT)
  const cursor = new RecordCursor(batch, plain)
  let [recordCount, end, maxTimestamp] = [0, 0, -1]
  while (cursor.next() && readBaseOffset(batch) + cursor.offsetDelta < offset) {
    recordCount++
    end = cursor.end
    maxTimestamp = Math.max(maxTimestamp, readBaseTimestamp(batch) + cursor.timestampDelta)
  }
  if (recordCount === 0) return undefined
  const records = isPlain ? plain.subarray(BATCH_HEADER_BYTES, end) : await compressAsync(compression, plain.subarray(0, end))
  const header = Buffer.from(batch.subarray(0, BATCH_HEADER_BYTES))
  header.writeInt32BE(offset - 1 - readBaseOffset(batch), AT.lastOffsetDelta)
  return withRecords(header, { records, recordCount, maxTimestamp, deleteHorizonMs: undefined })
}
