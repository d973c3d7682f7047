/**
 * Reads several partitions as one list: backwards from their ends, the newest record first, or forwards from some place, the oldest first. Each
 * partition is read in pieces, and only as far as the list needs.
 */
import { isOutOfRange, type Retries, withRetries } from './failures.ts'
import { type Message, offsetsAt, readRecords } from './records.ts'

/** What is read of a partition: offsets from `from` on and below `to`. */
export interface Range {
  readonly partition: number
  readonly from: number
  readonly to: number
}

export interface ReadingOptions {
  readonly isBackwards: boolean
  /** So many bytes of each value. */
  readonly valueBytes: number
  readonly retries: Retries
}

const PIECE = 100

interface Source {
  readonly partition: number
  from: number
  to: number
  /** In the order of the list. */
  waiting: readonly Message[]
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
    this.#sources = ranges.map((range) => ({ ...range, waiting: [] }))
  }

  get isDone(): boolean {
    return this.#sources.every(isEmpty)
  }

  /** The next `count` messages, or fewer at the end. */
  async next(count: number): Promise<readonly Message[]> {
    const taken: Message[] = []
    while (taken.length < count) {
      await Promise.all(this.#sources.filter(({ waiting }) => waiting.length === 0).map((source) => this.#fill(source)))
      this.#sources = this.#sources.filter((source) => !isEmpty(source))
      if (this.#sources.length === 0) break
      // As long as each partition has something waiting, the first of the list is among them.
      while (taken.length < count && this.#sources.every(({ waiting }) => waiting.length > 0)) taken.push(this.#takeFirst())
    }
    return taken
  }

  #takeFirst(): Message {
    const sign = this.#isBackwards ? -1 : 1
    const first = this.#sources.reduce((a, b) => (sign * (timeOf(a) - timeOf(b)) <= 0 ? a : b))
    const [message, ...others] = first.waiting
    first.waiting = others
    return message as Message
  }

  /** Of a compacted topic whole pieces may be gone. */
  async #fill(source: Source): Promise<void> {
    while (source.waiting.length === 0 && source.from < source.to) {
      const from = this.#isBackwards ? Math.max(source.from, source.to - PIECE) : source.from
      const to = Math.min(source.to, from + PIECE)
      const messages = await this.#read(source.partition, from, to).catch((error: unknown) => this.#skipDeleted(source, from, error))
      if (messages === undefined) continue
      if (this.#isBackwards) source.to = from
      else source.from = to
      source.waiting = this.#isBackwards ? messages.toReversed() : messages
    }
  }

  /** Moves the start of `source` past the records that were deleted since the list began. Throws any other error. */
  async #skipDeleted(source: Source, from: number, error: unknown): Promise<undefined> {
    if (!isOutOfRange(error)) throw error
    const [start = 0] = await withRetries(this.#retries, (signal) => offsetsAt(this.#topic, [source.partition], 'earliest', signal))
    if (start <= from) throw error
    source.from = start
  }

  /** All that is left between two offsets. The node gives less at once where records are large. */
  async #read(partition: number, from: number, to: number): Promise<readonly Message[]> {
    const found: Message[] = []
    for (let next = from; next < to; ) {
      const place = { partition, from: next, limit: to - next, valueBytes: this.#valueBytes }
      const page = await withRetries(this.#retries, (signal) => readRecords(this.#topic, place, signal))
      const read = page.filter(({ offset }) => offset < to)
      if (read.length === 0) break
      found.push(...read)
      next = (read.at(-1)?.offset ?? to) + 1
    }
    return found
  }
}

function isEmpty({ waiting, from, to }: Source): boolean {
  return waiting.length === 0 && from >= to
}

function timeOf({ waiting }: Source): number {
  return waiting[0]?.timestampMs ?? 0
}
