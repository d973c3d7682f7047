/**
 * Merges several partitions into one list ordered by timestamp: backwards from the end, or forwards from a start offset. Each partition is
 * read in chunks, and only as far as the list requires.
 */
import { call, checked } from './call.ts'
import { isOutOfRange, type Retries, withRetries } from './failures.ts'
import { type Gaps, usedSpans } from './offsets.ts'
import { type Message, offsetsAt, readPage, readRecords } from './records.ts'

/** The offsets to read from a partition: `from` is inclusive, `to` is exclusive. */
export interface Range {
  readonly partition: number
  readonly from: number
  readonly to: number
  readonly gaps?: Gaps
}

export interface ReadingOptions {
  readonly isBackwards: boolean
  /** Maximum number of bytes read from each value. */
  readonly valueBytes: number
  /** The conditions that the node applies. */
  readonly filter: readonly string[]
  readonly retries: Retries
}

const CHUNK_OFFSETS = 100
/** Without a filter, chunks grow as the list goes on, until all partitions together buffer this many offsets. */
const BUFFERED_OFFSETS_MAX = 2000
/** With a filter, chunks grow while few records match. These limits bound a chunk in which every record matches. */
const FILTERED_CHUNK_OFFSETS_MAX = 10_000
const FILTERED_CHUNK_BYTES_MAX = 8 * 1024 * 1024

/**
 * Marks how far a partition was scanned with a filter. It takes part in the merge like a message, so that the matches of other partitions
 * can be listed before this partition has a match.
 */
interface ScanMark {
  readonly timestampMs: number
  readonly scannedCount: number
}

interface Source {
  readonly partition: number
  from: number
  to: number
  readonly gaps?: Gaps
  /** Messages that were read but not yet returned, in list order. */
  buffered: readonly (Message | ScanMark)[]
  chunkOffsets: number
}

export class Reading {
  /** See `Page.undecodable`. */
  undecodableCount = 0
  readonly #topic: string
  readonly #isBackwards: boolean
  readonly #valueBytes: number
  readonly #filter: readonly string[]
  readonly #retries: Retries
  #sources: Source[]
  #scannedCount = 0

  constructor(topic: string, ranges: readonly Range[], { isBackwards, valueBytes, filter, retries }: ReadingOptions) {
    this.#topic = topic
    this.#isBackwards = isBackwards
    this.#valueBytes = valueBytes
    this.#filter = filter
    this.#retries = retries
    this.#sources = ranges.map((range) => ({ ...range, buffered: [], chunkOffsets: CHUNK_OFFSETS }))
  }

  get isDone(): boolean {
    return this.#sources.every(isEmpty)
  }

  /** The number of messages passed so far, including those that the filter has skipped. */
  get scannedCount(): number {
    return this.#scannedCount
  }

  /** The next `count` messages. Returns fewer at the end, and with a filter also at the end of each chunk. */
  async next(count: number): Promise<readonly Message[]> {
    const taken: Message[] = []
    while (taken.length < count) {
      await Promise.all(this.#sources.filter(({ buffered }) => buffered.length === 0).map((source) => this.#fill(source)))
      this.#sources = this.#sources.filter((source) => !isEmpty(source))
      if (this.#sources.length === 0) break
      // The next message of the merged list is only known while every partition has a buffered message.
      while (taken.length < count && this.#sources.every(({ buffered }) => buffered.length > 0)) {
        const first = this.#takeFirst()
        this.#scannedCount += 'scannedCount' in first ? first.scannedCount : 1
        if ('scannedCount' in first) return taken
        taken.push(first)
      }
    }
    return taken
  }

  #takeFirst(): Message | ScanMark {
    const sign = this.#isBackwards ? -1 : 1
    const first = this.#sources.reduce((a, b) => (sign * (timeOf(a) - timeOf(b)) <= 0 ? a : b))
    const [message, ...others] = first.buffered
    first.buffered = others
    return message as Message | ScanMark
  }

  /** Reads chunks of a partition until a message is buffered or its offset range ends. In a compacted topic, a whole chunk may be empty. */
  async #fill(source: Source): Promise<void> {
    while (source.buffered.length === 0 && source.from < source.to) {
      const span = usedSpans(source.gaps, source.from, source.to).at(this.#isBackwards ? -1 : 0)
      if (span === undefined) {
        source.from = source.to
        return
      }
      const from = this.#isBackwards ? Math.max(span.from, span.to - source.chunkOffsets) : span.from
      const to = Math.min(span.to, from + source.chunkOffsets)
      const chunk = this.#filter.length === 0 ? this.#read(source.partition, from, to) : this.#scan(source, from, to)
      const messages = await chunk.catch((error: unknown) => this.#skipDeleted(source, from, error))
      if (messages === undefined) continue
      if (this.#filter.length === 0)
        source.chunkOffsets = Math.max(
          CHUNK_OFFSETS,
          Math.min(source.chunkOffsets * 2, Math.floor(BUFFERED_OFFSETS_MAX / this.#sources.length)),
        )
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
    // Only a result that the leader has searched for has a high watermark. An older leader does not know `lastRecords`.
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
    for (let next = from; next < to;) {
      const range = { partition, from: next, limit: to - next, valueBytes: this.#valueBytes }
      const page = await withRetries(this.#retries, (signal) => readRecords(this.#topic, range, signal))
      const read = page.filter(({ offset }) => offset < to)
      if (read.length === 0) break
      found.push(...read)
      next = (read.at(-1)?.offset ?? to) + 1
    }
    return found
  }

  /** Reads the matching records between two offsets, with a mark at the end that the list reaches last. Empty if there are no records. */
  async #scan(source: Source, from: number, to: number): Promise<readonly (Message | ScanMark)[]> {
    const { partition } = source
    const edge = { partition, from: this.#isBackwards ? from : to - 1, limit: 1, valueBytes: 0 }
    const [atEdge] = await withRetries(this.#retries, (signal) => readRecords(this.#topic, edge, signal))
    if (this.#isBackwards && (atEdge === undefined || atEdge.offset >= to)) return []
    const found = await this.#readMatching(partition, from, to)
    const offsetsMax = Math.min(FILTERED_CHUNK_OFFSETS_MAX, Math.floor(FILTERED_CHUNK_BYTES_MAX / this.#valueBytes))
    source.chunkOffsets = Math.max(CHUNK_OFFSETS, found.length < CHUNK_OFFSETS / 2 ? Math.min(offsetsMax, source.chunkOffsets * 4) : 0)
    const mark = { timestampMs: atEdge?.timestampMs ?? 0, scannedCount: to - from - found.length }
    return this.#isBackwards ? [mark, ...found] : [...found, mark]
  }

  async #readMatching(partition: number, from: number, to: number): Promise<readonly Message[]> {
    const found: Message[] = []
    for (let next = from; next < to;) {
      const count = String(to - next)
      const query = { partition: String(partition), from: String(next), limit: count, scan: count, preview: String(this.#valueBytes) }
      const page = await withRetries(this.#retries, (signal) => readPage(this.#topic, query, signal, this.#filter))
      this.undecodableCount += page.undecodable
      found.push(...page.messages.filter(({ offset }) => offset < to))
      const reached = page.cursor.get(partition) ?? to
      if (reached === next) break
      next = reached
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
