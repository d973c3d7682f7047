/**
 * Dispatches the delayed records of one `__scheduled` partition as they become due, earliest first. Each record goes to the
 * `PartitionMover` that writes to its target partition.
 */
import { topicById } from '../../controller/metadata/lookup.ts'
import { isRestorable } from '../../controller/metadata/removed-topics.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { partitionOf, pickAvailablePartition } from '../records/new-records.ts'
import { Alarm } from './alarm.ts'
import { DueCache } from './due-cache.ts'
import type { Position } from './due-index.ts'
import type { PartitionMoverDeps } from './partition-mover.ts'
import { type DeliveryFailure, type DueRecord, type MoverHost, PartitionMover } from './partition-mover.ts'
import type { PendingRecords } from './pending-records.ts'
import type { Move } from './schedule-records.ts'

/** The limits of one pass over the log. A longer pass reads fewer batches repeatedly, but delays its first records. */
const PASS_RECORDS_MAX = 20_000
const PASS_BYTES_MAX = 32 * 1024 * 1024

/** The maximum number of records that are assigned together. Those without a key go to the same partition. */
const ASSIGN_MAX = 1000

/** When there are this many `PartitionMover` instances, the idle ones are dropped. */
const IDLE_MOVERS_MAX = 1000

/**
 * The retry interval for records that their target topic rejects. They are retried because an operator may change the topic's settings to
 * accept them.
 */
const REJECTED_RETRY_MS = 60_000

/** The retry interval while the controller cannot confirm whether a topic exists. */
const UNKNOWN_TOPIC_RETRY_MS = 1000

/** Due records that are retried together. */
interface Retry {
  readonly atMs: number
  readonly offsets: number[]
}

/** A topic to which a due record cannot be written. */
export interface DelayStatus {
  readonly topic: string
  readonly error: string
}

/** The fields that select a record's target partition. */
type Destination = Pick<DueRecord, 'offset' | 'topicId' | 'partition' | 'key'>

type Host = MoverHost & { nowMs(): number }

export class Dispatcher {
  readonly #broker: PartitionMoverDeps
  readonly #host: Host
  readonly #pending: PendingRecords
  readonly #onError: (error: TidemarkError) => void
  readonly #alarm: Alarm
  readonly #cache: DueCache
  readonly #movers = new Map<string, PartitionMover>()
  #rejected: Retry | undefined
  /** The record that each topic has rejected last, by topic id. It stands for the others, which are retried together with it. */
  readonly #lastRejected = new Map<string, DeliveryFailure & Position>()
  /**
   * Records that are held back because their topic could not be looked up, or may be undeleted. Until the retry, later records of these
   * topics are held too, even if the topic has become known, so that they are not delivered out of order.
   */
  #held: { readonly atMs: number; readonly byTopicId: Map<string, number[]> } | undefined
  /** The offsets of records whose retry is due. They are dispatched before any others. */
  #retrying: number[] = []
  #isDispatching = false
  /** Round-robin counter for records without a key. */
  #roundRobin = 0

  /** `onError` is called if the log cannot be read. */
  constructor(broker: PartitionMoverDeps, host: Host, pending: PendingRecords, onError: (error: TidemarkError) => void) {
    this.#broker = broker
    this.#host = host
    this.#pending = pending
    this.#onError = onError
    this.#cache = new DueCache({ log: host, memory: broker.readMemory, upcoming: (count) => this.#upcoming(count) })
    this.#alarm = new Alarm(
      broker.runtime.timers,
      () => host.nowMs(),
      () => this.wake(),
    )
  }

  /**
   * Starts dispatching. `moves` are the batches that the previous leader began to deliver but did not finish. They are repeated before new
   * batches for the same partition.
   */
  start(moves: ReadonlyMap<number, Move>): void {
    for (const [offset, move] of moves) this.#mover(move.topicId, move.partition).resume(offset, move)
    this.wake()
  }

  /** Dispatches the records that are due, or sets the alarm for the next one. */
  wake(): void {
    if (this.#isDispatching || this.#host.isClosed) return
    const times = [this.#pending.nextDueMs, this.#rejected?.atMs, this.#held?.atMs].filter((ms) => ms !== undefined)
    const nextMs = this.#retrying.length > 0 ? 0 : Math.min(...times)
    if (nextMs > this.#host.nowMs()) {
      if (times.length > 0) this.#alarm.set(nextMs)
      return
    }
    this.#isDispatching = true
    void this.#dispatch(this.#nextOffsets())
      .catch((error: unknown) => this.#onError(TidemarkError.from(error)))
      .finally(() => {
        this.#isDispatching = false
        this.wake()
      })
  }

  /** Dispatches a waiting record before its due time. */
  dispatchEarly(record: Position): void {
    if (this.#pending.takeEarly(record)) this.#retrying.push(record.offset)
    this.wake()
  }

  get isBusy(): boolean {
    return this.#isDispatching || this.#movers.values().some(({ isIdle }) => !isIdle)
  }

  /** Omits deleted topics, whose records are dropped, or held for an undeletion. */
  get blockedTopics(): DelayStatus[] {
    this.#forgetSettled()
    const failures = [...this.#lastRejected.values(), ...this.#movers.values().flatMap(({ failure }) => (failure ? [failure] : []))]
    return failures.flatMap(({ topicId, message }) => {
      const topic = this.#broker.view.image.topicNamesById.get(topicId)
      return topic === undefined ? [] : [{ topic, error: message }]
    })
  }

  clockAdvanced(): void {
    this.#alarm.cancel()
    this.wake()
  }

  close(): void {
    this.#alarm.cancel()
    this.#movers.clear()
    this.#cache.close()
  }

  #nextOffsets(): number[] {
    const nowMs = this.#host.nowMs()
    if (this.#held !== undefined && this.#held.atMs <= nowMs) {
      const { kept, released = [] } = Object.groupBy(this.#held.byTopicId, ([id]) => (this.#isRestorable(id) ? 'kept' : 'released'))
      this.#retrying = released.flatMap(([, offsets]) => offsets).concat(this.#retrying)
      this.#held = kept && { atMs: nowMs + UNKNOWN_TOPIC_RETRY_MS, byTopicId: new Map(kept) }
    }
    if (this.#rejected !== undefined && this.#rejected.atMs <= nowMs) {
      this.#retrying = this.#retrying.concat(this.#rejected.offsets)
      this.#rejected = undefined
      this.#forgetSettled()
    }
    const count = Math.min(PASS_RECORDS_MAX, Math.ceil(PASS_BYTES_MAX / this.#cache.recordBytes))
    return this.#retrying.length > 0 ? this.#retrying.splice(0, count) : this.#pending.takeDue(nowMs, count)
  }

  async #dispatch(offsets: readonly number[]): Promise<void> {
    const found = new Map<number, Destination>()
    // The key is copied, because it shares its buffer with the value.
    for await (const records of this.#cache.scan(offsets))
      for (const { offset, topicId, partition, key } of records)
        found.set(offset, { offset, topicId, partition, key: key && Buffer.from(key) })
    for (let at = 0; at < offsets.length && !this.#host.isClosed; at += ASSIGN_MAX)
      await this.#assign(offsets.slice(at, at + ASSIGN_MAX).flatMap((offset) => found.get(offset) ?? []))
  }

  /** The next records of the target partitions, in equal shares. */
  #upcoming(count: number): number[] {
    const movers = [...this.#movers.values()].filter(({ isIdle }) => !isIdle)
    return movers.flatMap((mover) => mover.upcoming(Math.floor(count / movers.length)))
  }

  async #assign(records: readonly Destination[]): Promise<void> {
    const { view, catchUp } = this.#broker
    const roundRobin = ++this.#roundRobin
    // Refresh the metadata if a topic is unknown, because a new shard leader may not have received the topic yet.
    const isCurrent = records.every(({ topicId }) => view.image.topicNamesById.has(topicId)) || (await catchUp.sync())
    const assigned = new Map<string, { readonly topicId: string; readonly partition: number; readonly offsets: number[] }>()
    for (const record of records) {
      const { topicId, offset } = record
      const topic = topicById(view.image, topicId)
      if ((topic === undefined && (!isCurrent || this.#isRestorable(topicId))) || this.#held?.byTopicId.has(topicId) === true) {
        this.#hold(record)
        continue
      }
      // For a deleted topic any partition number will do, because `PartitionMover` drops the records.
      const partition = topic === undefined ? 0 : partitionOf(topic, record, () => pickAvailablePartition(topic, roundRobin))
      const group = assigned.get(moverKey(topicId, partition))
      if (group === undefined) assigned.set(moverKey(topicId, partition), { topicId, partition, offsets: [offset] })
      else group.offsets.push(offset)
    }
    for (const group of assigned.values()) this.#mover(group.topicId, group.partition).add(group.offsets)
  }

  #hold({ topicId, offset }: Destination): void {
    this.#cache.delete([offset])
    this.#held ??= { atMs: this.#host.nowMs() + UNKNOWN_TOPIC_RETRY_MS, byTopicId: new Map() }
    const offsets = this.#held.byTopicId.get(topicId) ?? []
    offsets.push(offset)
    this.#held.byTopicId.set(topicId, offsets)
  }

  #isRestorable(topicId: string): boolean {
    return isRestorable(this.#broker.view.image, topicId, this.#broker.time.atLeast())
  }

  /** Forgets the rejected records that have since been delivered or cancelled. */
  #forgetSettled(): void {
    for (const [topicId, record] of this.#lastRejected) if (!this.#pending.has(record)) this.#lastRejected.delete(topicId)
  }

  #retryRejected({ topicId, offset, dueMs }: DueRecord, { message }: TidemarkError): void {
    this.#lastRejected.set(topicId, { topicId, offset, dueMs, message: `the topic rejects a record: ${message}` })
    this.#rejected ??= { atMs: this.#host.nowMs() + REJECTED_RETRY_MS, offsets: [] }
    this.#rejected.offsets.push(offset)
    this.wake()
  }

  #mover(topicId: string, partition: number): PartitionMover {
    const name = moverKey(topicId, partition)
    let mover = this.#movers.get(name)
    if (mover === undefined) {
      if (this.#movers.size >= IDLE_MOVERS_MAX) for (const [other, { isIdle }] of this.#movers) if (isIdle) this.#movers.delete(other)
      const source = { cache: this.#cache, onRejected: this.#retryRejected.bind(this) }
      mover = new PartitionMover(this.#broker, this.#host, { topicId, partition }, source)
      this.#movers.set(name, mover)
    }
    return mover
  }
}

function moverKey(topicId: string, partition: number): string {
  return `${topicId} ${partition}`
}
