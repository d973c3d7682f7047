/**
 * Holds due records between their read from `__scheduled` and their delivery.
 *
 * Reading a record reads its whole batch, whose other records may be due later or go to other partitions. One pass in log order therefore
 * reads the next records of all target partitions. The cache counts towards `limits.read_memory`, and can be evicted at any time.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { ReadLease, type ReadMemory } from '../limits/read-memory.ts'
import type { DueRecord, FirstRecords, MoverHost } from './partition-mover.ts'

/** As much as one pass of the dispatcher reads. */
const CACHE_BYTES = 32 * 1024 * 1024

/** The memory of a decoded record without its key, value and headers. */
const RECORD_OVERHEAD_BYTES = 512

/** The number of records that one step of a pass requests from the log. */
const STEP_RECORDS = 1000

export interface DueCacheParts {
  readonly log: Pick<MoverHost, 'readFirst' | 'pause'>
  readonly memory: ReadMemory
  /** Returns the offsets of about `count` records that will be delivered next. */
  readonly upcoming: (count: number) => readonly number[]
}

export class DueCache {
  /** The average memory of the records that were read last. The first guess is high, which keeps the first pass short. */
  recordBytes = 32 * 1024
  readonly #parts: DueCacheParts
  readonly #lease: ReadLease
  readonly #records = new Map<number, DueRecord>()
  #bytes = 0
  #filling: Promise<void> | undefined
  #isClosed = false

  constructor(parts: DueCacheParts) {
    this.#parts = parts
    this.#lease = new ReadLease(parts.memory)
  }

  /** Reads the records in log order, and caches those that fit. Omits deleted records. */
  async *scan(offsets: readonly number[]): AsyncGenerator<readonly DueRecord[]> {
    const { log } = this.#parts
    const sorted = offsets.toSorted((a, b) => a - b)
    for (let done = 0; done < sorted.length && !this.#isClosed;) {
      if (done > 0) await log.pause(0)
      const { records, count } = await log.readFirst(sorted.slice(done, done + STEP_RECORDS))
      done += count
      if (records.length > 0) this.recordBytes = records.reduce((sum, record) => sum + memoryOf(record), 0) / records.length
      this.#add(records)
      yield records
    }
  }

  /** Like `MoverHost.readFirst`. The records stay cached until `delete`. */
  async readFirst(offsets: readonly number[]): Promise<FirstRecords> {
    // A running pass may have selected its records before this partition needed any.
    if (this.#filling !== undefined && !this.#records.has(offsets[0] as number)) await this.#filling
    if (!this.#records.has(offsets[0] as number)) await (this.#filling ??= this.#fill().finally(() => (this.#filling = undefined)))
    if (this.#isClosed) throw new TidemarkError('NOT_LEADER', 'this node no longer delivers these delayed records')
    const missingAt = offsets.findIndex((offset) => !this.#records.has(offset))
    if (missingAt === 0) return this.#parts.log.readFirst(offsets)
    const records = offsets.slice(0, missingAt < 0 ? undefined : missingAt).map((offset) => this.#records.get(offset) as DueRecord)
    return { records, count: records.length }
  }

  delete(offsets: Iterable<number>): void {
    for (const offset of offsets) {
      const record = this.#records.get(offset)
      if (record !== undefined) this.#bytes -= memoryOf(record)
      this.#records.delete(offset)
    }
    this.#updateLease()
  }

  close(): void {
    this.#isClosed = true
    this.delete(this.#records.keys())
  }

  get #capacityBytes(): number {
    return this.#isClosed ? 0 : this.#lease.available(CACHE_BYTES)
  }

  /** Never rejects. Each caller then reads its own records, so that an unreadable record does not block other partitions. */
  async #fill(): Promise<void> {
    // Other partitions may start to deliver in the same turn.
    await this.#parts.log.pause(0)
    const upcoming = new Set(this.#parts.upcoming(Math.floor(this.#capacityBytes / this.recordBytes)))
    this.delete(this.#records.keys().filter((offset) => !upcoming.has(offset)))
    try {
      for await (const records of this.scan([...upcoming].filter((offset) => !this.#records.has(offset))))
        if (records.some(({ offset }) => !this.#records.has(offset))) return
    } catch {
      // The caller whose record is unreadable gets the error from its own read.
    }
  }

  #add(records: readonly DueRecord[]): void {
    const capacityBytes = this.#capacityBytes
    for (const record of records) {
      if (this.#records.has(record.offset) || this.#bytes + memoryOf(record) > capacityBytes) continue
      this.#records.set(record.offset, record)
      this.#bytes += memoryOf(record)
    }
    this.#updateLease()
  }

  #updateLease(): void {
    this.#lease.resize(this.#bytes)
    this.#lease.cache(() => {
      this.#records.clear()
      this.#bytes = 0
    })
  }
}

function memoryOf({ key, value, headers }: DueRecord): number {
  const headerBytes = headers.reduce((sum, [name, bytes]) => sum + RECORD_OVERHEAD_BYTES / 2 + name.length + (bytes?.length ?? 0), 0)
  return RECORD_OVERHEAD_BYTES + (key?.length ?? 0) + (value?.length ?? 0) + headerBytes
}
