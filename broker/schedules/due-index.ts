/**
 * A sorted set of delayed records, ordered by due time and then by offset. It is a list of sorted chunks, so inserting, removing and seeking
 * stay fast with millions of entries. An entry takes 24 bytes outside the JavaScript heap. Pure.
 */

/** Entries per chunk. */
const CAPACITY = 256

/** The number of array elements per entry: due time, offset and tag. */
const STRIDE = 3

/** Identifies a record in one partition of `__scheduled`, and defines the order of delivery. */
export interface Position {
  readonly dueMs: number
  readonly offset: number
}

export interface IndexEntry extends Position {
  /** An arbitrary number that the user of the index stores with the record. */
  readonly tag: number
}

export interface IndexRange {
  /** The range starts after this position. */
  readonly after: Position
  /** The range ends before this due time. */
  readonly beforeMs: number
}

export const WHOLE_INDEX: IndexRange = { after: { dueMs: -1, offset: -1 }, beforeMs: Number.POSITIVE_INFINITY }

export function comparePositions(a: Position, b: Position): number {
  return a.dueMs - b.dueMs || a.offset - b.offset
}

class Chunk {
  readonly data = new Float64Array(CAPACITY * STRIDE)
  size = 0

  entry(at: number): IndexEntry {
    const { data } = this
    return { dueMs: data[at * STRIDE] as number, offset: data[at * STRIDE + 1] as number, tag: data[at * STRIDE + 2] as number }
  }

  compare(at: number, { dueMs, offset }: Position): number {
    return (this.data[at * STRIDE] as number) - dueMs || (this.data[at * STRIDE + 1] as number) - offset
  }

  /** The number of entries at or before `position`. */
  rank(position: Position): number {
    return countLeading(this.size, (at) => this.compare(at, position) <= 0)
  }

  insert(at: number, { dueMs, offset, tag }: IndexEntry): void {
    this.data.copyWithin((at + 1) * STRIDE, at * STRIDE, this.size++ * STRIDE)
    this.data[at * STRIDE] = dueMs
    this.data[at * STRIDE + 1] = offset
    this.data[at * STRIDE + 2] = tag
  }

  delete(at: number, count: number): void {
    this.data.copyWithin(at * STRIDE, (at + count) * STRIDE, this.size * STRIDE)
    this.size -= count
  }

  /** Appends the entries of `source` from index `from` to this chunk, and removes them from `source`. */
  takeTail(source: Chunk, from: number): void {
    this.data.set(source.data.subarray(from * STRIDE, source.size * STRIDE), this.size * STRIDE)
    this.size += source.size - from
    source.size = from
  }
}

export class DueIndex {
  /** The sorted chunks of entries. Invariant: no chunk is empty. */
  readonly #chunks: Chunk[] = []
  #size = 0

  get size(): number {
    return this.#size
  }

  /** The earliest due time. Undefined if the index is empty. */
  get firstMs(): number | undefined {
    return this.#chunks[0]?.data[0]
  }

  add(entry: IndexEntry): void {
    const index = this.#chunkOf(entry)
    const chunk = (this.#chunks[index] ??= new Chunk())
    const at = chunk.rank(entry)
    this.#size++
    if (chunk.size < CAPACITY) {
      chunk.insert(at, entry)
      return
    }
    // Split the full chunk in half, unless the entry goes at the very end of the index: then start a new chunk. Records usually arrive in
    // due order, and always splitting in half would leave every chunk half empty.
    const split = at === CAPACITY && index === this.#chunks.length - 1 ? CAPACITY : CAPACITY / 2
    const next = new Chunk()
    next.takeTail(chunk, split)
    this.#chunks.splice(index + 1, 0, next)
    if (at < split) chunk.insert(at, entry)
    else next.insert(at - split, entry)
  }

  get(position: Position): IndexEntry | undefined {
    const chunk = this.#chunks[this.#chunkOf(position)]
    const at = (chunk?.rank(position) ?? 0) - 1
    return at >= 0 && chunk?.compare(at, position) === 0 ? chunk.entry(at) : undefined
  }

  /** Returns the removed entry, or undefined if there was none. */
  remove(position: Position): IndexEntry | undefined {
    const index = this.#chunkOf(position)
    const chunk = this.#chunks[index]
    const at = (chunk?.rank(position) ?? 0) - 1
    if (at < 0 || chunk?.compare(at, position) !== 0) return undefined
    const entry = chunk.entry(at)
    this.#delete(index, at, 1)
    return entry
  }

  /** Removes and returns the first entries that are due at `nowMs`, at most `countMax`. */
  take(nowMs: number, countMax: number): IndexEntry[] {
    const taken: IndexEntry[] = []
    for (let chunk = this.#chunks[0]; chunk !== undefined; chunk = this.#chunks[0]) {
      const count = Math.min(countMax - taken.length, chunk.rank({ dueMs: nowMs, offset: Number.POSITIVE_INFINITY }))
      if (count === 0) break
      for (let at = 0; at < count; at++) taken.push(chunk.entry(at))
      this.#delete(0, 0, count)
    }
    return taken
  }

  /** The first entries in the range that `accepts` selects, at most `countMax`. */
  find({ after, beforeMs }: IndexRange, countMax: number, accepts: (tag: number, offset: number) => boolean): IndexEntry[] {
    const found: IndexEntry[] = []
    const first = this.#chunkOf(after)
    for (let index = first; index < this.#chunks.length; index++) {
      const chunk = this.#chunks[index] as Chunk
      const { data, size } = chunk
      for (let at = index === first ? chunk.rank(after) : 0; at < size; at++) {
        if (found.length === countMax || (data[at * STRIDE] as number) >= beforeMs) return found
        if (accepts(data[at * STRIDE + 2] as number, data[at * STRIDE + 1] as number)) found.push(chunk.entry(at))
      }
    }
    return found
  }

  /** The index of the last chunk that begins at or before `position`, or 0 if there is none. */
  #chunkOf(position: Position): number {
    return Math.max(0, countLeading(this.#chunks.length, (index) => (this.#chunks[index] as Chunk).compare(0, position) <= 0) - 1)
  }

  /**
   * Deletes `count` entries from a chunk. Then merges sparse neighbouring chunks, so that memory use stays proportional to the number of
   * entries.
   */
  #delete(index: number, at: number, count: number): void {
    const chunk = this.#chunks[index] as Chunk
    chunk.delete(at, count)
    this.#size -= count
    if (chunk.size === 0) this.#chunks.splice(index, 1)
    else if (!this.#mergeWithNext(index - 1)) this.#mergeWithNext(index)
  }

  #mergeWithNext(index: number): boolean {
    if (index < 0) return false
    const [chunk, next] = [this.#chunks[index] as Chunk, this.#chunks[index + 1]]
    if (next === undefined || chunk.size + next.size > CAPACITY / 2) return false
    chunk.takeTail(next, 0)
    this.#chunks.splice(index + 1, 1)
    return true
  }
}

/**
 * Returns how many indexes from 0 satisfy `predicate`, by binary search. The predicate must be true for a prefix of `0 … length - 1`, and
 * false for the rest.
 */
function countLeading(length: number, predicate: (index: number) => boolean): number {
  let from = 0
  for (let to = length; from < to;) {
    const middle = (from + to) >> 1
    if (predicate(middle)) from = middle + 1
    else to = middle
  }
  return from
}
