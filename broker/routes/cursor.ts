/** Reads one source partition of a route on the partition's leader, and turns its matching records into copies. */
import type { StoredRoute } from '../../controller/metadata/routes.ts'
import { codecOf, readAttributes } from '../../protocol/records/batch-header.ts'
import type { RecordView } from '../../protocol/records/batch-reader.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { isForOtherGroup } from '../../protocol/jobs/dead-letters.ts'
import { totalBytes } from '../../protocol/bytes/buffers.ts'
import { countOffsets } from '../../protocol/records/offset-gaps.ts'
import { isCompacted } from '../../protocol/settings/topic-config.ts'
import type { ReadLease } from '../limits/read-memory.ts'
import { READ_STEP_BYTES } from '../partitions/log-reads.ts'
import type { Partition } from '../partitions/partition.ts'
import { type DecodingFilter, inPartition } from '../records/decoding-filter.ts'
import { notAvailable } from '../records/read-batches.ts'
import { readRecords } from '../records/read-records.ts'
import type { NewRecord, TopicWriter } from '../records/topic-writer.ts'
import type { CopiedKeys } from './copied-keys.ts'
import { refusalIfPacked } from './copy-batches.ts'
import { originPrefix, withOrigin } from './origin.ts'
import type { Position } from './position.ts'
import type { ReserveRoom } from './target-room.ts'

/** The copies for one transaction, and the means to collect them. */
export interface Round {
  readonly route: StoredRoute
  readonly filter: DecodingFilter
  /** Set if the route deletes the keys that no longer match. */
  readonly copiedKeys: CopiedKeys | undefined
  readonly writer: TopicWriter
  /** Set if the target has a backlog limit. */
  readonly reserveRoom: ReserveRoom | undefined
  readonly targetPartitionCount: number
  readonly nowMs: number
  /** The read memory that `copies` is charged to. */
  readonly lease: ReadLease
  readonly copies: NewRecord[]
  /** How many more bytes the round may read. */
  remainingBytes: number
  /** Whether the original of a copy may be compressed. */
  isCompressed: boolean
}

interface Selection {
  /** The copies, and the tombstones for keys that no longer match. */
  readonly accepted: readonly NewRecord[]
  readonly copied: number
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
  #originPrefix: Buffer | undefined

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
   * Rejects at a record that the target refuses or the filter cannot decode yet, which is then the next record to read.
   */
  async read(round: Round): Promise<boolean> {
    const { lease, copies } = round
    this.#skipDeleted()
    if (!this.hasUnread) return true
    const [from, bytesBefore] = [this.position.offset, lease.bytes]
    const settledBelow = this.#settledBelow()
    const { records, nextOffset, batches } = await this.#decode(round)
    round.remainingBytes -= lease.bytes - bytesBefore
    const { accepted, copied, filtered, refused } = await this.#select(round, records)
    if (accepted.length === 0) lease.resize(bytesBefore)
    else round.isCompressed ||= batches.some((batch) => codecOf(readAttributes(batch)) !== 0)
    for (const copy of accepted) copies.push(copy)
    const upTo = refused?.offset ?? nextOffset
    const lost = this.#countExpired(records, Math.max(from, settledBelow), upTo)
    const { position } = this
    this.#advance(upTo, {
      copied: position.copied + copied,
      filtered: position.filtered + filtered,
      lost: position.lost + lost,
      settledBelow: isCompacted(this.partition.config) ? Math.max(settledBelow, upTo) : 0,
    })
    if (refused === undefined) return nextOffset > from
    throw refused.error
  }

  /** Applies the filter, and stops at the first record that it cannot decode yet or whose copy the target would refuse. */
  async #select(round: Round, records: readonly RecordView[]): Promise<Selection> {
    const { filter, copiedKeys, writer } = round
    const { name } = this.partition
    const { requiresSchema } = writer
    const accepted: NewRecord[] = []
    let [copied, filtered] = [0, 0]
    // An iterator that lives across an `await` allocates an object for every record.
    for (let at = 0; at < records.length; at++) {
      const record = records[at] as RecordView
      const { key, offset } = record
      if (isForOtherGroup(record, round.route.name)) {
        filtered++
        continue
      }
      const isMatch = filter.test(record) ?? (await filter.decide(record, records))
      if (typeof isMatch !== 'boolean') return { accepted, copied, filtered, refused: { offset, error: inPartition(name, isMatch) } }
      if (isMatch || (key !== null && copiedKeys?.has(key) === true)) {
        // A tombstone for a record that does not match must not reveal its headers.
        const copy = this.#copyOf(round, isMatch ? record : { ...record, value: null, headers: [] })
        const unpacked = writer.refusalOf(copy)
        const error =
          (unpacked && (await refusalIfPacked(writer, copy, unpacked))) ??
          (requiresSchema ? await writer.schemaRefusalOf(copy) : undefined) ??
          round.reserveRoom?.(copy)
        if (error !== undefined) {
          const message = `the target refuses the record at offset ${offset} of ${name}: ${error.message}`
          return { accepted, copied, filtered, refused: { offset, error: new TidemarkError(error.code, message) } }
        }
        const untracked = key !== null && copy.value !== null ? copiedKeys?.add(key) : undefined
        if (untracked !== undefined) return { accepted, copied, filtered, refused: { offset, error: untracked } }
        accepted.push(copy)
      }
      if (isMatch) copied++
      else filtered++
    }
    return { accepted, copied, filtered }
  }

  #advance(offset: number, counts: Partial<Position>): void {
    if (offset > this.position.offset) this.position = { ...this.position, ...counts, offset, leaderEpoch: this.leaderEpoch }
  }

  /** Moves past the records that retention or a deletion has removed, and counts them as lost. */
  #skipDeleted(): void {
    const { logStartOffset } = this.partition.records
    this.#advance(logStartOffset, { lost: this.position.lost + countOffsets(this.partition.gaps, this.position.offset, logStartOffset) })
  }

  /** See `Position.settledBelow`. After a failover, the new leader may still have records that the former one had removed. */
  #settledBelow(): number {
    const { appliedBelow } = this.partition.log.compactor
    return this.position.copied === 0 ? appliedBelow : Math.min(this.position.settledBelow, appliedBelow)
  }

  /** If compaction has removed tombstones in `[from, upTo)`, the number of offsets without a record where they may have been. */
  #countExpired(records: readonly RecordView[], from: number, upTo: number): number {
    const end = Math.min(upTo, this.partition.log.compactor.expiredBelow)
    if (end <= from) return 0
    // The log's own gaps can be the result of compaction.
    return (
      countOffsets(this.partition.archiveState?.gaps, from, end) - records.filter(({ offset }) => offset >= from && offset < end).length
    )
  }

  async #decode(round: Round): ReturnType<typeof readRecords> {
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
    return {
      key,
      value,
      headers: withOrigin(headers, (this.#originPrefix ??= originPrefix(route.source, partition)), offset),
      // Kafka producers can send -1, which means that the record has no timestamp.
      timestampMs: timestampMs < 0 ? nowMs : timestampMs,
      partition: key === null ? partition % targetPartitionCount : undefined,
    }
  }
}
