/**
 * Reads the records of one partition for its workers: the next records in the log, and individual records for redelivery.
 *
 * Records that were decoded in advance are cached, because workers lease only a few records of a batch at a time. The returned records
 * count against the node's read memory budget until `idle` or `close` is called. Only one call may be in progress at a time.
 */
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import { memoryOf, RECORD_OVERHEAD_BYTES } from '../../../protocol/records/record-scanner.ts'
import { ReadLease, type ReadMemory } from '../../limits/read-memory.ts'
import { READ_STEP_BYTES } from '../../partitions/log-reads.ts'
import type { Partition } from '../../partitions/partition.ts'
import { WINDOW_BYTES } from '../../records/decode-records.ts'
import { readRecords } from '../../records/read-records.ts'

/** All records between two offsets. Some offsets in the range may have no record, for example after compaction. */
export interface RecordRange {
  readonly from: number
  /** The end offset of the range (exclusive). */
  readonly upTo: number
  readonly records: readonly RecordView[]
}

export interface FoundRecords {
  readonly records: ReadonlyMap<number, RecordView>
  /**
   * The offset at which reading stopped for lack of memory, or infinity if all offsets were read. If a requested offset below it is missing
   * from `records`, that record was deleted.
   */
  readonly upTo: number
  /** Set if the offsets below this one were not read either. */
  readonly from?: number
}

const EMPTY_RANGE: RecordRange = { from: 0, upTo: 0, records: [] }

export class RecordReader {
  readonly #partition: Partition
  #cached: RecordRange = EMPTY_RANGE
  /** `#cacheLease` reserves memory for `#cached`. `#foundLease` reserves it for the other records that `at` has read. */
  readonly #cacheLease: ReadLease
  readonly #foundLease: ReadLease
  #waiting: AbortController | undefined

  constructor(partition: Partition, memory: ReadMemory) {
    this.#partition = partition
    this.#cacheLease = new ReadLease(memory)
    this.#foundLease = new ReadLease(memory)
  }

  /**
   * Returns `count` records starting at `from`, or fewer if it reaches `limit`, the last stable offset or the memory budget. If `mayWait` is true and
   * there is no memory even for the first record, waits for memory, and rejects with `BUSY` if none becomes available.
   */
  async ahead(from: number, count: number, mayWait: boolean, limit = Number.POSITIVE_INFINITY): Promise<RecordRange> {
    const lease = this.#cacheLease
    const isCached = from >= this.#cached.from && from <= this.#cached.upTo
    const dropped = isCached ? this.#cached.records.slice(0, indexOf(this.#cached.records, from)) : this.#cached.records
    let records = this.#cached.records.slice(dropped.length)
    let upTo = isCached ? this.#cached.upTo : from
    this.#cached = { from, upTo, records }
    lease.resize(records.length === 0 ? 0 : lease.bytes - dropped.reduce((sum, record) => sum + memoryOf(record), 0))
    const windowBytes = WINDOW_BYTES + count * RECORD_OVERHEAD_BYTES
    const endOffset = this.#partition.stableOffset
    while (records.length < count && upTo < Math.min(limit, endOffset)) {
      const step = {
        from: upTo,
        endOffset,
        upTo: limit,
        stepBytes: limit - upTo < count ? 1 : READ_STEP_BYTES,
        maxBytes: windowBytes - lease.bytes,
        needsFirst: records.length === 0,
      }
      const decoded = await readRecords(this.#partition, lease, step).catch(ignoreIfPartial(records.length))
      if (decoded === undefined) break
      records = records.concat(decoded.records)
      upTo = decoded.nextOffset
      this.#cached = { from, upTo, records }
      if (upTo < limit && decoded.stoppedAtMs !== undefined && !(records.length === 0 && mayWait && (await this.#waitForMemory(lease))))
        break
    }
    const end = Math.min(count, indexOf(records, limit))
    const next = records[end]
    return { from, upTo: Math.min(limit, next?.offset ?? upTo), records: next === undefined ? records : records.slice(0, end) }
  }

  /**
   * Returns the records at `offsets`, which must be sorted. Reads at most about `maxBytes` in addition to the cached records. If `mayWait`
   * is true, waits for memory for the first record, as `ahead` does.
   */
  async at(offsets: readonly number[], maxBytes: number, mayWait: boolean): Promise<FoundRecords> {
    const lease = this.#foundLease
    const { records: log, stableOffset } = this.#partition
    const records = new Map<number, RecordView>()
    const selection = { offsets: new Set(offsets), upTo: (offsets.at(-1) ?? 0) + 1, endOffset: stableOffset, stepBytes: 1 }
    const windowBytes = maxBytes + offsets.length * RECORD_OVERHEAD_BYTES
    lease.resize(0)
    let readUpTo = 0
    for (const offset of offsets) {
      const cached = this.#cached.records[indexOf(this.#cached.records, offset)]
      if (cached?.offset === offset) records.set(offset, cached)
      while (!records.has(offset) && offset >= readUpTo && offset >= log.logStartOffset) {
        const limits = { maxBytes: windowBytes - lease.bytes, needsFirst: records.size === 0 }
        const decoded = await readRecords(this.#partition, lease, { ...selection, ...limits, from: offset }).catch(
          ignoreIfPartial(records.size),
        )
        for (const record of decoded?.records ?? []) records.set(record.offset, record)
        readUpTo = decoded?.nextOffset ?? offset
        if (readUpTo > offset) break
        if (records.size > 0 || !mayWait) return { records, upTo: offset }
        this.#clearCache()
        if (!(await this.#waitForMemory(lease))) return { records, upTo: offset }
      }
    }
    return { records, upTo: Number.POSITIVE_INFINITY }
  }

  /** Makes a call that is waiting for memory return without records. */
  stopWaiting(): void {
    this.#waiting?.abort()
  }

  /** Signals that the results are no longer used. The node may then evict the cached records. */
  idle(): void {
    this.#foundLease.resize(0)
    this.#cacheLease.cache(() => this.#clearCache())
  }

  close(): void {
    this.#foundLease.resize(0)
    this.#clearCache()
  }

  #clearCache(): void {
    this.#cached = EMPTY_RANGE
    this.#cacheLease.resize(0)
  }

  #waitForMemory(lease: ReadLease): Promise<boolean> {
    this.#waiting = new AbortController()
    return lease.waitForRoom(this.#waiting.signal)
  }
}

/**
 * Returns an error handler that ignores the error if the read has already found records (`count` > 0). The next read starts at the failing
 * position and reports the error.
 */
function ignoreIfPartial(count: number): (error: unknown) => undefined {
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
