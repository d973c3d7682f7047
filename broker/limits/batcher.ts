/** Group commit: processes one batch at a time, in order, while the next ones fill. */

export const BATCH_BYTES_MAX: number = 1024 * 1024

interface Batch<Item, Result> {
  readonly items: Item[]
  size: number
  readonly result: Promise<Result>
}

export class Batcher<Item, Result> {
  readonly #process: (items: readonly Item[]) => Promise<Result>
  readonly #sizeMax: number
  /** The last batch, unless it has started. */
  #open: Batch<Item, Result> | undefined
  #tail: Promise<unknown> = Promise.resolve()

  /** `sizeMax` limits the total size of the items in a batch, in the unit that `add` is given. */
  constructor(run: (items: readonly Item[]) => Promise<Result>, sizeMax: number = BATCH_BYTES_MAX) {
    this.#process = run
    this.#sizeMax = sizeMax
  }

  /** Resolves with the result of the item's batch, which starts after this call. */
  add(item: Item, size = 0): Promise<Result> {
    if (this.#open === undefined || this.#open.size + size > this.#sizeMax) this.#open = this.#newBatch()
    this.#open.items.push(item)
    this.#open.size += size
    return this.#open.result
  }

  #newBatch(): Batch<Item, Result> {
    const items: Item[] = []
    const result = this.#tail.then(() => {
      if (this.#open?.items === items) this.#open = undefined
      return this.#process(items)
    })
    this.#tail = Promise.allSettled([result]).then(() => {})
    return { items, size: 0, result }
  }
}
