/**
 * The delayed records and schedules of one partition of `__scheduled`, for one leader epoch on this node. Appends records, cancellations
 * and moves to the partition's log. `dispatcher.ts` delivers the records that are due.
 *
 * Only an index is in memory (`pending-records.ts`). If the index may differ from the log, for example after a write was rolled back, the
 * shard is closed and a new one replays the log.
 */
import type { ProducerStamp } from '../../protocol/records/batch-builder.ts'
import { sequenceAfter } from '../../protocol/records/batch-header.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { type EncodedRecord, PartitionShardLog } from '../coordinator/shard-log.ts'
import type { NodeServices } from '../membership/services.ts'
import type { Partition } from '../partitions/partition.ts'
import { type FoundRecords, RecordReader } from '../queues/leader/record-reader.ts'
import { WINDOW_BYTES } from '../records/decode-records.ts'
import type { Marker } from '../transactions/markers.ts'
import { type DelayStatus, Dispatcher } from './dispatcher.ts'
import type { Position } from './due-index.ts'
import type { DueRecord, FirstRecords, MoverHost, PartitionMoverDeps } from './partition-mover.ts'
import type { PendingEntry, PendingRecords } from './pending-records.ts'
import { decodeKey, decodeWaiting, encodeMove, encodeStaged, encodeWaiting, type Move, moveKey, waitingKey } from './schedule-records.ts'
import { ScheduleReplay } from './schedule-replay.ts'
import type { ScheduleRunnerDeps } from './schedule-runner.ts'
import { type RunnerHost, ScheduleRunner } from './schedule-runner.ts'
import type { WaitingRecord } from './waiting-record.ts'
import { PENDING_MAX, PENDING_RECORD_BYTES } from './shard-limits.ts'
import { type StagedBatch, StagedBatches, type StagedBatchesDeps } from './staged-batches.ts'

export type ScheduleShardDeps = Pick<NodeServices, 'readMemory' | 'stateMemory'> &
  ScheduleRunnerDeps &
  PartitionMoverDeps &
  StagedBatchesDeps

/**
 * The maximum number of delayed records per batch in `__scheduled`. Batches are small because reading one record reads its whole batch. The
 * log deduplicates only a producer's last few batches, so the limit must be high enough for one request to fit into those.
 */
export const BATCH_RECORDS = 64

/** Backoff between attempts to append the tombstones for a delivered batch. */
const END_BACKOFF_MS = 100

const POLL_MS = 20
const WAIT_MAX_MS = 5000

export interface TimedRecord extends WaitingRecord {
  readonly dueMs: number
}

interface ActiveShard {
  readonly pending: PendingRecords
  readonly staged: StagedBatches
  readonly dispatcher: Dispatcher
}

export class ScheduleShard implements MoverHost, RunnerHost {
  readonly partition: Partition
  readonly leaderEpoch: number
  /** Resolves when the log has been replayed, or with the error that prevented it. */
  readonly loaded: Promise<TidemarkError | undefined>
  readonly recurring: ScheduleRunner
  /** Returns the current time, in milliseconds since 1970. */
  readonly nowMs: () => number
  readonly #broker: ScheduleShardDeps
  readonly #onFailure: (error: TidemarkError) => void
  readonly #log: PartitionShardLog
  /** Undefined while the log is being replayed, and after the shard is closed. */
  #active: ActiveShard | undefined
  readonly #sleepers = new Set<() => void>()
  #closed: TidemarkError | undefined

  /** `nowMs` returns milliseconds since 1970. `onFailure` is called when the log must be replayed again, and has to close the shard. */
  constructor(broker: ScheduleShardDeps, partition: Partition, nowMs: () => number, onFailure: (error: TidemarkError) => void) {
    this.partition = partition
    this.leaderEpoch = partition.leaderEpoch
    this.#broker = broker
    this.nowMs = nowMs
    this.#onFailure = onFailure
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

  /** The number of records that are not due yet. */
  get waitingCount(): number {
    return this.#active?.pending.waitingCount ?? 0
  }

  /** The number of records that are due, but have not been written to their topic yet. */
  get dueCount(): number {
    return this.#active?.pending.dueCount ?? 0
  }

  /** The number of records of open transactions. */
  get stagedCount(): number {
    return this.#active?.pending.stagedCount ?? 0
  }

  /** The number of records that count towards the limit. */
  get recordCount(): number {
    return this.stagedCount + this.waitingCount + this.dueCount
  }

  get memoryBytes(): number {
    return this.recordCount * PENDING_RECORD_BYTES + this.recurring.memoryBytes
  }

  /** The earliest due time of the undelivered records. Infinity if there is none. */
  get earliestDueMs(): number {
    const { restorableTopics } = this.#broker.view.image
    return this.#active?.pending.earliestDueMs((topicId) => restorableTopics.has(topicId)) ?? Number.POSITIVE_INFINITY
  }

  get blockedTopics(): DelayStatus[] {
    return this.#active?.dispatcher.blockedTopics ?? []
  }

  /** When the next delayed record or schedule is due. Infinity if there is none. */
  get nextDueMs(): number {
    return Math.min(this.#active?.pending.nextDueMs ?? Number.POSITIVE_INFINITY, this.recurring.nextRunMs)
  }

  /** Whether the shard is loading, or writing due records to their topics. */
  get isBusy(): boolean {
    return this.#active?.dispatcher.isBusy ?? true
  }

  /** Sets the alarms again after the test clock has advanced. */
  clockAdvanced(): void {
    this.#active?.dispatcher.clockAdvanced()
    this.recurring.clockAdvanced()
  }

  /** Stores records, and resolves with their due times when they are committed. With a `producer`, retries are deduplicated. */
  async store(records: readonly TimedRecord[], producer: ProducerStamp | undefined): Promise<number[]> {
    const pending = this.checkActive()
    this.#checkRoom(records.length, producer)
    const ordered = pending.inSendOrder(records, this.nowMs())
    const added: PendingEntry[] = []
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
        // Reload the shard if earlier batches of this request were appended. They are in the log, but would otherwise never be added to the
        // index.
        if (added.length > 0) this.#fail(TidemarkError.from(error))
        throw error
      }
      const isDuplicate = endOffset !== baseOffset + batch.length
      if (!isDuplicate) for (const [at, record] of batch.entries()) added.push(pending.register(record, record.dueMs, baseOffset + at))
      for (const { dueMs } of isDuplicate ? records.slice(from, from + BATCH_RECORDS) : batch) dueTimes.push(dueMs)
    }
    await this.#addWhenCommitted(added, endOffset)
    return dueTimes
  }

  /** Stores the records of a transaction. Resolves with their due times and the offsets of their batches, when they are committed. */
  async stage(records: readonly TimedRecord[], owner: Omit<StagedBatch, 'offset' | 'entries'>) {
    const { pending, staged } = this.#activeShard()
    this.#checkRoom(records.length, undefined)
    const ordered = pending.inSendOrder(records, this.nowMs())
    const batches: number[] = []
    for (let from = 0; from < records.length; from += BATCH_RECORDS) {
      const batch = ordered.slice(from, from + BATCH_RECORDS)
      const offset = this.partition.log.logEndOffset
      const encoded = batch.map((record, at) => encodeWaiting(offset + 1 + at, record.dueMs, record))
      this.#log.append([encodeStaged(offset, { ...owner, recordCount: batch.length }), ...encoded])
      staged.add({ ...owner, offset, entries: batch.map((record, at) => pending.stage(record, record.dueMs, offset + 1 + at)) })
      batches.push(offset)
      // Watch each batch, because the shard must be reloaded after a rollback even if a later append throws.
      this.#committed(this.partition.log.logEndOffset).catch(() => {})
    }
    await this.#committed(this.partition.log.logEndOffset)
    return { dueMs: ordered.map(({ dueMs }) => dueMs), batches }
  }

  applyMarker(batch: number, marker: Marker): Promise<void> {
    return this.#activeShard().staged.applyMarker(batch, marker)
  }

  /** Call this before a lookup; see `StagedBatches.settle`. */
  settle(topicId: string | undefined): Promise<void> {
    return this.#activeShard().staged.settle(topicId)
  }

  /** A retry of stored records is not refused, because the refusal would report that they were not stored. */
  #checkRoom(addedCount: number, producer: ProducerStamp | undefined): void {
    const firstBatch = producer && { ...producer, producerId: producer.id, recordCount: Math.min(addedCount, BATCH_RECORDS) }
    if (firstBatch !== undefined && this.partition.log.isDuplicate(firstBatch)) return
    const count = this.recordCount
    if (count + addedCount > PENDING_MAX) {
      const message = `cannot store more delayed records: ${this.partition.name} is full, with ${count} undelivered records`
      throw new TidemarkError('LIMIT_EXCEEDED', message, { outcome: 'failed' })
    }
    this.#broker.stateMemory.checkNew('store more delayed records', addedCount * PENDING_RECORD_BYTES)
  }

  /** Returns the index of pending records. Throws a retriable error while the log is being replayed, and after the shard is closed. */
  checkActive(): PendingRecords {
    return this.#activeShard().pending
  }

  #activeShard(): ActiveShard {
    if (this.#closed !== undefined) throw this.#closed
    if (this.#active !== undefined) return this.#active
    throw new TidemarkError(
      'COORDINATOR_LOAD_IN_PROGRESS',
      'this node is still loading the delayed records and schedules of a partition that it now leads',
      {
        retryAfterMs: 50,
        outcome: 'failed',
      },
    )
  }

  writeSchedule(state: EncodedRecord, run: TimedRecord | undefined): Promise<void> {
    const pending = this.checkActive()
    const offset = this.partition.log.logEndOffset
    if (run === undefined) return this.#committed(this.#log.append([state]))
    const endOffset = this.#log.append([encodeWaiting(offset, run.dueMs, run), state])
    return this.#addWhenCommitted([pending.register(run, run.dueMs, offset)], endOffset)
  }

  /**
   * Cancels records, which must be pending and not yet being delivered. Resolves when all cancellations are committed, including those of
   * an earlier attempt.
   *
   * Cancellations and the start of a delivery are decided synchronously and appended to the same log, so every later leader agrees on which
   * came first.
   */
  async cancel(records: readonly Position[]): Promise<void> {
    const pending = this.checkActive()
    if (records.length > 0) this.#log.append(records.map((record) => ({ key: waitingKey(record), value: null })))
    for (const record of records) pending.remove(record)
    await this.#committed(this.partition.log.logEndOffset)
  }

  /** Writes a record to its topic before its due time. Resolves only after that, because another leader would not know of this request. */
  async deliverEarly(record: Position): Promise<void> {
    this.#active?.dispatcher.dispatchEarly(record)
    const problem = 'the topic has not accepted the delayed record yet; `tidemark cluster health` shows why'
    await this.#waitWhile(() => this.checkActive().has(record), problem)
  }

  /**
   * Returns the offset below which a preview of the topic is final. It waits for the open transactions, whose records would otherwise
   * appear below that offset later.
   */
  async previewEnd(topicId: string): Promise<number> {
    const { highWatermark } = this.partition
    const problem = 'an open transaction has delayed records for the topic; `tidemark transaction list` shows it'
    await this.#waitWhile(() => this.#activeShard().staged.hasBelow(topicId, highWatermark), problem)
    return highWatermark
  }

  async #waitWhile(isWaiting: () => boolean, problem: string): Promise<void> {
    for (let waitedMs = 0; isWaiting(); waitedMs += POLL_MS) {
      if (waitedMs >= WAIT_MAX_MS) throw new TidemarkError('BUSY', problem)
      await this.pause(POLL_MS)
    }
  }

  async readFirst(offsets: readonly number[]): Promise<FirstRecords> {
    const { records, upTo } = await this.#find(offsets.toSorted((a, b) => a - b))
    const unread = offsets.findIndex((offset) => offset >= upTo)
    if (unread === 0) return this.readFirst(offsets.slice(0, Math.ceil(offsets.length / 8)))
    const count = unread < 0 ? offsets.length : unread
    return { records: this.#dueRecords(offsets.slice(0, count), records), count }
  }

  /** Reads the records at `offsets` from the log, waiting for read memory as long as necessary. */
  async #find(offsets: readonly number[]): Promise<FoundRecords> {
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

  #dueRecords(offsets: readonly number[], found: FoundRecords['records']): DueRecord[] {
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
    const tombstones: EncodedRecord[] = [moveKey(moveOffset), ...records.map(waitingKey)].map((key) => ({ key, value: null }))
    while (!this.isClosed) {
      try {
        // Do not wait for the tombstones to be committed. If the commit fails, the shard is reloaded and the batch's delivery is repeated.
        this.#committed(this.#log.append(tombstones)).catch(() => {})
        this.#active?.pending.endMove(moveOffset, records)
        return
      } catch (error) {
        if (!TidemarkError.from(error).retriable) this.#fail(TidemarkError.from(error))
        await this.pause(END_BACKOFF_MS)
      }
    }
  }

  pause(ms: number): Promise<void> {
    return new Promise((resolve) => {
      const wake = (): void => {
        this.#sleepers.delete(wake)
        timer.cancel()
        resolve()
      }
      const timer = this.#broker.runtime.timers.after(this.isClosed ? 0 : ms, wake)
      this.#sleepers.add(wake)
    })
  }

  close(reason: TidemarkError): void {
    this.#closed ??= reason
    this.#active?.dispatcher.close()
    this.#active?.staged.close()
    this.recurring.close()
    for (const wake of [...this.#sleepers]) wake()
    this.#active = undefined
  }

  async #load(): Promise<void> {
    const replay = new ScheduleReplay()
    await this.#log.replay(
      (key, value) => replay.apply(key, value),
      () => this.isClosed,
    )
    await this.#broker.time.whenKnown(this.#broker.runtime.clock.monotonic())
    if (this.isClosed) return
    const { pending, staged: inherited, moves, schedules } = replay.finish()
    const dispatcher = new Dispatcher(this.#broker, this, pending, (error) => this.#fail(error))
    const staged = new StagedBatches(
      this.#broker,
      {
        endOffset: () => this.partition.log.logEndOffset,
        append: (records) => this.#committed(this.#log.append(records)),
        released: () => dispatcher.wake(),
      },
      pending,
    )
    for (const batch of inherited) staged.add(batch)
    this.#active = { pending, staged, dispatcher }
    this.recurring.start(schedules)
    dispatcher.start(moves)
  }

  async #addWhenCommitted(entries: readonly PendingEntry[], endOffset: number): Promise<void> {
    await this.#committed(endOffset)
    for (const entry of entries) this.#active?.pending.add(entry)
    this.#active?.dispatcher.wake()
  }

  #committed(endOffset: number): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#log.whenCommitted(endOffset, (error) => {
        if (error === undefined) resolve()
        else {
          this.#fail(error)
          reject(error)
        }
      })
    })
  }

  #fail(error: TidemarkError): void {
    if (!this.isClosed) this.#onFailure(error)
  }
}
