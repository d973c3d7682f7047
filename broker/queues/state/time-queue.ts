/**
 * A binary min-heap of offsets, sorted by `order`, such as an expiry time. Entries are never updated: a changed entry is added again, and
 * the caller identifies stale entries when it reads them. Pure.
 */
export interface HeapEntry {
  readonly offset: number
  readonly order: number
}

/** A heap is not searched for stale entries below this size. */
const PRUNE_SIZE_MIN = 4096

export class TimeQueue {
  #heap: HeapEntry[] = []
  #pruneAtSize = PRUNE_SIZE_MIN

  add(offset: number, order: number): void {
    const heap = this.#heap
    let at = heap.push({ offset, order }) - 1
    while (at > 0) {
      const parent = (at - 1) >> 1
      if ((heap[parent] as HeapEntry).order <= (heap[at] as HeapEntry).order) break
      this.#swap(at, parent)
      at = parent
    }
  }

  /** Returns the first entry for which `isCurrent` is true, and removes the stale entries before it. */
  first(isCurrent: (offset: number, order: number) => boolean): HeapEntry | undefined {
    // Without this, one long lease at the top would retain an entry for every later lease.
    if (this.#heap.length >= this.#pruneAtSize) {
      this.#heap = this.#heap.filter(({ offset, order }) => isCurrent(offset, order)).sort((a, b) => a.order - b.order)
      this.#pruneAtSize = Math.max(PRUNE_SIZE_MIN, 2 * this.#heap.length)
    }
    for (;;) {
      const first = this.#heap[0]
      if (first === undefined || isCurrent(first.offset, first.order)) return first
      this.#removeFirst()
    }
  }

  /**
   * Passes entries to `visit` in sort order while `shouldContinue` returns true. An entry stays in the heap only if `visit` returns `keep`.
   */
  take(shouldContinue: (order: number) => boolean, visit: (offset: number, order: number) => 'keep' | 'forget'): void {
    const kept: HeapEntry[] = []
    for (let first = this.#heap[0]; first !== undefined && shouldContinue(first.order); first = this.#heap[0]) {
      this.#removeFirst()
      // The same offset may have been added twice.
      const isRepeated = kept.at(-1)?.offset === first.offset && kept.at(-1)?.order === first.order
      if (!isRepeated && visit(first.offset, first.order) === 'keep') kept.push(first)
    }
    for (const { offset, order } of kept) this.add(offset, order)
  }

  #removeFirst(): void {
    const heap = this.#heap
    const last = heap.pop()
    if (last === undefined || heap.length === 0) return
    heap[0] = last
    for (let at = 0; ; ) {
      const left = 2 * at + 1
      const right = left + 1
      let least = at
      if (left < heap.length && (heap[left] as HeapEntry).order < (heap[least] as HeapEntry).order) least = left
      if (right < heap.length && (heap[right] as HeapEntry).order < (heap[least] as HeapEntry).order) least = right
      if (least === at) return
      this.#swap(at, least)
      at = least
    }
  }

  #swap(one: number, other: number): void {
    const heap = this.#heap
    const kept = heap[one] as HeapEntry
    heap[one] = heap[other] as HeapEntry
    heap[other] = kept
  }
}
