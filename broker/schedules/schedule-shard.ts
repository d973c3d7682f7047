/**
 * The delayed records and schedules of one partition of `__scheduled`, while this node leads it in one epoch: appends records,
 * cancellations and moves to its log. `dispatcher.ts` delivers the records that are due.
 *
 * Only an index is in memory (`pending-records.ts`). When it is in doubt what the log has, as after a write that was taken back, the shard
 * is given up and another one reads the log.
 */
import type { ProducerStamp } from '../../protocol/batch-builder.ts'
import { sequenceAfter } from '../../protocol/batch-header.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Broker } from '../broker.ts'
import { type EncodedRecord, PartitionShardLog } from '../coordinator/shard-log.ts'
import type { Partition } from '../partitions/partition.ts'
import { type Found, RecordReader } from '../queues/record-reader.ts'
import { WINDOW_BYTES } from '../records/decode-records.ts'
import { Dispatcher } from './dispatcher.ts'
import type { IndexEntry, Position } from './due-index.ts'
import type { DueRecord, FirstRecords, LaneHost } from './lane.ts'
import type { PendingRecords } from './pending-records.ts'
import {
  decodeKey,
  decodeWaiting,
  encodeMove,
  encodeWaiting,
  type Move,
  moveKey,
  type WaitingRecord,
  waitingKey,
} from './schedule-records.ts'
import { ScheduleReplay } from './schedule-replay.ts'
import { type RunnerHost, ScheduleRunner } from './schedule-runner.ts'

/** Undelivered records in one partition. Their index takes 240 MB if they arrive in due order, and about 350 MB in random order. */
const PENDING_MAX = 10_000_000

/** Whoever reads one record reads its whole batch, so batches are small. A request has no more of them than a log recognises. */
export const BATCH_RECORDS = 64

/** Between two attempts to write what has been done. */
const END_PAUSE_MS = 100

export interface KeptRecord extends WaitingRecord {
  readonly dueMs: number
}

export class ScheduleShard implements LaneHost, RunnerHost {
  readonly partition: Partition
  readonly leaderEpoch: number
  /** Resolves when the log is read, or with why it cannot be read. */
  readonly loaded: Promise<TidemarkError | undefined>
  readonly recurring: ScheduleRunner
  /** Since 1970. */
  readonly nowMs: () => number
  readonly #broker: Broker
  readonly #broken: (error: TidemarkError) => void
  readonly #log: PartitionShardLog
  /** Undefined while the log is being read, and after the shard is closed. */
  #active: { readonly pending: PendingRecords; readonly dispatcher: Dispatcher } | undefined
  readonly #pauses = new Set<() => void>()
  #closed: TidemarkError | undefined

  /** `nowMs`: since 1970. `broken`: the log has to be read again; closes the shard. */
  constructor(broker: Broker, partition: Partition, nowMs: () => number, broken: (error: TidemarkError) => void) {
    this.partition = partition
    this.leaderEpoch = partition.leaderEpoch
    this.#broker = broker
    this.nowMs = nowMs
    this.#broken = broken
    this.#log = new PartitionShardLog(partition, broker.runtime, broker.time)
    this.recurring = new ScheduleRunner(broker, this)
    this.loaded = this.#load().then(
      () => undefined,
      (error: unknown) => TidemarkError.from(error),
    )
  }

  get isClosed(): boolean {
    return this.#closed !== undefined
  }

  /** Records that are not due yet. */
  get waitingCount(): number {
    return this.#active?.pending.waitingCount ?? 0
  }

  /** Records that are due and not written yet. */
  get dueCount(): number {
    return this.#active?.pending.dueCount ?? 0
  }

  /** Resolves with the due times when the records are committed. With a producer, records that it has sent before are not kept twice. */
  async keep(records: readonly KeptRecord[], producer: ProducerStamp | undefined): Promise<number[]> {
    const pending = this.checkActive()
    const count = pending.waitingCount + pending.dueCount
    if (count + records.length > PENDING_MAX)
      throw new TidemarkError('LIMIT_EXCEEDED', `${count} delayed records wait in ${this.partition.name}, no more are kept`, {
        outcome: 'failed',
      })
    const ordered = pending.inSendOrder(records, this.nowMs())
    const added: IndexEntry[] = []
    const dueTimes: number[] = []
    let endOffset = 0
    for (let from = 0; from < records.length; from += BATCH_RECORDS) {
      const batch = ordered.slice(from, from + BATCH_RECORDS)
      const baseOffset = this.partition.log.logEndOffset
      const stamp = producer && { ...producer, baseSequence: sequenceAfter(producer.baseSequence, from) }
      try {
        endOffset = this.#log.append(
          batch.map((record, at) => encodeWaiting(baseOffset + at, record.dueMs, record)),
          stamp,
        )
      } catch (error) {
        // The part before is in the log, and nobody would look at it.
        if (added.length > 0) this.#giveUp(TidemarkError.from(error))
        throw error
      }
      const isDuplicate = endOffset !== baseOffset + batch.length
      if (!isDuplicate) for (const [at, record] of batch.entries()) added.push(pending.register(record, record.dueMs, baseOffset + at))
      for (const { dueMs } of isDuplicate ? records.slice(from, from + BATCH_RECORDS) : batch) dueTimes.push(dueMs)
    }
    await this.#addWhenCommitted(added, endOffset)
    return dueTimes
  }

  /** Throws a retriable error while the log is being read, and after the shard is closed. */
  checkActive(): PendingRecords {
    if (this.#closed !== undefined) throw this.#closed
    if (this.#active !== undefined) return this.#active.pending
    throw new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS', 'this node is still reading the delayed records it has taken over', {
      retryAfterMs: 50,
      outcome: 'failed',
    })
  }

  writeSchedule(state: EncodedRecord, run: KeptRecord | undefined): Promise<void> {
    const pending = this.checkActive()
    const offset = this.partition.log.logEndOffset
    if (run === undefined) return this.#committed(this.#log.append([state]))
    const endOffset = this.#log.append([encodeWaiting(offset, run.dueMs, run), state])
    return this.#addWhenCommitted([pending.register(run, run.dueMs, offset)], endOffset)
  }

  /**
   * Cancels records that are pending and in no move. Cancellations and moves are decided synchronously and appended to the same log, so
   * every later leader agrees on which came first. Resolves when all cancellations are committed, including those of an earlier attempt.
   */
  async cancel(records: readonly Position[]): Promise<void> {
    const pending = this.checkActive()
    if (records.length > 0) this.#log.append(records.map((record) => ({ key: waitingKey(record), value: null })))
    for (const record of records) pending.remove(record)
    await this.#committed(this.partition.log.logEndOffset)
  }

  async read(offsets: readonly number[]): Promise<DueRecord[]> {
    const records: DueRecord[] = []
    for (let done = 0; done < offsets.length; ) {
      const first = await this.readFirst(offsets.slice(done))
      records.push(...first.records)
      done += first.count
    }
    return records
  }

  async readFirst(offsets: readonly number[]): Promise<FirstRecords> {
    const { records, upTo } = await this.#find(offsets.toSorted((a, b) => a - b))
    const unread = offsets.findIndex((offset) => offset >= upTo)
    if (unread === 0) return this.readFirst(offsets.slice(0, Math.ceil(offsets.length / 8)))
    const count = unread < 0 ? offsets.length : unread
    return { records: this.#dueRecords(offsets.slice(0, count), records), count }
  }

  /** Waits for read memory as long as necessary. */
  async #find(offsets: readonly number[]): Promise<Found> {
    const reader = new RecordReader(this.partition, this.#broker.readMemory)
    for (;;) {
      try {
        return await reader.at(offsets, WINDOW_BYTES, true)
      } catch (error) {
        if (this.isClosed || TidemarkError.from(error).code !== 'BUSY') throw error
      } finally {
        reader.close()
      }
    }
  }

  #dueRecords(offsets: readonly number[], found: Found['records']): DueRecord[] {
    return offsets.flatMap((offset) => {
      const record = found.get(offset)
      const key = record && decodeKey(record.key)
      return record === undefined || key?.kind !== 'waiting' ? [] : [{ ...decodeWaiting(record.value), offset, dueMs: key.dueMs }]
    })
  }

  isPending(record: Position): boolean {
    return this.#active?.pending.has(record) === true
  }

  async begin(move: Move): Promise<number> {
    const pending = this.checkActive()
    const offset = this.partition.log.logEndOffset
    const endOffset = this.#log.append([encodeMove(offset, move)])
    pending.beginMove(offset, move)
    await this.#committed(endOffset)
    return offset
  }

  async end(moveOffset: number, records: readonly DueRecord[]): Promise<void> {
    const ended: EncodedRecord[] = [moveKey(moveOffset), ...records.map(waitingKey)].map((key) => ({ key, value: null }))
    while (!this.isClosed) {
      try {
        // Nobody waits for the commit. If it fails, whoever reads the log repeats the move.
        this.#committed(this.#log.append(ended)).catch(() => {})
        this.#active?.pending.endMove(moveOffset, records)
        return
      } catch (error) {
        if (!TidemarkError.from(error).retriable) this.#giveUp(TidemarkError.from(error))
        await this.pause(END_PAUSE_MS)
      }
    }
  }

  pause(ms: number): Promise<void> {
    return new Promise((resolve) => {
      const over = (): void => {
        this.#pauses.delete(over)
        timer.cancel()
        resolve()
      }
      const timer = this.#broker.runtime.timers.after(this.isClosed ? 0 : ms, over)
      this.#pauses.add(over)
    })
  }

  close(reason: TidemarkError): void {
    this.#closed ??= reason
    this.#active?.dispatcher.close()
    this.recurring.close()
    for (const over of [...this.#pauses]) over()
    this.#active = undefined
  }

  async #load(): Promise<void> {
    const replay = new ScheduleReplay()
    await this.#log.replay(
      (key, value) => replay.apply(key, value),
      () => this.isClosed,
    )
    if (this.isClosed) return
    const { pending, moves, schedules } = replay.finish()
    const dispatcher = new Dispatcher(this.#broker, this, pending, (error) => this.#giveUp(error))
    this.#active = { pending, dispatcher }
    this.recurring.begin(schedules)
    dispatcher.start(moves)
  }

  async #addWhenCommitted(entries: readonly IndexEntry[], endOffset: number): Promise<void> {
    await this.#committed(endOffset)
    for (const entry of entries) this.#active?.pending.add(entry)
    this.#active?.dispatcher.wake()
  }

  #committed(endOffset: number): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#log.whenCommitted(endOffset, (error) => {
        if (error === undefined) resolve()
        else {
          this.#giveUp(error)
          reject(error)
        }
      })
    })
  }

  #giveUp(error: TidemarkError): void {
    if (!this.isClosed) this.#broken(error)
  }
}
