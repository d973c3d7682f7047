/**
 * Reads the records of one partition for its workers: the next ones in the log, and single ones that are redelivered.
 *
 * Records that were decoded ahead are kept, because workers take a few records of a batch at a time. The results count in the node's read
 * memory until `idle` or `close`. One call may be in progress at a time.
 */
import { readLastOffset } from '../../protocol/batch-header.ts'
import { type RecordView, splitBatches } from '../../protocol/batch-reader.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { memoryOf, RECORD_OVERHEAD_BYTES } from '../../protocol/record-scanner.ts'
import type { Partition } from '../partitions/partition.ts'
import { ReadLease, type ReadMemory } from '../limits/read-memory.ts'
import { type Decoded, decodeRecords, type Selection, WINDOW_BYTES } from '../records/decode-records.ts'

/** How many bytes are read from the log at once. */
const STEP_BYTES = 256 * 1024

/** All records between two offsets. Some offsets may have none. */
export interface Ahead {
  readonly from: number
  /** Exclusive. */
  readonly upTo: number
  readonly records: readonly RecordView[]
}

export interface Found {
  readonly records: ReadonlyMap<number, RecordView>
  /** Offsets from here on were not read, for lack of memory. An earlier one that has no record was deleted. */
  readonly upTo: number
}

const NOTHING: Ahead = { from: 0, upTo: 0, records: [] }

export class RecordReader {
  readonly #partition: Partition
  #kept: Ahead = NOTHING
  /** The memory of `#kept`, and of the other records that `at` has read. */
  readonly #keptLease: ReadLease
  readonly #foundLease: ReadLease
  #waiting: AbortController | undefined

  constructor(partition: Partition, memory: ReadMemory) {
    this.#partition = partition
    this.#keptLease = new ReadLease(memory)
    this.#foundLease = new ReadLease(memory)
  }

  /**
   * `count` records from `from` on, or as many as are committed or fit into memory. With `mayWait` it waits for memory for the first
   * one, and rejects with `BUSY` if there is none.
   */
  async ahead(from: number, count: number, mayWait: boolean): Promise<Ahead> {
    const lease = this.#keptLease
    const isKept = from >= this.#kept.from && from <= this.#kept.upTo
    const dropped = isKept ? this.#kept.records.slice(0, indexOf(this.#kept.records, from)) : this.#kept.records
    let records = this.#kept.records.slice(dropped.length)
    let upTo = isKept ? this.#kept.upTo : from
    this.#kept = { from, upTo, records }
    lease.resize(records.length === 0 ? 0 : lease.bytes - dropped.reduce((sum, record) => sum + memoryOf(record), 0))
    const windowBytes = WINDOW_BYTES + count * RECORD_OVERHEAD_BYTES
    const endOffset = this.#partition.highWatermark
    while (records.length < count && upTo < endOffset) {
      const selection = { from: upTo, maxBytes: windowBytes - lease.bytes, needsFirst: records.length === 0 }
      const decoded = await this.#read(lease, STEP_BYTES, endOffset, selection).catch(unlessAfter(records.length))
      if (decoded === undefined) break
      records = records.concat(decoded.records)
      upTo = decoded.nextOffset
      this.#kept = { from, upTo, records }
      if (decoded.stoppedAtMs !== undefined && !(records.length === 0 && mayWait && (await this.#waitForRoom(lease)))) break
    }
    const next = records[count]
    return next === undefined ? { from, upTo, records } : { from, upTo: next.offset, records: records.slice(0, count) }
  }

  /** The records at `offsets`, which are in order. Reads about `maxBytes` in addition to the kept records. `mayWait` is as for `ahead`. */
  async at(offsets: readonly number[], maxBytes: number, mayWait: boolean): Promise<Found> {
    const lease = this.#foundLease
    const { log, highWatermark } = this.#partition
    const records = new Map<number, RecordView>()
    const selection = { offsets: new Set(offsets), upTo: (offsets.at(-1) ?? 0) + 1 }
    const windowBytes = maxBytes + offsets.length * RECORD_OVERHEAD_BYTES
    lease.resize(0)
    let readUpTo = 0
    for (const offset of offsets) {
      const kept = this.#kept.records[indexOf(this.#kept.records, offset)]
      if (kept?.offset === offset) records.set(offset, kept)
      while (!records.has(offset) && offset >= readUpTo && offset >= log.logStartOffset) {
        const limits = { maxBytes: windowBytes - lease.bytes, needsFirst: records.size === 0 }
        const decoded = await this.#read(lease, 1, highWatermark, { ...selection, ...limits, from: offset }).catch(
          unlessAfter(records.size),
        )
        for (const record of decoded?.records ?? []) records.set(record.offset, record)
        readUpTo = decoded?.nextOffset ?? offset
        if (readUpTo > offset) break
        if (records.size > 0 || !mayWait) return { records, upTo: offset }
        this.#forget()
        if (!(await this.#waitForRoom(lease))) return { records, upTo: offset }
      }
    }
    return { records, upTo: Number.POSITIVE_INFINITY }
  }

  /** A call that is waiting for memory returns without records. */
  stopWaiting(): void {
    this.#waiting?.abort()
  }

  /** The caller no longer uses the results. The node may take back the memory of the kept records. */
  idle(): void {
    this.#foundLease.resize(0)
    this.#keptLease.cache(() => this.#forget())
  }

  close(): void {
    this.#foundLease.resize(0)
    this.#forget()
  }

  #forget(): void {
    this.#kept = NOTHING
    this.#keptLease.resize(0)
  }

  #waitForRoom(lease: ReadLease): Promise<boolean> {
    this.#waiting = new AbortController()
    return lease.waitForRoom(this.#waiting.signal)
  }

  async #read(lease: ReadLease, stepBytes: number, endOffset: number, selection: Selection): Promise<Decoded> {
    const { log } = this.#partition
    const { logReads } = lease.memory
    await logReads.acquire()
    try {
      const batches = (await log.read(selection.from, stepBytes, endOffset)).flatMap(splitBatches)
      const last = batches.at(-1)
      // Compaction has removed all records from there on.
      if (last === undefined) return { records: [], nextOffset: Math.max(endOffset, selection.from + 1), stoppedAtMs: undefined }
      return await decodeRecords(lease, batches, selection).catch(async (error: unknown) => {
        // Reading again with checksums makes the log find the damage. This replica is then given up, so that a sound one leads.
        if (TidemarkError.from(error).code === 'CORRUPT_BATCH') await log.read(selection.from, stepBytes, readLastOffset(last) + 1, true)
        throw TidemarkError.from(error)
      })
    } finally {
      logReads.release()
    }
  }
}

/** An error ends a read that has found `count` records without failing it. The next read begins there, and fails. */
function unlessAfter(count: number): (error: unknown) => undefined {
  return (error) => {
    if (count === 0) throw error
    return undefined
  }
}

/** The index of the first record that is at `offset` or after it. */
function indexOf(records: readonly RecordView[], offset: number): number {
  let [from, to] = [0, records.length]
  while (from < to) {
    const middle = (from + to) >> 1
    if ((records[middle] as RecordView).offset < offset) from = middle + 1
    else to = middle
  }
  return from
}
