/**
 * Offsets in an order of their own, as by time: a binary heap. What changes is added again; whoever looks says what is out of date. Pure.
 */
export interface Queued {
  readonly offset: number
  readonly order: number
}

export class TimeQueue {
  readonly #heap: Queued[] = []

  add(offset: number, order: number): void {
    const heap = this.#heap
    let at = heap.push({ offset, order }) - 1
    while (at > 0) {
      const parent = (at - 1) >> 1
      if ((heap[parent] as Queued).order <= (heap[at] as Queued).order) break
      this.#swap(at, parent)
      at = parent
    }
  }

  /** The first that `isCurrent`; those before it are forgotten. */
  first(isCurrent: (offset: number, order: number) => boolean): Queued | undefined {
    for (;;) {
      const first = this.#heap[0]
      if (first === undefined || isCurrent(first.offset, first.order)) return first
      this.#removeFirst()
    }
  }

  /** Shows the first to `look` as long as `goOn` says so. Those that it keeps are still there afterwards. */
  take(goOn: (order: number) => boolean, look: (offset: number, order: number) => 'keep' | 'forget'): void {
    const kept: Queued[] = []
    for (let first = this.#heap[0]; first !== undefined && goOn(first.order); first = this.#heap[0]) {
      this.#removeFirst()
      // The same offset may have been added twice.
      const isRepeated = kept.at(-1)?.offset === first.offset && kept.at(-1)?.order === first.order
      if (!isRepeated && look(first.offset, first.order) === 'keep') kept.push(first)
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
      if (left < heap.length && (heap[left] as Queued).order < (heap[least] as Queued).order) least = left
      if (right < heap.length && (heap[right] as Queued).order < (heap[least] as Queued).order) least = right
      if (least === at) return
      this.#swap(at, least)
      at = least
    }
  }

  #swap(one: number, other: number): void {
    const heap = this.#heap
    const kept = heap[one] as Queued
    heap[one] = heap[other] as Queued
    heap[other] = kept
  }
}
