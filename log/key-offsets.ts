/**
 * Compaction's map from each key to its newest offset: a fixed-size, open-addressing hash table with 24 bytes per slot and a maximum load
 * factor of 0.8.
 *
 * It stores key hashes rather than keys. Each table uses its own random hash secret.
 */
import type { Random } from '../runtime/runtime.ts'
import { HASH_WORDS, hashKey, SECRET_BYTES } from './key-hash.ts'

/** Size of a hash table slot: four 32-bit hash words and a 64-bit offset. */
const SLOT_BYTES = HASH_WORDS * 4 + 8
/** Linear probing becomes slow above this load factor. */
const LOAD_FACTOR_MAX = 0.8
/** Minimum table size. One slot must stay empty, so that the search for an unknown key terminates. */
const SLOTS_MIN = 2
const NONE = -1

export class KeyOffsets {
  readonly #secret: Int32Array
  readonly #hashes: Int32Array
  /** The offset stored in each slot. `NONE` marks an empty slot. */
  readonly #offsets: Float64Array
  readonly #probe = new Int32Array(HASH_WORDS)
  readonly #keyCountMax: number
  #keyCount = 0

  /** Sizes the table for `keyCount` keys, limited by `memoryBytes`. */
  constructor(keyCount: number, memoryBytes: number, random: Random) {
    const slotCount = Math.max(SLOTS_MIN, Math.min(Math.ceil(keyCount / LOAD_FACTOR_MAX), Math.floor(memoryBytes / SLOT_BYTES)))
    this.#keyCountMax = Math.floor(slotCount * LOAD_FACTOR_MAX)
    this.#hashes = new Int32Array(slotCount * HASH_WORDS)
    this.#offsets = new Float64Array(slotCount).fill(NONE)
    const secret = random.bytes(SECRET_BYTES)
    this.#secret = Int32Array.from({ length: HASH_WORDS }, (_, word) => secret.readInt32LE(word * 4))
  }

  get keyCount(): number {
    return this.#keyCount
  }

  get memoryBytes(): number {
    return this.#offsets.length * SLOT_BYTES
  }

  /**
   * Sets the newest offset of the key `bytes[start, end)`. Calls must be in offset order. Returns false if the key is new and the table is
   * full.
   */
  put(bytes: Uint8Array, start: number, end: number, offset: number): boolean {
    const slot = this.#find(bytes, start, end)
    if (this.#offsets[slot] === NONE) {
      if (this.#keyCount >= this.#keyCountMax) return false
      this.#keyCount++
      this.#hashes.set(this.#probe, slot * HASH_WORDS)
    }
    this.#offsets[slot] = offset
    return true
  }

  /** Returns the key's newest offset, or -1 if the key is unknown. */
  newestOf(bytes: Uint8Array, start: number, end: number): number {
    return this.#offsets[this.#find(bytes, start, end)] as number
  }

  /** Returns the key's slot, or the empty slot where it would be inserted. */
  #find(bytes: Uint8Array, start: number, end: number): number {
    const probe = this.#probe
    const hashes = this.#hashes
    const offsets = this.#offsets
    hashKey(bytes, start, end, this.#secret, probe, 0)
    const length = offsets.length
    for (let slot = ((probe[0] as number) >>> 0) % length; ; slot = slot + 1 === length ? 0 : slot + 1) {
      if (offsets[slot] === NONE) return slot
      const at = slot * HASH_WORDS
      if (hashes[at] === probe[0] && hashes[at + 1] === probe[1] && hashes[at + 2] === probe[2] && hashes[at + 3] === probe[3]) return slot
    }
  }
}
