/**
 * Assigns each key a slot number: a hash table with linear probing. It replaces a `Map`, which dereferences every key in a bucket and so
 * spends half of a large table's load time on cache misses. Here the hashes lie next to each other, and a key is read only if its hash matches.
 */

const CAPACITY_MIN = 16
/** One element of an array, which V8 allocates with up to 50% spare capacity. */
export const ARRAY_ELEMENT_BYTES = 12

export class KeyIndex {
  readonly #seed: number
  /** The key in each slot, or undefined if the slot is free. */
  readonly #keys: (string | undefined)[] = []
  readonly #freeSlots: number[] = []
  /** Pairs of a hash and a slot number plus one, where 0 marks an empty bucket. At most half of the buckets are used. */
  #buckets = new Int32Array(2 * CAPACITY_MIN)

  /** `seed` must be random, so that a producer cannot choose keys that collide. */
  constructor(seed: number) {
    this.#seed = seed
  }

  get size(): number {
    return this.#keys.length - this.#freeSlots.length
  }

  /** The memory of the index, without the keys. */
  get bytes(): number {
    return this.#buckets.byteLength + (this.#keys.length + this.#freeSlots.length) * ARRAY_ELEMENT_BYTES
  }

  /** Iterates over the keys. Keys may be added and removed during the iteration. */
  *keys(): Generator<string, void, undefined> {
    for (const key of this.#keys) if (key !== undefined) yield key
  }

  /** The slot of a key, or -1. */
  find(key: string): number {
    return (this.#buckets[this.#locate(key, this.#hashOf(key)) + 1] as number) - 1
  }

  /** Returns the slot of a key, and assigns one if the key is new. Slots are numbered consecutively, and freed ones are reused. */
  add(key: string): number {
    const hash = this.#hashOf(key)
    const at = this.#locate(key, hash)
    const buckets = this.#buckets
    if (buckets[at + 1] !== 0) return (buckets[at + 1] as number) - 1
    const slot = this.#freeSlots.pop() ?? this.#keys.length
    this.#keys[slot] = key
    buckets[at] = hash
    buckets[at + 1] = slot + 1
    if (4 * this.size > buckets.length) this.#grow()
    return slot
  }

  /** Removes a key that is in the index, and frees its slot. */
  remove(key: string): void {
    const buckets = this.#buckets
    const mask = buckets.length - 1
    let hole = this.#locate(key, this.#hashOf(key))
    const slot = (buckets[hole + 1] as number) - 1
    this.#keys[slot] = undefined
    this.#freeSlots.push(slot)
    // Close the hole with each later entry whose probe sequence passes through it.
    for (let at = (hole + 2) & mask; buckets[at + 1] !== 0; at = (at + 2) & mask) {
      if (((at - ((buckets[at] as number) << 1)) & mask) < ((at - hole) & mask)) continue
      buckets.copyWithin(hole, at, at + 2)
      hole = at
    }
    buckets[hole + 1] = 0
  }

  /** The position of the key's bucket, or of the empty bucket where it belongs. */
  #locate(key: string, hash: number): number {
    const buckets = this.#buckets
    const mask = buckets.length - 1
    for (let at = (hash << 1) & mask; ; at = (at + 2) & mask) {
      const entry = buckets[at + 1] as number
      if (entry === 0 || (buckets[at] === hash && this.#keys[entry - 1] === key)) return at
    }
  }

  #grow(): void {
    const old = this.#buckets
    const buckets = new Int32Array(2 * old.length)
    const mask = buckets.length - 1
    for (let from = 0; from < old.length; from += 2) {
      if (old[from + 1] === 0) continue
      let at = ((old[from] as number) << 1) & mask
      while (buckets[at + 1] !== 0) at = (at + 2) & mask
      buckets[at] = old[from] as number
      buckets[at + 1] = old[from + 1] as number
    }
    this.#buckets = buckets
  }

  #hashOf(key: string): number {
    let hash = this.#seed ^ key.length
    for (let at = 0; at < key.length; at++) {
      hash = Math.imul(hash ^ key.charCodeAt(at), 0x9e3779b1)
      hash ^= hash >>> 15
    }
    hash = Math.imul(hash, 0x85ebca6b)
    return hash ^ (hash >>> 16)
  }
}
