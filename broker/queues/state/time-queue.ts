/**
 * A binary min-heap of offsets, sorted by `order`, such as an expiry time. Entries are never updated: a changed entry is added again, and
 * the caller identifies stale entries when it reads them. Pure.
 */
import { MinHeap } from '../../../runtime/min-heap.ts'

export interface HeapEntry {
  readonly offset: number
  readonly order: number
}

/** A heap is not searched for stale entries below this size. */
const PRUNE_SIZE_MIN = 4096

export class TimeQueue {
  readonly #heap = new MinHeap<HeapEntry>()
  #pruneAtSize = PRUNE_SIZE_MIN

  add(offset: number, order: number): void {
    this.#heap.add({ offset, order })
  }

  /** Returns the first entry for which `isCurrent` is true, and removes the stale entries before it. */
  first(isCurrent: (offset: number, order: number) => boolean): HeapEntry | undefined {
    // Without this, one long lease at the top would retain an entry for every later lease.
    if (this.#heap.size >= this.#pruneAtSize) {
      this.#heap.retain(({ offset, order }) => isCurrent(offset, order))
      this.#pruneAtSize = Math.max(PRUNE_SIZE_MIN, 2 * this.#heap.size)
    }
    for (;;) {
      const first = this.#heap.first
      if (first === undefined || isCurrent(first.offset, first.order)) return first
      this.#heap.removeFirst()
    }
  }

  /**
   * Passes entries to `visit` in sort order while `shouldContinue` returns true. An entry stays in the heap only if `visit` returns `keep`.
   */
  take(shouldContinue: (order: number) => boolean, visit: (offset: number, order: number) => 'keep' | 'forget'): void {
    const kept: HeapEntry[] = []
    for (let first = this.#heap.first; first !== undefined && shouldContinue(first.order); first = this.#heap.first) {
      this.#heap.removeFirst()
      // The same offset may have been added twice.
      const isRepeated = kept.at(-1)?.offset === first.offset && kept.at(-1)?.order === first.order
      if (!isRepeated && visit(first.offset, first.order) === 'keep') kept.push(first)
    }
    for (const { offset, order } of kept) this.add(offset, order)
  }
}
