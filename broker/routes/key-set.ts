/** A set of record keys, stored as 53-bit hashes in an open-addressing table that doubles as needed. Keys cannot be removed. */
import { HASH_WORDS, hashKey, SECRET_BYTES } from '../../log/compaction/key-hash.ts'
import type { Random } from '../../runtime/runtime.ts'

const SLOTS_MIN = 256
const LOAD_FACTOR_MAX = 0.75
const EMPTY = 0

export class KeySet {
  readonly #sizeMax: number
  readonly #secret: Int32Array
  readonly #hash = new Int32Array(HASH_WORDS)
  #slots = new Float64Array(SLOTS_MIN)
  #size = 0

  constructor(sizeMax: number, random: Random) {
    this.#sizeMax = sizeMax
    const secret = random.bytes(SECRET_BYTES)
    this.#secret = Int32Array.from({ length: HASH_WORDS }, (_, word) => secret.readInt32LE(word * 4))
  }

  get size(): number {
    return this.#size
  }

  has(key: Buffer): boolean {
    return this.#slots[this.#slotOf(this.#hashOf(key))] !== EMPTY
  }

  /** Returns false if the key is new and the set is full. */
  add(key: Buffer): boolean {
    const hash = this.#hashOf(key)
    const slot = this.#slotOf(hash)
    if (this.#slots[slot] !== EMPTY) return true
    if (this.#size >= this.#sizeMax) return false
    this.#slots[slot] = hash
    if (++this.#size > this.#slots.length * LOAD_FACTOR_MAX) this.#grow()
    return true
  }

  #hashOf(key: Buffer): number {
    hashKey(key, 0, key.length, this.#secret, this.#hash, 0)
    return ((this.#hash[1] as number) >>> 11) * 2 ** 32 + ((this.#hash[0] as number) >>> 0) || 1
  }

  /** The slot that holds the hash, or the empty slot where it belongs. */
  #slotOf(hash: number): number {
    const slots = this.#slots
    const mask = slots.length - 1
    let slot = hash & mask
    while (slots[slot] !== EMPTY && slots[slot] !== hash) slot = (slot + 1) & mask
    return slot
  }

  #grow(): void {
    const before = this.#slots
    this.#slots = new Float64Array(before.length * 2)
    for (let slot = 0; slot < before.length; slot++) {
      const hash = before[slot] as number
      if (hash !== EMPTY) this.#slots[this.#slotOf(hash)] = hash
    }
  }
}
