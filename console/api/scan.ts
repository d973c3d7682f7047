/** Finds the messages of a list, one page at a time. A search reads whole values, and goes on until its page is full or it is stopped. */
import { withRetries } from './failures.ts'
import { countOffsets } from './offsets.ts'
import { type Range, Reading, type ReadingOptions } from './reading.ts'
import { type Message, readMessage } from './records.ts'

/** Number of messages added to the list at a time. */
const PAGE_MESSAGES = 50
/** A search buffers this many bytes of each value. It reads longer values again, one at a time, which bounds its memory. */
const BUFFERED_BYTES = 64 * 1024
/** The maximum number of partitions read together. */
export const PARTITIONS_MAX = 50

export interface ScanOptions extends ReadingOptions {
  /** Undefined lists every message that passes the filter. */
  readonly isMatch: ((message: Message) => boolean) | undefined
}

export class Scan {
  /** The number of offsets to scan. Some of them may have no message. */
  readonly totalCount: number
  readonly #topic: string
  readonly #options: ScanOptions
  readonly #readings: readonly Reading[]
  /** Messages that were read but not yet examined, in list order. */
  #pending: Message[] = []
  #wantedCount = 0
  #running: Promise<void> | undefined

  constructor(topic: string, ranges: readonly Range[], options: ScanOptions) {
    this.totalCount = ranges.reduce((sum, { gaps, from, to }) => sum + countOffsets(gaps, from, to), 0)
    this.#topic = topic
    this.#options = options
    const valueBytes = options.isMatch === undefined ? options.valueBytes : BUFFERED_BYTES
    this.#readings = Array.from(
      { length: Math.ceil(ranges.length / PARTITIONS_MAX) },
      (_, at) => new Reading(topic, ranges.slice(at * PARTITIONS_MAX, (at + 1) * PARTITIONS_MAX), { ...options, valueBytes }),
    )
  }

  get isDone(): boolean {
    return this.#pending.length === 0 && this.#readings.every(({ isDone }) => isDone)
  }

  get scannedCount(): number {
    return this.#readings.reduce((sum, { scannedCount }) => sum + scannedCount, 0) - this.#pending.length
  }

  get undecodableCount(): number {
    return this.#readings.reduce((sum, { undecodableCount }) => sum + undecodableCount, 0)
  }

  /** Finds the next page, and calls `onStep` with the matches of each step. */
  page(onStep: (found: readonly Message[]) => void): Promise<void> {
    this.#wantedCount = PAGE_MESSAGES
    // After `stop`, the last step may still be running.
    this.#running ??= this.#run(onStep).finally(() => {
      this.#running = undefined
    })
    return this.#running
  }

  /** Ends the page after the current step. The next page continues from there. */
  stop(): void {
    this.#wantedCount = 0
  }

  async #run(onStep: (found: readonly Message[]) => void): Promise<void> {
    while (this.#wantedCount > 0 && !this.isDone && !this.#options.retries.signal.aborted) {
      const found = await this.#step()
      this.#wantedCount -= found.length
      onStep(found)
    }
  }

  async #step(): Promise<readonly Message[]> {
    const { isMatch, retries } = this.#options
    const reading = this.#readings.find(({ isDone }) => !isDone)
    if (isMatch === undefined) return (await reading?.next(this.#wantedCount)) ?? []
    if (this.#pending.length === 0) this.#pending = [...((await reading?.next(10 * PAGE_MESSAGES)) ?? [])]
    const found: Message[] = []
    while (found.length < this.#wantedCount) {
      const message = this.#pending.shift()
      if (message === undefined) break
      if (isMatch(message)) found.push(message)
      else if (message.valueBytes > BUFFERED_BYTES) {
        const whole = await withRetries(retries, (signal) => readMessage(this.#topic, message, signal))
        return whole !== undefined && isMatch(whole) ? [...found, message] : found
      }
    }
    return found
  }
}
