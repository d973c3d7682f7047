/** Serves reads and lookups of one partition's archived records through the download cache, and reads ahead for sequential readers. */
import type { AbortedTransaction } from '../../log/transactions/aborted-index.ts'
import type { TimedOffset } from '../../log/segments/time-lookup.ts'
import { readBatchSize, readLastOffset } from '../../protocol/records/batch-header.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Manifest } from '../../protocol/gen/tidemark/v1/archive_records.ts'
import type { ArchivedRecords } from '../partitions/tiered-log.ts'
import { type Chunk, type ChunkRef, chunkBytes, chunksOf } from './chunks.ts'
import type { Download, DownloadCache } from './download-cache.ts'
import { type ArchiveLoader, ManifestIndex } from './manifest-index.ts'

/** How far a sequential reader's chunks are downloaded in advance. */
const AHEAD_BYTES = 8 * 1024 * 1024
const AHEAD_CHUNKS = 16

/** The number of readers of one partition that are recognized as sequential. */
const READERS_MAX = 32

/** The memory that a decoded page is charged. */
const PAGE_BYTES = 128 * 1024

export interface ReaderParts {
  /** Names the partition in errors. */
  readonly name: string
  readonly cache: DownloadCache
  readonly loader: ArchiveLoader
  readonly manifest: () => Promise<Manifest>
  /** Readers continue in the local log at this offset. */
  readonly localStartOffset: () => number
}

export class ArchiveReader implements ArchivedRecords {
  readonly #parts: ReaderParts
  /** The offsets at which recent reads have ended, oldest first. */
  readonly #nextOffsets = new Set<number>()
  /** The offsets of the chunks that readers have requested, by cache key. Finding them in the manifest could download a page. */
  readonly #requested = new Map<string, Pick<ChunkRef, 'baseOffset' | 'endOffset'>>()

  constructor(parts: ReaderParts) {
    this.#parts = parts
  }

  /** Returns an index of the current manifest that loads through the cache. */
  async index(): Promise<ManifestIndex> {
    const { cache, loader, manifest } = this.#parts
    const once = <Value>(download: Download<Value>): Promise<Value> => cache.get(download).finally(() => cache.release(download.key))
    return new ManifestIndex(await manifest(), {
      page: (page) => once({ key: page.key, bytes: PAGE_BYTES, load: () => loader.page(page) }),
      chunk: (ref) => once(this.#downloadOf(ref)),
    })
  }

  async download(offset: number): Promise<void> {
    await this.#chunkAt(offset)
  }

  async downloadAhead(offset: number, mayStart: boolean): Promise<boolean> {
    const { cache } = this.#parts
    const isCached = this.#requested
      .entries()
      .some(([key, { baseOffset, endOffset }]) => baseOffset <= offset && offset < endOffset && cache.has(key))
    if (!isCached && !(mayStart && cache.hasSpareRoom())) return false
    await this.#chunkAt(offset, true)
    return true
  }

  /** Reads like `PartitionLog.read`, from one object. Waits only for the first chunk. */
  async read(offset: number, maxBytes: number, endOffset: number): Promise<Buffer[]> {
    if (offset >= endOffset) return []
    const { cache } = this.#parts
    const first = await this.#chunkAt(offset)
    const batches: Buffer[] = []
    let [nextOffset, roomBytes] = [offset, maxBytes]
    for (const ref of chunksOf(first.ref.object).filter(({ position }) => position >= first.ref.position)) {
      const download = this.#downloadOf(ref)
      const chunk = batches.length === 0 ? first.chunk : cache.peek(download)
      const part = chunk && sliceBatches(chunk.batches, nextOffset, endOffset, roomBytes, batches.length === 0)
      if (part === undefined) break
      batches.push(part.batches)
      nextOffset = part.nextOffset
      roomBytes -= part.batches.length
      if (nextOffset < ref.endOffset) break
      cache.release(download.key)
    }
    this.#nextOffsets.delete(offset)
    this.#nextOffsets.add(nextOffset)
    if (this.#nextOffsets.size > READERS_MAX) this.#nextOffsets.delete(this.#nextOffsets.values().next().value as number)
    return batches
  }

  async findAborted(from: number, endOffset: number): Promise<AbortedTransaction[]> {
    const found: AbortedTransaction[] = []
    for await (const ref of (await this.index()).chunks(from, endOffset)) {
      if (ref.abortedBytes === 0) continue
      const download = this.#downloadOf(ref)
      const { aborted } = await this.#parts.cache.get(download)
      if (ref.endOffset <= endOffset) this.#parts.cache.release(download.key)
      for (const one of aborted) if (one.markerOffset >= from && one.firstOffset < endOffset) found.push(one)
    }
    return found
  }

  async findTimestamp(timestampMs: number, from: number, endOffset: number): Promise<TimedOffset | undefined> {
    return (await this.index()).findTimestamp(timestampMs, from, endOffset)
  }

  async indexedTimestamp(offset: number): Promise<number | undefined> {
    const [ref] = await Array.fromAsync((await this.index()).chunks(offset, offset + 1))
    return ref?.baseOffset === offset ? ref.firstTimestamp : undefined
  }

  async findMaxTimestamp(from: number, endOffset: number): Promise<TimedOffset | undefined> {
    return (await this.index()).findMaxTimestamp(from, endOffset)
  }

  /** Returns the first chunk that ends after `offset`. */
  async #chunkAt(offset: number, isAhead = false): Promise<{ readonly ref: ChunkRef; readonly chunk: Chunk }> {
    const chunks = (await this.index()).chunks(offset, Number.POSITIVE_INFINITY)
    const first = await chunks.next()
    if (first.done) throw new TidemarkError('ARCHIVE_CORRUPT', `the manifest of ${this.#parts.name} has no object for offset ${offset}`)
    const download = this.#downloadOf(first.value)
    const chunk = this.#parts.cache.get(download)
    if (isAhead) this.#parts.cache.markUnread(download.key)
    this.#remember(download.key, Math.min(offset, first.value.baseOffset), first.value.endOffset)
    // A failed download is reported when a reader reaches it.
    if (this.#nextOffsets.has(offset)) this.#readAhead(chunks).catch(() => {})
    return { ref: first.value, chunk: await chunk }
  }

  async #readAhead(chunks: AsyncIterable<ChunkRef>): Promise<void> {
    const { cache, localStartOffset } = this.#parts
    let [count, bytes] = [0, 0]
    for await (const ref of chunks) {
      const download = this.#downloadOf(ref)
      if (ref.baseOffset >= localStartOffset() || !cache.prefetch(download)) return
      this.#remember(download.key, ref.baseOffset, ref.endOffset)
      bytes += chunkBytes(ref)
      if (++count >= AHEAD_CHUNKS || bytes >= AHEAD_BYTES) return
    }
  }

  #remember(key: string, baseOffset: number, endOffset: number): void {
    if (!this.#requested.has(key))
      for (const other of this.#requested.keys()) if (!this.#parts.cache.has(other)) this.#requested.delete(other)
    this.#requested.set(key, { baseOffset, endOffset })
  }

  #downloadOf(ref: ChunkRef): Download<Chunk> {
    return { key: `${ref.object.key} at byte ${ref.position}`, bytes: chunkBytes(ref), load: () => this.#parts.loader.chunk(ref) }
  }
}

/** Returns the batches from the one that contains `offset`, within `endOffset` and `maxBytes`. A first batch may exceed `maxBytes`. */
function sliceBatches(
  buffer: Buffer,
  offset: number,
  endOffset: number,
  maxBytes: number,
  isFirst: boolean,
): { readonly batches: Buffer; readonly nextOffset: number } | undefined {
  let start = 0
  while (start < buffer.length && readLastOffset(buffer, start) < offset) start += readBatchSize(buffer, start)
  let [end, nextOffset] = [start, offset]
  while (end < buffer.length && readLastOffset(buffer, end) < endOffset) {
    const size = readBatchSize(buffer, end)
    if (end + size - start > maxBytes && !(isFirst && end === start)) break
    nextOffset = readLastOffset(buffer, end) + 1
    end += size
  }
  return end === start ? undefined : { batches: buffer.subarray(start, end), nextOffset }
}
