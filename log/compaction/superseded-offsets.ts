/** The offsets of the records that compaction has found to be superseded: a sparse bitmap of bounded size. Pure. */

const PAGE_BYTES = 1024
const PAGE_OFFSETS = PAGE_BYTES * 8

export class SupersededOffsets {
  readonly #pages = new Map<number, Uint8Array>()
  readonly #pageCountMax: number
  #hasOverflowed = false

  constructor(memoryBytes: number) {
    this.#pageCountMax = Math.floor(memoryBytes / PAGE_BYTES)
  }

  /** The size that the bitmap can reach. */
  get memoryBytes(): number {
    return this.#pageCountMax * PAGE_BYTES
  }

  /** Whether the bitmap has every offset that was added. */
  get isComplete(): boolean {
    return !this.#hasOverflowed
  }

  add(offset: number): void {
    const number = Math.floor(offset / PAGE_OFFSETS)
    let page = this.#pages.get(number)
    if (page === undefined) {
      this.#hasOverflowed = this.#pages.size >= this.#pageCountMax
      if (this.#hasOverflowed) return
      page = new Uint8Array(PAGE_BYTES)
      this.#pages.set(number, page)
    }
    const bit = offset % PAGE_OFFSETS
    page[bit >> 3] = (page[bit >> 3] as number) | (1 << (bit & 7))
  }

  has(offset: number): boolean {
    const bit = offset % PAGE_OFFSETS
    return ((this.#pages.get(Math.floor(offset / PAGE_OFFSETS))?.[bit >> 3] ?? 0) & (1 << (bit & 7))) !== 0
  }
}
