/**
 * Merges the fetched batches of several partitions by timestamp. Decodes lazily, so that little more than the returned records is decoded.
 */
import { readLastOffset } from '../../protocol/records/batch-header.ts'
import type { RecordView } from '../../protocol/records/batch-reader.ts'
import { memoryOf, RECORD_OVERHEAD_BYTES } from '../../protocol/records/record-scanner.ts'
import type { ReadLease } from '../limits/read-memory.ts'
import { decodeRecords, WINDOW_BYTES } from './decode-records.ts'

export interface ReadRecord extends RecordView {
  readonly partition: number
}

export interface FetchedPartition {
  readonly partition: number
  readonly from: number
  readonly batches: readonly Buffer[]
}

interface Source {
  readonly partition: number
  batches: readonly Buffer[]
  /** The decoded records of the partition. `take` has already returned those before `index`. */
  records: readonly RecordView[]
  index: number
  /** The offset at which decoding resumes. `nextMs` is that record's timestamp, or undefined if the batches are exhausted. */
  nextOffset: number
  nextMs: number | undefined
}

export class RecordMerge {
  readonly #lease: ReadLease
  readonly #readsAhead: boolean
  readonly #advance: (partition: number, offset: number) => void
  #sources: Source[] = []

  /**
   * Set `readsAhead` if `take` will be called repeatedly, so that records beyond those requested are decoded in advance. `advance` is
   * called with a partition's next offset as its records are consumed.
   */
  constructor(lease: ReadLease, readsAhead: boolean, advance: (partition: number, offset: number) => void) {
    this.#lease = lease
    this.#readsAhead = readsAhead
    this.#advance = advance
  }

  get isEmpty(): boolean {
    return this.#sources.length === 0
  }

  /**
   * Discards the current records and loads newly fetched batches. `max` is the number of records that the next `take` will request. Rejects
   * if the first record of a partition cannot be read.
   */
  async load(fetched: readonly FetchedPartition[], max: number): Promise<void> {
    this.clear()
    const sources: Source[] = []
    const shareBytes = this.#windowBytes(max) / fetched.length
    for (const { partition, from, batches } of fetched) {
      const source: Source = { partition, batches, records: [], index: 0, nextOffset: from, nextMs: undefined }
      await this.#decode(source, max, shareBytes, fetched.length === 1)
      if (timestampOf(source) !== undefined) sources.push(source)
    }
    this.#sources = sources
  }

  /** Frees the memory of the records that `take` has already returned. */
  trim(): void {
    let bytes = 0
    for (const source of this.#sources) {
      source.records = source.records.slice(source.index)
      source.index = 0
      for (const record of source.records) bytes += memoryOf(record)
    }
    this.#lease.resize(bytes)
  }

  clear(): void {
    this.#sources = []
    this.#lease.resize(0)
  }

  /**
   * Returns up to `max` records in timestamp order, preserving the order within each partition. Returns fewer if they are large or memory
   * is low. Rejects with `BUSY` if there is no memory for the first record.
   */
  async take(max: number, signal: AbortSignal): Promise<ReadRecord[]> {
    const taken: ReadRecord[] = []
    for (let source = this.#earliest(); source !== undefined && taken.length < max; source = this.#earliest()) {
      const record = source.records[source.index]
      if (record !== undefined) {
        source.index++
        taken.push({ ...record, partition: source.partition })
        this.#advance(source.partition, record.offset + 1)
      } else if (taken.length === 0) {
        if (!(await this.#decodeNeeded(source, max, signal))) break
      } else {
        const leftBytes = this.#windowBytes(max) - this.#lease.bytes
        // Ignore an error here. It recurs in the next call, after the caller has received the preceding records.
        await this.#decode(source, max - taken.length, leftBytes / Math.min(2, this.#sources.length), false).catch(() => {})
        if (source.index === source.records.length) break
      }
    }
    this.#sources = this.#sources.filter((source) => timestampOf(source) !== undefined)
    return taken
  }

  /**
   * Returns how much memory decoding may use now. It includes the object overhead of `max` records, which can exceed their payload size.
   */
  #windowBytes(max: number): number {
    return this.#lease.available(WINDOW_BYTES + max * RECORD_OVERHEAD_BYTES)
  }

  #earliest(): Source | undefined {
    let earliest: Source | undefined
    let earliestMs = Number.POSITIVE_INFINITY
    for (const source of this.#sources) {
      const timestampMs = timestampOf(source)
      if (timestampMs === undefined || timestampMs >= earliestMs) continue
      earliest = source
      earliestMs = timestampMs
    }
    return earliest
  }

  /**
   * Decodes at least the next record of `source`, evicting the decoded records of other partitions if necessary. Returns false if `signal`
   * aborts.
   */
  async #decodeNeeded(source: Source, max: number, signal: AbortSignal): Promise<boolean> {
    for (;;) {
      await this.#decode(source, max, this.#windowBytes(max) / this.#sources.length, true)
      if (source.records.length > 0 || source.nextMs === undefined) return true
      for (const other of this.#sources) evictRecords(other)
      if (!(await this.#lease.waitForRoom(signal))) return false
    }
  }

  async #decode(source: Source, max: number, maxBytes: number, needsFirst: boolean): Promise<void> {
    const selection = { from: source.nextOffset, maxBytes, needsFirst, ...(!this.#readsAhead && { maxRecords: max }) }
    const { records, nextOffset, stoppedAtMs } = await decodeRecords(this.#lease, source.batches, selection)
    source.batches = source.batches.filter((batch) => readLastOffset(batch) >= selection.from)
    Object.assign(source, { records, index: 0, nextOffset, nextMs: stoppedAtMs })
    // Compaction can leave batches with no selected records; skip past them.
    if (records.length === 0 && stoppedAtMs === undefined) this.#advance(source.partition, nextOffset)
  }
}

function timestampOf({ records, index, nextMs }: Source): number | undefined {
  return records[index]?.timestampMs ?? nextMs
}

/** Drops the decoded records. Those not yet taken are decoded again later. */
function evictRecords(source: Source): void {
  const next = source.records[source.index]
  Object.assign(source, { records: [], index: 0 }, next && { nextOffset: next.offset, nextMs: next.timestampMs })
}
