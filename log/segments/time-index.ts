/**
 * A segment's time index, which maps a timestamp to the offset at which to start scanning.
 *
 * ```
 * entry = int64 timestamp, int32 offset - base offset                        (12 bytes, big-endian)
 * ```
 *
 * An entry (T, O) means that T is the largest timestamp so far and belongs to the batch that ends at O. Timestamps strictly increase. If
 * the largest timestamp has grown, an entry is added whenever the offset index gets one, and when the segment is sealed. The last entry
 * therefore holds the segment's largest timestamp. The index has no checksum, so `Segment` verifies an entry against its batch before using
 * it.
 */
const ENTRY_BYTES = 12
const INITIAL_ENTRIES = 16

export interface TimeEntry {
  readonly timestampMs: number
  readonly relativeOffset: number
}

export class TimeIndex {
  #bytes: Buffer
  #count = 0

  constructor(bytes: Buffer = Buffer.alloc(0), count = 0) {
    this.#bytes = bytes
    this.#count = count
  }

  /** Parses a time index file. Returns undefined if it is invalid. */
  static parse(bytes: Buffer): TimeIndex | undefined {
    if (bytes.length % ENTRY_BYTES !== 0) return undefined
    const index = new TimeIndex(bytes, bytes.length / ENTRY_BYTES)
    for (let at = 0; at < index.#count; at++) {
      const isIncreasing =
        at === 0
          ? index.#timestamp(0) >= 0 && index.#offset(0) >= 0
          : index.#timestamp(at) > index.#timestamp(at - 1) && index.#offset(at) >= index.#offset(at - 1)
      if (!isIncreasing) return undefined
    }
    return index
  }

  get entryCount(): number {
    return this.#count
  }

  /** The file content, as a view that is valid until the next `append`. */
  get bytes(): Buffer {
    return this.#bytes.subarray(0, this.#count * ENTRY_BYTES)
  }

  /** The largest timestamp indexed; -1 without entries. */
  get maxTimestamp(): number {
    return this.#count === 0 ? -1 : this.#timestamp(this.#count - 1)
  }

  /** Adds an entry, unless `timestampMs` is at or below the largest indexed timestamp. */
  append(timestampMs: number, relativeOffset: number): void {
    if (timestampMs <= this.maxTimestamp) return
    if ((this.#count + 1) * ENTRY_BYTES > this.#bytes.length) {
      const grown = Buffer.alloc(Math.max(INITIAL_ENTRIES * ENTRY_BYTES, this.#bytes.length * 2))
      this.#bytes.copy(grown)
      this.#bytes = grown
    }
    this.#bytes.writeBigInt64BE(BigInt(timestampMs), this.#count * ENTRY_BYTES)
    this.#bytes.writeInt32BE(relativeOffset, this.#count * ENTRY_BYTES + 8)
    this.#count++
  }

  /** Returns the last entry older than `timestampMs`. All records up to its offset are also older. */
  lastBefore(timestampMs: number): TimeEntry | undefined {
    let low = 0
    let high = this.#count
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.#timestamp(middle) < timestampMs) low = middle + 1
      else high = middle
    }
    return low === 0 ? undefined : this.#entry(low - 1)
  }

  /** The entry with the largest indexed timestamp. */
  get last(): TimeEntry | undefined {
    return this.#count === 0 ? undefined : this.#entry(this.#count - 1)
  }

  /** Yields the index entries in timestamp order. */
  *entries(): Generator<TimeEntry> {
    for (let at = 0; at < this.#count; at++) yield this.#entry(at)
  }

  /** Drops the entries at or beyond `relativeOffset`. */
  truncate(relativeOffset: number): void {
    while (this.#count > 0 && this.#offset(this.#count - 1) >= relativeOffset) this.#count--
  }

  #entry(at: number): TimeEntry {
    return { timestampMs: this.#timestamp(at), relativeOffset: this.#offset(at) }
  }

  #timestamp(at: number): number {
    return Number(this.#bytes.readBigInt64BE(at * ENTRY_BYTES))
  }

  #offset(at: number): number {
    return this.#bytes.readInt32BE(at * ENTRY_BYTES + 8)
  }
}
