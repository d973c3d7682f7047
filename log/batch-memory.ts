/**
 * Tracks the allocations that hold the tail cache's batches.
 *
 * A batch is usually a slice of a message with the batches of other partitions, and keeps that whole message in memory. Batches are copied
 * only while too many such bytes are retained, because the batches of one message are usually evicted at about the same time.
 *
 * The cache holds a pooled message (`protocol/bytes/message-pool.ts`) until its last batch is evicted.
 */
import { detachSlice, totalBytes } from '../protocol/bytes/buffers.ts'
import { Loan } from '../protocol/bytes/message-pool.ts'

export interface Allocation {
  readonly memory: ArrayBufferLike
  cachedBytes: number
  readonly loan: Loan
}

/** Whether `batches` keep more than twice their size, plus `slackBytes`, in memory. A reader that may hold them for long must then copy them. */
export function retainsTooMuch(batches: readonly Buffer[], slackBytes = 0): boolean {
  let retainedBytes = 0
  for (const memory of new Set(batches.map(({ buffer }) => buffer))) retainedBytes += memory.byteLength
  return retainedBytes > 2 * totalBytes(batches) + slackBytes
}

export class BatchMemory {
  readonly #unusedBytesMax: number
  readonly #allocations = new Map<ArrayBufferLike, Allocation>()
  /** The bytes of the allocations that belong to no cached batch. */
  #unusedBytes = 0

  constructor(unusedBytesMax: number) {
    this.#unusedBytesMax = unusedBytesMax
  }

  /** The unused bytes that count toward the cache's size. They are capped, because evictions cannot free what unwritten batches retain. */
  get overheadBytes(): number {
    return Math.min(this.#unusedBytes, this.#unusedBytesMax)
  }

  /** Returns the buffer to cache for `batch`: itself or a copy. */
  admit(batch: Buffer): Buffer {
    return this.#unusedBytes < this.#unusedBytesMax || this.#allocations.has(batch.buffer) ? batch : detachSlice(batch)
  }

  retain({ buffer: memory, length }: Buffer): Allocation {
    let allocation = this.#allocations.get(memory)
    if (allocation === undefined) {
      allocation = { memory, cachedBytes: 0, loan: new Loan() }
      allocation.loan.add(memory)
      this.#allocations.set(memory, allocation)
      this.#unusedBytes += memory.byteLength
    }
    allocation.cachedBytes += length
    this.#unusedBytes -= length
    return allocation
  }

  release(allocation: Allocation, bytes: number): void {
    allocation.cachedBytes -= bytes
    this.#unusedBytes += bytes
    if (allocation.cachedBytes > 0) return
    const { memory, loan } = allocation
    this.#allocations.delete(memory)
    this.#unusedBytes -= memory.byteLength
    loan.end()
  }
}
