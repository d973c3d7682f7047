/** A map that evicts its least recently used entries when their total size exceeds a limit. It always keeps the newest entry. */
export class BoundedCache<Key, Value> {
  readonly #entries = new Map<Key, { readonly value: Value; readonly size: number }>()
  readonly #sizeMax: number
  #size = 0

  constructor(sizeMax: number) {
    this.#sizeMax = sizeMax
  }

  get(key: Key): Value | undefined {
    const entry = this.#entries.get(key)
    if (entry === undefined) return undefined
    this.#entries.delete(key)
    this.#entries.set(key, entry)
    return entry.value
  }

  set(key: Key, value: Value, size = 1): void {
    this.delete(key)
    this.#size += size
    while (this.#size > this.#sizeMax && this.#entries.size > 0) this.delete(this.#entries.keys().next().value as Key)
    this.#entries.set(key, { value, size })
  }

  delete(key: Key): void {
    this.#size -= this.#entries.get(key)?.size ?? 0
    this.#entries.delete(key)
  }
}
