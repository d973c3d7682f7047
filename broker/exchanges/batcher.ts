/** Group commit: processes one batch at a time, in order, while the next ones fill. */

export const BATCH_BYTES_MAX: number = 1024 * 1024

interface Batch<Item, Result> {
  readonly items: Item[]
  bytes: number
  readonly result: Promise<Result>
}

export class Batcher<Item, Result> {
  readonly #process: (items: readonly Item[]) => Promise<Result>
  /** The last batch, unless it has started. */
  #open: Batch<Item, Result> | undefined
  #tail: Promise<unknown> = Promise.resolve()

  constructor(run: (items: readonly Item[]) => Promise<Result>) {
    this.#process = run
  }

  /** Resolves with the result of the item's batch, which starts after this call. */
  add(item: Item, bytes = 0): Promise<Result> {
    if (this.#open === undefined || this.#open.bytes + bytes > BATCH_BYTES_MAX) this.#open = this.#newBatch()
    this.#open.items.push(item)
    this.#open.bytes += bytes
    return this.#open.result
  }

  #newBatch(): Batch<Item, Result> {
    const items: Item[] = []
    const result = this.#tail.then(() => {
      if (this.#open?.items === items) this.#open = undefined
      return this.#process(items)
    })
    this.#tail = Promise.allSettled([result]).then(() => {})
    return { items, bytes: 0, result }
  }
}
