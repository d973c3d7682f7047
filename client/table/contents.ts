/**
 * The contents of a table: the latest record of each key in each partition.
 *
 * After partitions are added to a topic, a key can have records in several partitions. Compaction works on one partition at a time and
 * eventually removes tombstones, so a rule gives the same result before and after compaction only if a tombstone has no effect outside its
 * partition. Therefore:
 *
 * - each partition holds at most one *version* of a key: its latest record there, unless that is a tombstone;
 * - the version with the highest timestamp wins, and the higher partition number breaks a tie.
 *
 * Winning versions are stored in parallel arrays instead of objects, which saves memory and garbage collection time.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { formatSize } from '../../protocol/text/units.ts'
import { ARRAY_ELEMENT_BYTES, KeyIndex } from './key-index.ts'
import { latin1Bytes } from './memory.ts'

const [PARTITION, TIMESTAMP, BYTES, NUMBERS_PER_SLOT] = [0, 1, 2, 3]
/** A `Version` object, with its share of the array and the map that hold it. */
const SHADOWED_VERSION_BYTES = 200
/** The capacity of a `Map` in V8, which bounds the number of keys with several versions. */
const KEYS_MAX = 2 ** 24

/** The stored value of a record that the table does not expose, because it does not match the filter or cannot be decoded. */
export class Hidden {
  /** Why the record cannot be decoded. Undefined if the filter excludes it. */
  readonly problem: { readonly message: string; readonly offset: number } | undefined

  constructor(problem?: Hidden['problem']) {
    this.problem = problem
  }
}

export function isUndecodable(stored: unknown): boolean {
  return stored instanceof Hidden && stored.problem !== undefined
}

/** The stored value of a key that has no version, or whose record does not match the filter. */
export const ABSENT = new Hidden()

export interface Version {
  readonly partition: number
  readonly timestampMs: number
  /** The stored value, or a `Hidden`. */
  readonly value: unknown
  /** The memory that the value occupies. */
  readonly bytes: number
}

/** Keys are identified by their encoded bytes as a latin1 string, called the id. */
export class Contents {
  readonly #topic: string
  readonly #maxBytes: number
  /** Maps an id to the index of its winning version in the arrays. */
  readonly #slots: KeyIndex
  readonly #values: unknown[] = []
  /** The partition, the timestamp and the value's memory of each slot. */
  #numbers = new Float64Array(16 * NUMBERS_PER_SLOT)
  /** The other versions of the keys that have several, in order of precedence. */
  readonly #shadowed = new Map<string, readonly Version[]>()
  #excludedCount = 0
  #undecodableCount = 0
  /** The memory of the ids, the values and the shadowed versions. */
  #dataBytes = 0

  constructor(topic: string, maxBytes: number, hashSeed: number) {
    this.#slots = new KeyIndex(hashSeed)
    this.#topic = topic
    this.#maxBytes = maxBytes
  }

  /** The number of keys that the filter does not exclude. */
  get size(): number {
    return this.#slots.size - this.#excludedCount
  }

  /** The number of keys whose winning version cannot be decoded. */
  get undecodableCount(): number {
    return this.#undecodableCount
  }

  /** The estimated memory usage. */
  get bytes(): number {
    return this.#dataBytes + this.#slots.bytes + this.#values.length * ARRAY_ELEMENT_BYTES + this.#numbers.byteLength
  }

  /** The ids of all keys, including hidden ones. */
  ids(): Iterable<string> {
    return this.#slots.keys()
  }

  /** The stored value of the winning version, or `ABSENT`. */
  get(id: string): unknown {
    const slot = this.#slots.find(id)
    return slot < 0 ? ABSENT : this.#values[slot]
  }

  /** All versions of a key, with the winning one first. */
  versionsOf(id: string): Version[] {
    const slot = this.#slots.find(id)
    if (slot < 0) return []
    const winner = {
      partition: this.#number(slot, PARTITION),
      timestampMs: this.#number(slot, TIMESTAMP),
      value: this.#values[slot],
      bytes: this.#number(slot, BYTES),
    }
    return [winner, ...(this.#shadowed.get(id) ?? [])]
  }

  /** Stores the version of a key in one partition. Returns true if the winning version has changed. */
  put(id: string, version: Version): boolean {
    const { size } = this.#slots
    const slot = this.#slots.add(id)
    if (this.#slots.size > size) this.#dataBytes += latin1Bytes(id.length)
    else if (this.#number(slot, PARTITION) !== version.partition || (this.#shadowed.size > 0 && this.#shadowed.has(id)))
      return this.#replaceVersion(id, slot, version.partition, version)
    this.#write(slot, version)
    return true
  }

  /** Applies a tombstone in one partition. Returns true if the winning version has changed. */
  remove(id: string, partition: number): boolean {
    const slot = this.#slots.find(id)
    return slot >= 0 && this.#replaceVersion(id, slot, partition, undefined)
  }

  /** Throws `TABLE_TOO_LARGE` if the contents exceed the memory limit or have no room for another key. */
  checkLimits(): void {
    const keyCount = this.#slots.size
    if (this.bytes <= this.#maxBytes && keyCount < KEYS_MAX) return
    const limit = keyCount < KEYS_MAX ? `maxBytes (${formatSize(this.#maxBytes)})` : 'the maximum number of keys'
    throw new TidemarkError('TABLE_TOO_LARGE', `the table of topic ${this.#topic} exceeds ${limit} at ${keyCount} keys`)
  }

  #write(slot: number, { partition, timestampMs, value, bytes }: Version): void {
    if (slot < this.#values.length) {
      this.#count(this.#values[slot], -1)
      this.#dataBytes -= this.#number(slot, BYTES)
    }
    this.#count(value, 1)
    this.#dataBytes += bytes
    this.#values[slot] = value
    const at = slot * NUMBERS_PER_SLOT
    if (at === this.#numbers.length) {
      const grown = new Float64Array(2 * at)
      grown.set(this.#numbers)
      this.#numbers = grown
    }
    this.#numbers[at + PARTITION] = partition
    this.#numbers[at + TIMESTAMP] = timestampMs
    this.#numbers[at + BYTES] = bytes
  }

  #count(value: unknown, step: number): void {
    if (isUndecodable(value)) this.#undecodableCount += step
    else if (value instanceof Hidden) this.#excludedCount += step
  }

  #number(slot: number, field: number): number {
    return this.#numbers[slot * NUMBERS_PER_SLOT + field] as number
  }

  #replaceVersion(id: string, slot: number, partition: number, version: Version | undefined): boolean {
    const before = this.versionsOf(id)
    const after = before.filter((other) => other.partition !== partition)
    if (version !== undefined) after.push(version)
    const [winner, ...shadowed] = after.sort((a, b) => b.timestampMs - a.timestampMs || b.partition - a.partition)
    this.#dataBytes += shadowedBytes(shadowed) - shadowedBytes(before.slice(1))
    if (shadowed.length > 0) this.#shadowed.set(id, shadowed)
    else this.#shadowed.delete(id)
    this.#write(slot, winner ?? { partition, timestampMs: 0, value: undefined, bytes: 0 })
    if (winner === undefined) {
      this.#slots.remove(id)
      this.#dataBytes -= latin1Bytes(id.length)
    }
    return winner !== before[0]
  }
}

function shadowedBytes(versions: readonly Version[]): number {
  return versions.reduce((sum, { bytes }) => sum + SHADOWED_VERSION_BYTES + bytes, 0)
}
