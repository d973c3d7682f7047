/**
 * Caches the newest batches of all partitions in their original buffers, so that followers and caught-up consumers need no disk read or
 * copy.
 *
 * The cache has one size limit for the whole data directory and evicts in write order. Unwritten batches are never evicted, because the
 * cache holds their only copy. Callers of `PartitionLog.append` must limit the total size of unwritten batches.
 */
import { Loan, neverReuse } from '../protocol/bytes/message-pool.ts'
import { readLastOffsetDelta } from '../protocol/records/batch-header.ts'
import { invariant } from '../runtime/invariant.ts'
import { type Allocation, BatchMemory } from './batch-memory.ts'

/** An empty buffer that replaces a batch's buffer when the batch leaves the cache. It marks stale entries in the eviction queue. */
const EVICTED = Buffer.alloc(0)
const NO_ALLOCATION: Allocation = { memory: EVICTED.buffer, cachedBytes: 0, loan: new Loan() }

/** An array of cached batches is shrunk only once it has more than this many stale entries. */
const SLACK_MAX = 64

/** Estimated memory overhead per cached batch. */
const ENTRY_BYTES = 256

/**
 * The cache keeps one written batch for each `BYTES_PER_BATCH` of its size, and at least `BATCH_LIMIT_MIN`. A full garbage collection visits
 * every batch, so a cache full of small ones would pause the node for about 100 ms.
 */
const BYTES_PER_BATCH = 16 * 1024
const BATCH_LIMIT_MIN = 4096

/** A cached batch with its assigned offsets. */
export interface CachedBatch {
  readonly owner: LogTail
  buffer: Buffer
  allocation: Allocation
  readonly baseOffset: number
  readonly lastOffset: number
}

export class TailCache {
  readonly maxBytes: number
  readonly memory: BatchMemory
  readonly #batchesMax: number
  #usedBytes = 0
  /** The eviction queue: written batches of all partitions, in write order. Entries before `#head` have been evicted. */
  #queue: CachedBatch[] = []
  #head = 0
  /** Number of stale entries in the eviction queue: batches that left the cache by truncation or compaction rather than by eviction. */
  #deadCount = 0

  constructor(maxBytes: number) {
    this.maxBytes = maxBytes
    this.memory = new BatchMemory(maxBytes / 2)
    this.#batchesMax = Math.max(BATCH_LIMIT_MIN, maxBytes / BYTES_PER_BATCH)
  }

  /** Memory used by the cached batches, including unwritten ones, in bytes. */
  get usedBytes(): number {
    return this.#usedBytes
  }

  /** Creates the part of the cache for one log. */
  createTail(): LogTail {
    return new LogTail(this)
  }

  /** For `LogTail`: adjusts the memory in use by `bytes`, which may be negative. */
  adjustUsedBytes(bytes: number): void {
    this.#usedBytes += bytes
  }

  /** For `LogTail`: makes a written batch eligible for eviction. */
  markEvictable(batch: CachedBatch): void {
    this.#queue.push(batch)
  }

  /** For `LogTail`: reports that `count` batches in the eviction queue were removed from the cache. */
  noteRemoved(count: number): void {
    this.#deadCount += count
    if (this.#deadCount <= SLACK_MAX || this.#deadCount * 2 < this.#queue.length - this.#head) return
    this.#queue = this.#queue.filter((batch, at) => at >= this.#head && batch.buffer !== EVICTED)
    this.#head = 0
    this.#deadCount = 0
  }

  /** Evicts the oldest written batches until the cache is within its limits. */
  evict(): void {
    while (this.#head < this.#queue.length) {
      const writtenCount = this.#queue.length - this.#head - this.#deadCount
      if (this.#usedBytes + this.memory.overheadBytes <= this.maxBytes && writtenCount <= this.#batchesMax) break
      const oldest = this.#queue[this.#head++] as CachedBatch
      if (oldest.buffer === EVICTED) this.#deadCount--
      else oldest.owner.drop(oldest)
    }
    if (this.#head > SLACK_MAX && this.#head * 2 > this.#queue.length) {
      this.#queue = this.#queue.slice(this.#head)
      this.#head = 0
    }
  }
}

export class LogTail {
  readonly #cache: TailCache
  /**
   * This log's batches, in offset order and without gaps. Those from index `#head` on are cached, and those from index `#unwritten` on are
   * not written to disk yet.
   */
  #batches: CachedBatch[] = []
  #head = 0
  #unwritten = 0

  constructor(cache: TailCache) {
    this.#cache = cache
  }

  /** Adds a batch that is about to be written. */
  add(received: Buffer, baseOffset: number): CachedBatch {
    const buffer = this.#cache.memory.admit(received)
    const allocation = this.#cache.memory.retain(buffer)
    const batch = { owner: this, buffer, allocation, baseOffset, lastOffset: baseOffset + readLastOffsetDelta(buffer) }
    this.#batches.push(batch)
    this.#cache.adjustUsedBytes(buffer.length + ENTRY_BYTES)
    return batch
  }

  /** Marks the batches below `offset` as written, and therefore evictable. */
  setWritten(offset: number): void {
    for (; this.#unwritten < this.#batches.length; this.#unwritten++) {
      const batch = this.#batches[this.#unwritten] as CachedBatch
      if (batch.lastOffset >= offset) break
      this.#cache.markEvictable(batch)
    }
    this.#cache.evict()
  }

  /**
   * Returns cached batches, starting with the one that contains `offset`: at least one, up to `maxBytes`, all below `endOffset`. Returns
   * undefined if the first is not cached. The batches are valid until `loan` ends, or forever without one.
   */
  read(offset: number, maxBytes: number, endOffset: number, loan?: Loan): Buffer[] | undefined {
    const oldest = this.#batches[this.#head]
    if (oldest === undefined || offset < oldest.baseOffset) return undefined
    const found: Buffer[] = []
    let bytes = 0
    for (let at = this.#find(offset); at < this.#batches.length; at++) {
      const { buffer, allocation, lastOffset } = this.#batches[at] as CachedBatch
      if (lastOffset >= endOffset || (found.length > 0 && bytes + buffer.length > maxBytes)) break
      if (loan === undefined) neverReuse(allocation.memory)
      else loan.add(allocation.memory)
      found.push(buffer)
      bytes += buffer.length
    }
    return found
  }

  /** Drops the written batches that end below `offset`, because compaction has changed them on disk. */
  dropBelow(offset: number): void {
    let count = 0
    while (this.#head < this.#unwritten && (this.#batches[this.#head] as CachedBatch).lastOffset < offset) {
      this.#dropOldest()
      count++
    }
    this.#cache.noteRemoved(count)
  }

  /** Called by `TailCache` to evict `batch`, which must be this log's oldest cached batch. */
  drop(batch: CachedBatch): void {
    invariant(this.#batches[this.#head] === batch && this.#head < this.#unwritten, "a log's oldest written batch is evicted first")
    this.#dropOldest()
  }

  #dropOldest(): void {
    this.#release(this.#batches[this.#head++] as CachedBatch)
    if (this.#head > SLACK_MAX && this.#head * 2 > this.#batches.length) {
      this.#batches = this.#batches.slice(this.#head)
      this.#unwritten -= this.#head
      this.#head = 0
    }
  }

  /** Drops the batches at and above `offset`. */
  truncate(offset: number): void {
    while (this.#batches.length > this.#head && (this.#batches.at(-1) as CachedBatch).baseOffset >= offset) {
      const batch = this.#batches.pop() as CachedBatch
      // An unwritten batch may be part of a write in progress.
      if (this.#batches.length >= this.#unwritten) neverReuse(batch.allocation.memory)
      this.#release(batch)
    }
    const queuedCount = Math.max(0, this.#unwritten - this.#batches.length)
    this.#unwritten -= queuedCount
    this.#cache.noteRemoved(queuedCount)
  }

  clear(): void {
    this.truncate(0)
    this.#batches = []
    this.#head = 0
    this.#unwritten = 0
  }

  #release(batch: CachedBatch): void {
    this.#cache.adjustUsedBytes(-batch.buffer.length - ENTRY_BYTES)
    this.#cache.memory.release(batch.allocation, batch.buffer.length)
    batch.buffer = EVICTED
    batch.allocation = NO_ALLOCATION
  }

  /** Returns the index of the first cached batch that ends at or after `offset`. */
  #find(offset: number): number {
    let low = this.#head
    let high = this.#batches.length
    while (low < high) {
      const middle = (low + high) >>> 1
      if ((this.#batches[middle] as CachedBatch).lastOffset < offset) low = middle + 1
      else high = middle
    }
    return low
  }
}
