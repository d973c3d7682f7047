/** Finds objects and chunks in a manifest, and loads only the pages that it needs. */
import { findInBatch, type TimedOffset } from '../../log/segments/time-lookup.ts'
import { readBaseOffset, readMaxTimestamp } from '../../protocol/records/batch-header.ts'
import { splitBatches } from '../../protocol/records/batch-reader.ts'
import type { Extent, Manifest } from '../../protocol/gen/tidemark/v1/archive_records.ts'
import { type Chunk, type ChunkRef, chunksOf } from './chunks.ts'

/** Both methods reject with `ARCHIVE_CORRUPT` if the object is missing, truncated or corrupt. */
export interface ArchiveLoader {
  page(page: Extent): Promise<readonly Extent[]>
  chunk(ref: ChunkRef): Promise<Chunk>
}

/** What pages, objects and chunks have in common. */
export type Span = Pick<Extent, 'baseOffset' | 'endOffset' | 'maxTimestamp'>

export class ManifestIndex {
  readonly manifest: Manifest
  readonly #loader: ArchiveLoader

  constructor(manifest: Manifest, loader: ArchiveLoader) {
    this.manifest = manifest
    this.#loader = loader
  }

  /** Yields the objects that end after `from`, in order. A page for which `enters` returns false is skipped without being loaded. */
  async *objects(from: number, enters: (page: Extent) => boolean = () => true): AsyncGenerator<Extent> {
    const { pages, objects, purgedOffset } = this.manifest
    const isAfter = ({ endOffset }: Extent): boolean => endOffset > Math.max(from, purgedOffset)
    for (const page of pages) if (isAfter(page) && enters(page)) yield* (await this.#loader.page(page)).filter(isAfter)
    yield* objects.filter(isAfter)
  }

  /** Yields the chunks that overlap `[from, endOffset)`, in order. Skips the pages, objects and chunks that `accepts` rejects. */
  async *chunks(from: number, endOffset: number, accepts: (span: Span) => boolean = () => true): AsyncGenerator<ChunkRef> {
    const isWanted = (span: Span): boolean => span.endOffset > from && span.baseOffset < endOffset && accepts(span)
    for await (const object of this.objects(from, isWanted)) {
      if (isWanted(object)) for (const chunk of chunksOf(object)) if (isWanted(chunk)) yield chunk
      if (object.endOffset >= endOffset) return
    }
  }

  /** Yields the batches of those chunks that start below `endOffset`. */
  async *batches(from: number, endOffset: number, accepts?: (span: Span) => boolean): AsyncGenerator<Buffer> {
    for await (const ref of this.chunks(from, endOffset, accepts))
      yield* splitBatches((await this.#loader.chunk(ref)).batches).filter((batch) => readBaseOffset(batch) < endOffset)
  }

  /** The total size of the objects that end after `from`. Loads at most one page. */
  async bytesFrom(from: number): Promise<number> {
    let bytes = 0
    const enters = (page: Extent): boolean => {
      if (page.baseOffset >= from) bytes += page.sizeBytes
      return page.baseOffset < from
    }
    for await (const { sizeBytes } of this.objects(from, enters)) bytes += sizeBytes
    return bytes
  }

  /** The first record in `[from, endOffset)` whose timestamp is `timestampMs` or later. */
  async findTimestamp(timestampMs: number, from: number, endOffset: number): Promise<TimedOffset | undefined> {
    for await (const ref of this.chunks(from, endOffset, ({ maxTimestamp }) => maxTimestamp >= timestampMs)) {
      for (const batch of splitBatches((await this.#loader.chunk(ref)).batches)) {
        if (readMaxTimestamp(batch) < timestampMs) continue
        const found = await findInBatch(batch, { startOffset: from, endOffset }, (_, recordMs) => recordMs >= timestampMs)
        if (found !== undefined) return found
      }
    }
    return undefined
  }

  /** The first record that has the largest timestamp in `[from, endOffset)`. */
  async findMaxTimestamp(from: number, endOffset: number): Promise<TimedOffset | undefined> {
    const extents = [...this.manifest.pages, ...this.manifest.objects].filter((one) => one.endOffset > from && one.baseOffset < endOffset)
    const largest = extents.reduce((max, { maxTimestamp }) => Math.max(max, maxTimestamp), 0)
    let best = await this.findTimestamp(largest, from, endOffset)
    if (best !== undefined) return best
    // The record with that timestamp is outside the range.
    const isLarger = (timestampMs: number): boolean => timestampMs > (best?.timestampMs ?? -1)
    for await (const ref of this.chunks(from, endOffset, ({ maxTimestamp }) => isLarger(maxTimestamp))) {
      for (const batch of splitBatches((await this.#loader.chunk(ref)).batches)) {
        if (!isLarger(readMaxTimestamp(batch))) continue
        await findInBatch(batch, { startOffset: from, endOffset }, (offset, timestampMs) => {
          if (isLarger(timestampMs)) best = { offset, timestampMs }
          return false
        })
      }
    }
    return best
  }
}
