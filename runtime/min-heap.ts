/** A binary heap whose first entry has the lowest `order`. Pure. */
export class MinHeap<Entry extends { readonly order: number }> {
  #entries: Entry[] = []

  get size(): number {
    return this.#entries.length
  }

  get first(): Entry | undefined {
    return this.#entries[0]
  }

  add(entry: Entry): void {
    const entries = this.#entries
    let at = entries.length
    while (at > 0) {
      const parent = (at - 1) >> 1
      if (this.#orderAt(parent) <= entry.order) break
      entries[at] = entries[parent] as Entry
      at = parent
    }
    entries[at] = entry
  }

  removeFirst(): void {
    const entries = this.#entries
    const last = entries.pop()
    if (last === undefined || entries.length === 0) return
    let at = 0
    for (let child = 1; child < entries.length; child = 2 * at + 1) {
      if (child + 1 < entries.length && this.#orderAt(child + 1) < this.#orderAt(child)) child++
      if (last.order <= this.#orderAt(child)) break
      entries[at] = entries[child] as Entry
      at = child
    }
    entries[at] = last
  }

  /** Removes the entries for which `shouldKeep` is false. */
  retain(shouldKeep: (entry: Entry) => boolean): void {
    // A sorted array is a valid binary heap.
    this.#entries = this.#entries.filter(shouldKeep).sort((a, b) => a.order - b.order)
  }

  clear(): void {
    this.#entries = []
  }

  #orderAt(index: number): number {
    return (this.#entries[index] as Entry).order
  }
}
