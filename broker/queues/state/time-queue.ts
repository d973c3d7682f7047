/**
 * A binary min-heap of offsets, sorted by `order`, such as an expiry time. Entries are never updated: a changed entry is added again, and
 * the caller identifies stale entries when it reads them. Pure.
 */
import TinyQueue from 'tinyqueue'

export interface HeapEntry {
  readonly offset: number
  readonly order: number
}

/** A heap is not searched for stale entries below this size. */
const PRUNE_SIZE_MIN = 4096

const byOrder = (a: HeapEntry, b: HeapEntry): number => a.order - b.order

export class TimeQueue {
  #heap = new TinyQueue([], byOrder)
  #pruneAtSize = PRUNE_SIZE_MIN

  add(offset: number, order: number): void {
    this.#heap.push({ offset, order })
  }

  /** Returns the first entry for which `isCurrent` is true, and removes the stale entries before it. */
  first(isCurrent: (offset: number, order: number) => boolean): HeapEntry | undefined {
    // Without this, one long lease at the top would retain an entry for every later lease.
    if (this.#heap.length >= this.#pruneAtSize) {
      const current = this.#heap.data.filter(({ offset, order }) => isCurrent(offset, order))
      this.#heap = new TinyQueue(current, byOrder)
      this.#pruneAtSize = Math.max(PRUNE_SIZE_MIN, 2 * this.#heap.length)
    }
    for (;;) {
      const first = this.#heap.peek()
      if (first === undefined || isCurrent(first.offset, first.order)) return first
      this.#heap.pop()
    }
  }

  /** Removes the first entry. */
  shift(): void {
    this.#heap.pop()
  }

  /**
   * Passes entries to `visit` in sort order while `shouldContinue` returns true. An entry stays in the heap only if `visit` returns `keep`.
   */
  take(shouldContinue: (order: number) => boolean, visit: (offset: number, order: number) => 'keep' | 'forget'): void {
    const kept: HeapEntry[] = []
    for (let first = this.#heap.peek(); first !== undefined && shouldContinue(first.order); first = this.#heap.peek()) {
      this.#heap.pop()
      // The same offset may have been added twice.
      const isRepeated = kept.at(-1)?.offset === first.offset && kept.at(-1)?.order === first.order
      if (!isRepeated && visit(first.offset, first.order) === 'keep') kept.push(first)
    }
    for (const { offset, order } of kept) this.add(offset, order)
  }
}
