/** A bounded cache of values that are loaded asynchronously. Concurrent callers share one load, and failures are not cached. */

const ENTRIES_MAX = 1000

export class LoadingCache<Key, Value> {
  readonly #entries = new Map<Key, Value | Promise<Value>>()
  readonly #load: (key: Key) => Promise<Value>

  constructor(load: (key: Key) => Promise<Value>) {
    this.#load = load
  }

  /** Returns a promise only while the value is loading. Evicts the oldest entry, so that a hit needs no bookkeeping. */
  get(key: Key): Value | Promise<Value> {
    return this.#entries.get(key) ?? this.#add(key)
  }

  #add(key: Key): Promise<Value> {
    const entries = this.#entries
    if (entries.size >= ENTRIES_MAX) entries.delete(entries.keys().next().value as Key)
    const loading = this.#load(key)
    entries.set(key, loading)
    loading.then(
      (value) => entries.get(key) === loading && entries.set(key, value),
      () => entries.get(key) === loading && entries.delete(key),
    )
    return loading
  }
}
