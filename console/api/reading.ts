/**
 * Merges several partitions into one list ordered by timestamp: backwards from the end, or forwards from a start offset. Each partition is
 * read in chunks, and only as far as the list requires.
 */
import { call, checked } from './call.ts'
import { isOutOfRange, type Retries, withRetries } from './failures.ts'
import { type Message, offsetsAt, readRecords } from './records.ts'

/** The offsets to read from a partition: `from` is inclusive, `to` is exclusive. */
export interface Range {
  readonly partition: number
  readonly from: number
  readonly to: number
}

export interface ReadingOptions {
  readonly isBackwards: boolean
  /** Maximum number of bytes read from each value. */
  readonly valueBytes: number
  readonly retries: Retries
}

const CHUNK_OFFSETS = 100

interface Source {
  readonly partition: number
  from: number
  to: number
  /** Messages that were read but not yet returned, in list order. */
  buffered: readonly Message[]
}

export class Reading {
  readonly #topic: string
  readonly #isBackwards: boolean
  readonly #valueBytes: number
  readonly #retries: Retries
  #sources: Source[]

  constructor(topic: string, ranges: readonly Range[], { isBackwards, valueBytes, retries }: ReadingOptions) {
    this.#topic = topic
    this.#isBackwards = isBackwards
    this.#valueBytes = valueBytes
    this.#retries = retries
    this.#sources = ranges.map((range) => ({ ...range, buffered: [] }))
  }

  get isDone(): boolean {
    return this.#sources.every(isEmpty)
  }

  /** The next `count` messages, or fewer at the end. */
  async next(count: number): Promise<readonly Message[]> {
    const taken: Message[] = []
    while (taken.length < count) {
      await Promise.all(this.#sources.filter(({ buffered }) => buffered.length === 0).map((source) => this.#fill(source)))
      this.#sources = this.#sources.filter((source) => !isEmpty(source))
      if (this.#sources.length === 0) break
      // The next message of the merged list is only known while every partition has a buffered message.
      while (taken.length < count && this.#sources.every(({ buffered }) => buffered.length > 0)) taken.push(this.#takeFirst())
    }
    return taken
  }

  #takeFirst(): Message {
    const sign = this.#isBackwards ? -1 : 1
    const first = this.#sources.reduce((a, b) => (sign * (timeOf(a) - timeOf(b)) <= 0 ? a : b))
    const [message, ...others] = first.buffered
    first.buffered = others
    return message as Message
  }

  /** Reads chunks of a partition until a message is buffered or its offset range ends. In a compacted topic, a whole chunk may be empty. */
  async #fill(source: Source): Promise<void> {
    while (source.buffered.length === 0 && source.from < source.to) {
      const from = this.#isBackwards ? Math.max(source.from, source.to - CHUNK_OFFSETS) : source.from
      const to = Math.min(source.to, from + CHUNK_OFFSETS)
      const messages = await this.#read(source.partition, from, to).catch((error: unknown) => this.#skipDeleted(source, from, error))
      if (messages === undefined) continue
      if (this.#isBackwards) source.to = from
      else source.from = to
      source.buffered = this.#isBackwards ? messages.toReversed() : messages
      if (messages.length === 0) await this.#skipEmpty(source)
    }
  }

  /** Moves `source` past a range without records, such as an aborted transaction, which could otherwise take thousands of requests. */
  async #skipEmpty(source: Source): Promise<void> {
    if (source.from >= source.to) return
    const target = this.#isBackwards ? { lastRecords: { count: 1, beforeOffset: source.to } } : { atOffset: source.from }
    const request = { partitions: [{ topic: this.#topic, partition: source.partition, ...target }] }
    const { found, offset, highWatermark } = await withRetries(this.#retries, async (signal) =>
      checked((await call('Log', 'listOffsets', request, { signal })).partitions[0]),
    )
    if (!this.#isBackwards) source.from = found ? Number(offset) : source.to
    // Only the result for a partition with transactions has a high watermark. An older leader does not know `lastRecords`.
    else if (highWatermark !== undefined) source.to = Math.min(source.to, Number(offset) + 1)
  }

  /**
   * Handles `OFFSET_OUT_OF_RANGE` by moving the start of `source` past the records that were deleted after reading began. Rethrows any
   * other error.
   */
  async #skipDeleted(source: Source, from: number, error: unknown): Promise<undefined> {
    if (!isOutOfRange(error)) throw error
    const [start = 0] = await withRetries(this.#retries, (signal) => offsetsAt(this.#topic, [source.partition], 'earliest', signal))
    if (start <= from) throw error
    source.from = start
  }

  /** Reads all records between two offsets. This takes several requests if the records are large. */
  async #read(partition: number, from: number, to: number): Promise<readonly Message[]> {
    const found: Message[] = []
    for (let next = from; next < to; ) {
      const range = { partition, from: next, limit: to - next, valueBytes: this.#valueBytes }
      const page = await withRetries(this.#retries, (signal) => readRecords(this.#topic, range, signal))
      const read = page.filter(({ offset }) => offset < to)
      if (read.length === 0) break
      found.push(...read)
      next = (read.at(-1)?.offset ?? to) + 1
    }
    return found
  }
}

function isEmpty({ buffered, from, to }: Source): boolean {
  return buffered.length === 0 && from >= to
}

function timeOf({ buffered }: Source): number {
  return buffered[0]?.timestampMs ?? 0
}
