/** Reads one source partition of a route on the partition's leader, and turns its matching records into copies. */
import type { StoredRoute } from '../../controller/metadata/routes.ts'
import type { RecordView } from '../../protocol/batch-reader.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Filter } from '../../protocol/filter.ts'
import { totalBytes } from '../../protocol/buffers.ts'
import { countOffsets } from '../../protocol/offset-gaps.ts'
import type { ReadLease } from '../limits/read-memory.ts'
import { READ_STEP_BYTES } from '../partitions/log-reads.ts'
import type { Partition } from '../partitions/partition.ts'
import type { Decoded } from '../records/decode-records.ts'
import { notAvailable } from '../records/read-batches.ts'
import { readRecords } from '../records/read-records.ts'
import type { NewRecord, TopicWriter } from '../records/topic-writer.ts'
import type { Position } from './position.ts'

/** The header that identifies a copy's original as `topic/partition/offset`. No decision of a node depends on it. */
export const ORIGIN_HEADER = 'tidemark-route-origin'

/** The copies for one transaction, and the means to collect them. */
export interface Round {
  readonly route: StoredRoute
  readonly filter: Filter
  readonly writer: TopicWriter
  readonly targetPartitionCount: number
  readonly nowMs: number
  /** The read memory that `copies` is charged to. */
  readonly lease: ReadLease
  readonly copies: NewRecord[]
  /** How many more bytes the round may read. */
  remainingBytes: number
}

interface Selection {
  readonly accepted: readonly NewRecord[]
  readonly filtered: number
  readonly refused?: { readonly offset: number; readonly error: TidemarkError }
}

export class Cursor {
  readonly partition: Partition
  /** The leader epoch in which the cursor was loaded. It is not valid in any other. */
  readonly leaderEpoch: number
  /** The position at the coordinator. */
  committed: Position
  /** The position after the records that have been read. */
  position: Position

  constructor(partition: Partition, leaderEpoch: number, committed: Position) {
    this.partition = partition
    this.leaderEpoch = leaderEpoch
    this.committed = committed
    this.position = committed
  }

  get hasUnread(): boolean {
    return this.position.offset < this.partition.stableOffset
  }

  /**
   * Reads the next batches, adds their copies to the round, and advances `position`. Returns false if there was no memory for a record.
   * Rejects at a record that the target refuses, which is then the next record to read.
   */
  async read(round: Round): Promise<boolean> {
    const { lease, copies } = round
    this.#skipDeleted()
    if (!this.hasUnread) return true
    const [from, bytesBefore] = [this.position.offset, lease.bytes]
    const { records, nextOffset } = await this.#decode(round)
    round.remainingBytes -= lease.bytes - bytesBefore
    const { accepted, filtered, refused } = this.#select(round, records)
    if (accepted.length === 0) lease.resize(bytesBefore)
    for (const copy of accepted) copies.push(copy)
    const counts = { copied: this.position.copied + accepted.length, filtered: this.position.filtered + filtered }
    this.#advance(refused?.offset ?? nextOffset, counts)
    if (refused === undefined) return nextOffset > from
    const message = `the target refuses the record at offset ${refused.offset} of ${this.partition.name}: ${refused.error.message}`
    throw new TidemarkError(refused.error.code, message)
  }

  /** Applies the filter, and stops at the first copy that the target would refuse. */
  #select(round: Round, records: readonly RecordView[]): Selection {
    const accepted: NewRecord[] = []
    let filtered = 0
    for (const record of records) {
      if (round.filter.matches(record)) {
        const copy = this.#copyOf(round, record)
        const error = round.writer.refusalOf(copy)
        if (error !== undefined) return { accepted, filtered, refused: { offset: record.offset, error } }
        accepted.push(copy)
      } else filtered++
    }
    return { accepted, filtered }
  }

  #advance(offset: number, counts: Partial<Position>): void {
    if (offset > this.position.offset) this.position = { ...this.position, ...counts, offset, leaderEpoch: this.leaderEpoch }
  }

  /** Moves past the records that retention or a deletion has removed, and counts them as lost. */
  #skipDeleted(): void {
    const { logStartOffset } = this.partition.records
    this.#advance(logStartOffset, { lost: this.position.lost + countOffsets(this.partition.gaps, this.position.offset, logStartOffset) })
  }

  async #decode(round: Round): Promise<Pick<Decoded, 'records' | 'nextOffset'>> {
    const { partition, position } = this
    const { lease, copies, remainingBytes: maxBytes } = round
    const step = { from: position.offset, endOffset: partition.stableOffset, stepBytes: READ_STEP_BYTES }
    partition.checkLeadership(this.leaderEpoch)
    const decoded = await readRecords(partition, lease, { ...step, maxBytes, needsFirst: copies.length === 0 }).catch((error: unknown) => {
      // Retention has just deleted the position. The next attempt counts the records as lost.
      throw TidemarkError.from(error).code === 'OFFSET_OUT_OF_RANGE' ? notAvailable(partition, step.from) : error
    })
    // Markers and aborted batches have no records, but must count too, so that a round over many of them ends.
    if (decoded.records.length === 0) round.remainingBytes -= totalBytes(decoded.batches)
    return decoded
  }

  #copyOf({ route, targetPartitionCount, nowMs }: Round, { key, value, headers, timestampMs, offset }: RecordView): NewRecord {
    const { partition } = this.partition
    const origin = Buffer.from(`${route.source}/${partition}/${offset}`)
    return {
      key,
      value,
      // Ignore case, because readers that turn record headers into HTTP headers ignore it too.
      headers: [...headers.filter(([name]) => name.toLowerCase() !== ORIGIN_HEADER), [ORIGIN_HEADER, origin]],
      // Kafka producers can send -1, which means that the record has no timestamp.
      timestampMs: timestampMs < 0 ? nowMs : timestampMs,
      partition: key === null ? partition % targetPartitionCount : undefined,
    }
  }
}
