/** The window of unacknowledged appends to one follower, limited by count and size. */
export class Inflights {
  readonly #maxCount: number
  readonly #maxBytes: number
  /** The unacknowledged appends, oldest first. `index` is the index of an append's last entry. */
  #sent: { readonly index: number; readonly bytes: number }[] = []
  #bytes = 0

  constructor(maxCount: number, maxBytes: number) {
    this.#maxCount = maxCount
    this.#maxBytes = maxBytes
  }

  get count(): number {
    return this.#sent.length
  }

  /** Whether the count or size limit is reached. The last append may exceed the size limit; otherwise a large entry could never be sent. */
  get isFull(): boolean {
    return this.#sent.length >= this.#maxCount || this.#bytes >= this.#maxBytes
  }

  add(index: number, bytes: number): void {
    this.#sent.push({ index, bytes })
    this.#bytes += bytes
  }

  /** Frees the appends acknowledged up to `index`. */
  freeUpTo(index: number): void {
    let count = 0
    while (count < this.#sent.length && (this.#sent[count]?.index ?? 0) <= index) this.#bytes -= this.#sent[count++]?.bytes ?? 0
    this.#sent.splice(0, count)
  }

  freeFirst(): void {
    const [first] = this.#sent
    if (first !== undefined) this.freeUpTo(first.index)
  }

  reset(): void {
    this.#sent = []
    this.#bytes = 0
  }
}
