/** A set of offsets that grows at its end and shrinks at its start. It needs about one bit per offset, and none for long gaps. Pure. */

const BLOCK_OFFSETS = 4096

interface Block {
  readonly base: number
  readonly bits: Uint8Array
  size: number
}

export class OffsetSet {
  readonly #blocks: Block[] = []
  #size = 0
  /** The set has no offset below this one. */
  #start = 0

  get size(): number {
    return this.#size
  }

  /** `offset` must exceed those that were added before. It is ignored if `removeBelow` has passed it. */
  add(offset: number): void {
    if (offset < this.#start) return
    let block = this.#blocks.at(-1)
    if (block === undefined || offset >= block.base + BLOCK_OFFSETS) {
      block = { base: offset, bits: new Uint8Array(BLOCK_OFFSETS / 8), size: 0 }
      this.#blocks.push(block)
    }
    const at = offset - block.base
    block.bits[at >> 3] = (block.bits[at >> 3] as number) | (1 << (at & 7))
    block.size++
    this.#size++
  }

  removeBelow(offset: number): void {
    const keptAt = this.#blocks.findIndex(({ base }) => base + BLOCK_OFFSETS > offset)
    for (const { size } of this.#blocks.splice(0, keptAt < 0 ? this.#blocks.length : keptAt)) this.#size -= size
    const [block] = this.#blocks
    if (block !== undefined)
      for (let at = Math.max(0, this.#start - block.base); at < offset - block.base; at++) {
        const bit = ((block.bits[at >> 3] as number) >> (at & 7)) & 1
        block.size -= bit
        this.#size -= bit
      }
    this.#start = Math.max(this.#start, offset)
  }
}
