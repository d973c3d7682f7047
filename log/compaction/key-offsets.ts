/**
 * Compaction's map from each key to its newest offset: a fixed-size, open-addressing hash table with 20 bytes per slot and a maximum load
 * factor of 0.9.
 *
 * It stores key hashes rather than keys. Each table uses its own random hash secret. An empty slot is all zeros, so the operating system
 * allocates only the memory pages that keys occupy.
 */
import type { Random } from '../../runtime/runtime.ts'
import { HASH_WORDS, hashKey, SECRET_BYTES } from './key-hash.ts'
import type { SupersededOffsets } from './superseded-offsets.ts'

/** Size of a hash table slot: four 32-bit hash words and a 32-bit relative offset. */
const SLOT_BYTES = HASH_WORDS * 4 + 4
/** Linear probing becomes slow above this load factor. */
const LOAD_FACTOR_MAX = 0.9
/** Minimum table size. One slot must stay empty, so that the search for an unknown key terminates. */
const SLOTS_MIN = 2
const EMPTY = 0
const RELATIVE_MAX = 2 ** 32 - 1

export class KeyOffsets {
  readonly keyCountMax: number
  readonly #secret: Int32Array
  readonly #hashes: Int32Array
  /** The offset in each slot, relative to `#base`. */
  readonly #offsets: Uint32Array
  readonly #probe = new Int32Array(HASH_WORDS)
  /** The offset before the first one that was added. */
  #base = -1
  #keyCount = 0

  /** Sizes the table for `keyCount` keys, limited by `memoryBytes`. */
  constructor(keyCount: number, memoryBytes: number, random: Random) {
    const slotCount = Math.max(SLOTS_MIN, Math.min(Math.ceil(keyCount / LOAD_FACTOR_MAX), Math.floor(memoryBytes / SLOT_BYTES)))
    this.keyCountMax = Math.floor(slotCount * LOAD_FACTOR_MAX)
    this.#hashes = new Int32Array(slotCount * HASH_WORDS)
    this.#offsets = new Uint32Array(slotCount)
    const secret = random.bytes(SECRET_BYTES)
    this.#secret = Int32Array.from({ length: HASH_WORDS }, (_, word) => secret.readInt32LE(word * 4))
  }

  get keyCount(): number {
    return this.#keyCount
  }

  /** The first offset that was added since the table was empty. */
  get firstOffset(): number {
    return this.#base + 1
  }

  get memoryBytes(): number {
    return this.#offsets.length * SLOT_BYTES
  }

  /**
   * Sets the newest offset of the key `bytes[start, end)`, and adds its previous offset to `superseded`. Calls must be in offset order.
   * Returns false if the table has no room: the key is new and the table is full, or the offset is too far from the first one.
   */
  put(bytes: Uint8Array, start: number, end: number, offset: number, superseded?: SupersededOffsets): boolean {
    if (this.#keyCount === 0) this.#base = offset - 1
    if (offset - this.#base > RELATIVE_MAX) return false
    const slot = this.#find(bytes, start, end)
    const previous = this.#offsets[slot] as number
    if (previous === EMPTY) {
      if (this.#keyCount >= this.keyCountMax) return false
      this.#keyCount++
      this.#hashes.set(this.#probe, slot * HASH_WORDS)
    } else superseded?.add(this.#base + previous)
    this.#offsets[slot] = offset - this.#base
    return true
  }

  /** Returns the key's newest offset, or -1 if the key is unknown. */
  newestOf(bytes: Uint8Array, start: number, end: number): number {
    const relative = this.#offsets[this.#find(bytes, start, end)] as number
    return relative === EMPTY ? -1 : this.#base + relative
  }

  clear(): void {
    this.#offsets.fill(EMPTY)
    this.#keyCount = 0
  }

  /** Returns the key's slot, or the empty slot where it would be inserted. */
  #find(bytes: Uint8Array, start: number, end: number): number {
    const probe = this.#probe
    const hashes = this.#hashes
    const offsets = this.#offsets
    hashKey(bytes, start, end, this.#secret, probe, 0)
    const length = offsets.length
    for (let slot = ((probe[0] as number) >>> 0) % length; ; slot = slot + 1 === length ? 0 : slot + 1) {
      if (offsets[slot] === EMPTY) return slot
      const at = slot * HASH_WORDS
      if (hashes[at] === probe[0] && hashes[at + 1] === probe[1] && hashes[at + 2] === probe[2] && hashes[at + 3] === probe[3]) return slot
    }
  }
}
