/**
 * An immutable map with string keys and structural sharing between versions.
 *
 * Entries are stored in hash buckets. An update copies the bucket list and the buckets that it changes. Iteration goes bucket by bucket, so
 * maps with the same history have the same order, but callers must not rely on it.
 */

/** Bucket count of a small map. Most maps are nearly empty, and iterating over many empty buckets would noticeably slow startup. */
const SMALL_BUCKET_COUNT = 8

/** A map that grows beyond this size switches permanently to the large bucket count. */
const SMALL_SIZE_MAX = 64

/** Bucket count of a large map. With 100,000 entries, a bucket holds about a hundred, so an update takes microseconds. */
const LARGE_BUCKET_COUNT = 1024

type Bucket<Value> = ReadonlyMap<string, Value>

export class SharedMap<Value> implements ReadonlyMap<string, Value> {
  readonly #buckets: readonly Bucket<Value>[]
  readonly size: number

  private constructor(buckets: readonly Bucket<Value>[], size: number) {
    this.#buckets = buckets
    this.size = size
  }

  static empty<Value>(): SharedMap<Value> {
    return SharedMap.#withBuckets(SMALL_BUCKET_COUNT)
  }

  static #withBuckets<Value>(count: number): SharedMap<Value> {
    return new SharedMap(Array<Bucket<Value>>(count).fill(new Map()), 0)
  }

  /** Returns a map with the `removed` keys deleted and then the `set` entries added. Returns this map if both are empty. */
  with(removed: Iterable<string>, set: Iterable<readonly [string, Value]>): SharedMap<Value> {
    const copies = new Map<number, Map<string, Value>>()
    const copyFor = (key: string): Map<string, Value> => {
      const number = this.#bucketOf(key)
      const copy = copies.get(number) ?? new Map(this.#buckets[number])
      copies.set(number, copy)
      return copy
    }
    for (const key of removed) copyFor(key).delete(key)
    for (const [key, value] of set) copyFor(key).set(key, value)
    if (copies.size === 0) return this
    const buckets = [...this.#buckets]
    let size = this.size
    for (const [number, copy] of copies) {
      size += copy.size - (buckets[number] as Bucket<Value>).size
      buckets[number] = copy
    }
    const next = new SharedMap(buckets, size)
    return size > SMALL_SIZE_MAX && buckets.length === SMALL_BUCKET_COUNT
      ? SharedMap.#withBuckets<Value>(LARGE_BUCKET_COUNT).with([], next)
      : next
  }

  /** The values that only one of two versions has. A replaced value is in both lists. Skips the buckets that the versions share. */
  changesSince(older: SharedMap<Value>): { readonly removed: readonly Value[]; readonly added: readonly Value[] } {
    return { removed: older.#valuesNotIn(this), added: this.#valuesNotIn(older) }
  }

  get(key: string): Value | undefined {
    return this.#buckets[this.#bucketOf(key)]?.get(key)
  }

  has(key: string): boolean {
    return this.#buckets[this.#bucketOf(key)]?.has(key) ?? false
  }

  forEach(visit: (value: Value, key: string, map: ReadonlyMap<string, Value>) => void): void {
    for (const [key, value] of this) visit(value, key, this)
  }

  *entries(): MapIterator<[string, Value]> {
    for (const bucket of this.#buckets) if (bucket.size > 0) yield* bucket
  }

  *keys(): MapIterator<string> {
    for (const bucket of this.#buckets) if (bucket.size > 0) yield* bucket.keys()
  }

  *values(): MapIterator<Value> {
    for (const bucket of this.#buckets) if (bucket.size > 0) yield* bucket.values()
  }

  [Symbol.iterator](): MapIterator<[string, Value]> {
    return this.entries()
  }

  #valuesNotIn(other: SharedMap<Value>): Value[] {
    const values: Value[] = []
    for (const [number, bucket] of this.#buckets.entries())
      if (bucket !== other.#buckets[number]) for (const [key, value] of bucket) if (other.get(key) !== value) values.push(value)
    return values
  }

  /** Returns the key's bucket index, using the FNV-1a hash. The index is the same on every node, although nothing depends on that. */
  #bucketOf(key: string): number {
    let hash = 0x811c9dc5
    for (let at = 0; at < key.length; at++) hash = Math.imul(hash ^ key.charCodeAt(at), 0x01000193)
    return (hash ^ (hash >>> 16)) & (this.#buckets.length - 1)
  }
}
