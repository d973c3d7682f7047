/** Applies a filter to the records of a `TopicReader`. Its positions also advance past the records that do not match. */
import { TidemarkError } from '../../protocol/errors.ts'
import { memoryOf } from '../../protocol/records/record-scanner.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import { nextTurn } from '../../runtime/turns.ts'
import type { ReadLease } from '../limits/read-memory.ts'
import { type DecodingFilter, inPartition } from './decoding-filter.ts'
import type { ReadRecord } from './record-merge.ts'
import type { Positions, TopicReader } from './topic-reader.ts'

/** A page ends after this many records or bytes were examined, unless it is a long poll that has no match yet. */
export const SCAN_RECORDS_MAX = 100_000
const SCAN_BYTES_MAX = 128 * 1024 * 1024

/** The number of records that a page takes from the reader at a time. */
const STEP_RECORDS = 4096

/** The scan yields to the event loop after this many bytes of records. */
const TURN_BYTES = 256 * 1024

/** Matches from earlier steps are not charged to the read memory, so a page that has this many bytes of them takes no further step. */
const KEPT_BYTES_MAX = 256 * 1024

/** How long a stream may skip records before it reports its new positions. */
const PROGRESS_MS = 1000

export interface PageOptions {
  /** The maximum number of matching records. */
  readonly limit: number
  /** The maximum number of records to examine. */
  readonly scanLimit: number
  readonly waitMs: number
}

export interface FilteredPage {
  readonly records: readonly ReadRecord[]
  /** False if the scan reached the end of every partition. */
  readonly hasMore: boolean
}

/** The progress of one call to `page` or `next`. */
interface Scan {
  readonly matches: ReadRecord[]
  matchedBytes: number
  scannedCount: number
  scannedBytes: number
}

export class FilteredReader {
  readonly #reader: TopicReader
  readonly #filter: DecodingFilter
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>
  readonly #signal: AbortSignal
  #positions: Map<number, number>
  #turnBytes = 0
  #failure: TidemarkError | undefined

  constructor(reader: TopicReader, filter: DecodingFilter, runtime: Pick<Runtime, 'clock' | 'timers'>, signal: AbortSignal) {
    this.#reader = reader
    this.#filter = filter
    this.#runtime = runtime
    this.#signal = signal
    this.#positions = new Map(reader.positions)
  }

  get lease(): ReadLease {
    return this.#reader.lease
  }

  /** Set when the filter has stopped at a record that it cannot decode. The reader cannot be used afterwards. */
  get failure(): TidemarkError | undefined {
    return this.#failure
  }

  /** The next offset to examine in each partition. */
  get positions(): Positions {
    return this.#positions
  }

  /**
   * Collects matching records up to the end of the partitions or a limit. While there is no match, it continues for `waitMs` regardless of
   * the limits. The reader cannot be used afterwards, because it may be ahead of `positions`.
   */
  async page({ limit, scanLimit, waitMs }: PageOptions): Promise<FilteredPage> {
    const deadlineMs = this.#runtime.clock.monotonic() + waitMs
    const scan = newScan()
    const records = scan.matches
    const isWaiting = (): boolean => records.length === 0 && this.#msUntil(deadlineMs) > 0
    const isFull = (): boolean =>
      records.length >= limit || ((scan.scannedCount >= scanLimit || scan.scannedBytes >= SCAN_BYTES_MAX) && !isWaiting())
    try {
      for (;;) {
        const max = isWaiting() ? STEP_RECORDS : Math.max(1, Math.min(STEP_RECORDS, scanLimit - scan.scannedCount))
        const outcome = await this.#step(scan, max, isWaiting() ? this.#msUntil(deadlineMs) : 0, isFull)
        if (this.#failure !== undefined) throw this.#failure
        if (outcome === 'stopped' || this.#signal.aborted) return { records, hasMore: true }
        if (outcome === 'empty') return { records, hasMore: false }
        if (isWaiting()) continue
        if (isFull() || scan.matchedBytes >= KEPT_BYTES_MAX || !this.#reader.hasBacklog) return { records, hasMore: !this.#reader.isAtEnd }
      }
    } catch (error) {
      // Return the progress so far. If the error persists, the next request reports it.
      if (records.length > 0 || (scan.scannedCount > 0 && TidemarkError.is(error) && error.retriable)) return { records, hasMore: true }
      throw error
    }
  }

  /** Returns the next matching records of a stream. Returns none after `maxWaitMs`, or sooner to report that `positions` have advanced. */
  async next(max: number, maxWaitMs: number): Promise<ReadRecord[]> {
    const { clock } = this.#runtime
    let deadlineMs = clock.monotonic() + maxWaitMs
    const scan = newScan()
    while ((await this.#step(scan, max, this.#msUntil(deadlineMs), () => false)) === 'complete') {
      deadlineMs = Math.min(deadlineMs, clock.monotonic() + PROGRESS_MS)
      if (scan.matches.length > 0 || this.#msUntil(deadlineMs) === 0 || this.#signal.aborted) break
    }
    return scan.matches
  }

  /** Reads up to `max` records and examines them until `isFull` returns true. */
  async #step(scan: Scan, max: number, waitMs: number, isFull: () => boolean): Promise<'empty' | 'stopped' | 'complete'> {
    const records = await this.#reader.next(max, waitMs)
    for (const record of records) {
      if (isFull()) return 'stopped'
      const bytes = memoryOf(record)
      const verdict = this.#filter.test(record) ?? (await this.#filter.decide(record, records))
      if (typeof verdict !== 'boolean') {
        this.#failure = inPartition(`partition ${record.partition}`, verdict)
        return 'stopped'
      }
      if (verdict) {
        scan.matches.push(record)
        scan.matchedBytes += bytes
      }
      scan.scannedCount++
      scan.scannedBytes += bytes
      this.#positions.set(record.partition, record.offset + 1)
      this.#turnBytes += bytes
      if (this.#turnBytes < TURN_BYTES) continue
      this.#turnBytes = 0
      await nextTurn(this.#runtime.timers)
    }
    // The reader's positions also include new partitions and offsets without records.
    this.#positions = new Map(this.#reader.positions)
    return records.length === 0 ? 'empty' : 'complete'
  }

  #msUntil(deadlineMs: number): number {
    return Math.max(0, deadlineMs - this.#runtime.clock.monotonic())
  }
}

function newScan(): Scan {
  return { matches: [], matchedBytes: 0, scannedCount: 0, scannedBytes: 0 }
}
