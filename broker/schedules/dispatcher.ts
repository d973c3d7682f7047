/** Assigns the due records of one shard to the lanes of their partitions, in due order. */
import { topicById } from '../../controller/metadata/lookup.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Broker } from '../broker.ts'
import { ledPartition, partitionOf } from '../records/new-records.ts'
import { Alarm } from './alarm.ts'
import { type DueRecord, Lane, type LaneHost } from './lane.ts'
import type { PendingRecords } from './pending-records.ts'
import type { Move } from './schedule-records.ts'

/** Records that are read and assigned together. */
const DISPATCH_MAX = 1000

/** Beyond this number of lanes, idle ones are dropped. */
const IDLE_LANES_MAX = 1000

/** The retry interval for records that their topic rejects. Its settings may be changed to accept them. */
const REFUSED_RETRY_MS = 60_000

/** The retry interval while the controller cannot confirm whether a topic exists. */
const UNKNOWN_TOPIC_RETRY_MS = 1000

/** Due records that are retried together. */
interface Retry {
  readonly atMs: number
  readonly offsets: number[]
}

type Host = LaneHost & { nowMs(): number }

export class Dispatcher {
  readonly #broker: Broker
  readonly #host: Host
  readonly #pending: PendingRecords
  readonly #onError: (error: TidemarkError) => void
  readonly #alarm: Alarm
  readonly #lanes = new Map<string, Lane>()
  #refused: Retry | undefined
  /** Later records of these topics are held too, even if the topic has become known, so that they do not overtake. */
  #held: (Retry & { readonly topicIds: Set<string> }) | undefined
  /** Records whose retry time has come. They are dispatched before any other. */
  #retrying: number[] = []
  #isDispatching = false
  /** Spreads the records without a key. */
  #turn = 0

  /** `onError`: the log could not be read. */
  constructor(broker: Broker, host: Host, pending: PendingRecords, onError: (error: TidemarkError) => void) {
    this.#broker = broker
    this.#host = host
    this.#pending = pending
    this.#onError = onError
    this.#alarm = new Alarm(
      broker.runtime.timers,
      () => host.nowMs(),
      () => this.wake(),
    )
  }

  /** Repeats the open moves of the previous leader before any new one. */
  start(moves: ReadonlyMap<number, Move>): void {
    for (const [offset, move] of moves) this.#lane(move.topicId, move.partition).resume(offset, move)
    this.wake()
  }

  /** Dispatches the records that are due, or sets the alarm for the next one. */
  wake(): void {
    if (this.#isDispatching || this.#host.isClosed) return
    const times = [this.#pending.nextDueMs, this.#refused?.atMs, this.#held?.atMs].filter((ms) => ms !== undefined)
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

  close(): void {
    this.#alarm.cancel()
    this.#lanes.clear()
  }

  #nextOffsets(): number[] {
    const nowMs = this.#host.nowMs()
    if (this.#held !== undefined && this.#held.atMs <= nowMs) {
      this.#retrying = this.#held.offsets.concat(this.#retrying)
      this.#held = undefined
    }
    if (this.#refused !== undefined && this.#refused.atMs <= nowMs) {
      this.#retrying = this.#retrying.concat(this.#refused.offsets)
      this.#refused = undefined
    }
    return this.#retrying.length > 0 ? this.#retrying.splice(0, DISPATCH_MAX) : this.#pending.takeDue(nowMs, DISPATCH_MAX)
  }

  async #dispatch(offsets: readonly number[]): Promise<void> {
    for (let done = 0; done < offsets.length; ) {
      const { records, count } = await this.#host.readFirst(offsets.slice(done))
      await this.#assign(records)
      done += count
    }
  }

  async #assign(records: readonly DueRecord[]): Promise<void> {
    const { view, catchUp } = this.#broker
    const turn = ++this.#turn
    // The metadata of a new leader may not have the topic yet.
    const isCurrent = records.every(({ topicId }) => view.image.topicNamesById.has(topicId)) || (await catchUp.present())
    const assigned = new Map<string, { readonly topicId: string; readonly partition: number; readonly offsets: number[] }>()
    for (const record of records) {
      const { topicId, offset } = record
      const topic = topicById(view.image, topicId)
      if ((topic === undefined && !isCurrent) || this.#held?.topicIds.has(topicId) === true) {
        this.#hold(record)
        continue
      }
      // Any lane drops the records of a deleted topic.
      const partition = topic === undefined ? 0 : partitionOf(topic, record, () => ledPartition(topic, turn))
      const group = assigned.get(laneName(topicId, partition))
      if (group === undefined) assigned.set(laneName(topicId, partition), { topicId, partition, offsets: [offset] })
      else group.offsets.push(offset)
    }
    for (const group of assigned.values()) this.#lane(group.topicId, group.partition).add(group.offsets)
  }

  #hold({ topicId, offset }: DueRecord): void {
    this.#held ??= { atMs: this.#host.nowMs() + UNKNOWN_TOPIC_RETRY_MS, offsets: [], topicIds: new Set() }
    this.#held.offsets.push(offset)
    this.#held.topicIds.add(topicId)
  }

  #retryRefused(offset: number): void {
    this.#refused ??= { atMs: this.#host.nowMs() + REFUSED_RETRY_MS, offsets: [] }
    this.#refused.offsets.push(offset)
    this.wake()
  }

  #lane(topicId: string, partition: number): Lane {
    const name = laneName(topicId, partition)
    let lane = this.#lanes.get(name)
    if (lane === undefined) {
      if (this.#lanes.size >= IDLE_LANES_MAX) for (const [other, { isIdle }] of this.#lanes) if (isIdle) this.#lanes.delete(other)
      lane = new Lane(this.#broker, this.#host, { topicId, partition }, (offset) => this.#retryRefused(offset))
      this.#lanes.set(name, lane)
    }
    return lane
  }
}

function laneName(topicId: string, partition: number): string {
  return `${topicId} ${partition}`
}
