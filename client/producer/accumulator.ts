/**
 * The records a producer holds until they are acknowledged or have failed: batches for each partition, in order, within a bounded number of
 * bytes.
 *
 * ```
 * open batch  ->  waiting  ->  in flight (a few)  ->  settled
 * ```
 * The producer appends records to open batches, the sender takes batches out. A retriable failure puts a batch back to the front of
 * `waiting` with the sequences it has. Then nothing more is sent until everything in flight is answered: that keeps the order, and lets the
 * leader recognise copies.
 */
import { codecOf, patchProducer, readAttributes, sequenceAfter } from '../../protocol/batch-header.ts'
import { BATCH_BYTES_INITIAL, BatchBuilder, NO_PRODUCER, type ProducerStamp } from '../../protocol/batch-builder.ts'
import { readPlainRecords } from '../../protocol/batch-reader.ts'
import type { CompressionName } from '../../protocol/compression.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { createDeferred, type Deferred } from '../../runtime/deferred.ts'
import type { Timers } from '../../runtime/runtime.ts'
import type { ClusterClient, TopicInfo } from '../cluster-client.ts'
import { cancelled, untilAborted } from '../../protocol/retry.ts'
import { DelayedRecords } from './delayed-records.ts'
import { PartitionChoice, partitionRefusal } from './partition-choice.ts'
import type { SendGroup } from './send-group.ts'
import { type EncodedRecord, sizeRefusal } from './record-encoding.ts'
import type { ProducerSettings } from './settings.ts'

/** Look for queues of deleted topics only after so many new topics. */
const NEW_TOPICS_MIN = 100

/** A record in a batch, and the `send` that waits for it: it is record number `index` of `group`. */
export interface PlacedRecord {
  readonly record: EncodedRecord
  readonly group: SendGroup | undefined
  readonly index: number
}

export interface AccumulatorEvents {
  /** A queue got a record. */
  filled(): void
  /** Records failed that no `send` waits for. The partition of delayed records is -1. */
  lost(error: TidemarkError, place: Pick<ProducerBatch, 'topic' | 'partition'>, recordCount: number): void
  /** The queues of these topics are gone. Should a topic of that name return, its queues must not reuse the producer id of the old ones. */
  dropped(topics: readonly string[]): void
}

interface Flush {
  /** For each queue, the order of the first batch that this flush does not wait for. */
  readonly until: Map<PartitionQueue, number>
  readonly done: Deferred<void>
}

export class Accumulator {
  /** The room that records take until they are settled. It is taken before `append`. */
  readonly buffer: SendBuffer
  /** Queues that hold something. `append` adds to them; the sender takes out those that are idle. */
  readonly busy = new Set<PartitionQueue>()
  readonly #client: ClusterClient
  readonly #settings: ProducerSettings
  readonly #events: AccumulatorEvents
  readonly #choice: PartitionChoice
  readonly #buffers = new BatchBuffers()
  /** By topic, then by partition. A partition that was never written to has none. */
  readonly #queues = new Map<string, PartitionQueue[]>()
  /** With so many topics, those that no longer exist are dropped. */
  #crowdedAt = NEW_TOPICS_MIN
  readonly #flushes = new Set<Flush>()
  readonly #delayed: DelayedRecords

  constructor(client: ClusterClient, settings: ProducerSettings, events: AccumulatorEvents) {
    this.#client = client
    this.#settings = settings
    this.#events = events
    this.buffer = new SendBuffer(settings.bufferBytes, settings.maxBlockMs, client.runtime.timers)
    this.#choice = new PartitionChoice(client, (topic, partition) => this.#queue(topic, partition))
    this.#delayed = new DelayedRecords(client, settings, {
      settled: (bytes) => this.buffer.release(bytes),
      lost: (error, topic, recordCount) => events.lost(error, { topic, partition: -1 }, recordCount),
    })
  }

  /** Why a record cannot be sent, as far as the topic is known. */
  refusalOf(info: TopicInfo, record: EncodedRecord): TidemarkError | undefined {
    const refusal = sizeRefusal(info, record, this.#settings.compression !== 'none')
    return refusal ?? (record.partition === undefined ? undefined : partitionRefusal(info, record.partition))
  }

  /**
   * Puts a record into the open batch of its partition, or to the delayed ones. Throws `UNKNOWN_PARTITION` when it names a partition that
   * does not exist.
   */
  append(info: TopicInfo, record: EncodedRecord, group: SendGroup | undefined, index: number): void {
    if (record.due === undefined)
      this.place(info, this.queueFor(info, record), { record, group, index }, this.#client.runtime.clock.monotonic())
    else this.#delayed.add(info.name, record, record.due, group, index)
    group?.appended()
  }

  /** The queue of the partition that a record goes to. Throws `UNKNOWN_PARTITION`. */
  queueFor(info: TopicInfo, record: EncodedRecord): PartitionQueue {
    return this.#choice.choose(info, record)
  }

  /** Puts a record into the open batch of this queue, whose delivery timeout counts from `createdMs` (monotonic). */
  place(info: TopicInfo, queue: PartitionQueue, { record, group, index }: PlacedRecord, createdMs: number): void {
    queue.append(record, group, index, Math.min(this.#settings.batchBytes, info.maxMessageBytes), createdMs)
    this.busy.add(queue)
    this.#events.filled()
  }

  queuesOf(topic: string): readonly PartitionQueue[] {
    return this.#queues.get(topic)?.filter((queue) => queue !== undefined) ?? []
  }

  /**
   * Tells the records of a batch that they are written, unless they were told before. `baseOffset` -1: it is not known. `appendTimeMs` 0:
   * they keep their own times.
   */
  succeed(queue: PartitionQueue, batch: ProducerBatch, baseOffset: number, appendTimeMs: number): void {
    if (batch.isSettled) return
    batch.isSettled = true
    batch.succeed(baseOffset, appendTimeMs)
    this.#settled(queue, batch)
  }

  /** Tells the records of a batch that they failed, unless they were told before. */
  fail(queue: PartitionQueue, batch: ProducerBatch, why: TidemarkError, isInFlight = false): void {
    if (batch.isSettled) return
    const outcome = batch.mayBeWritten || isInFlight ? 'indeterminate' : 'failed'
    const error = new TidemarkError(why.code, why.message, { cause: why.cause ?? why, outcome })
    batch.isSettled = true
    const unheardCount = batch.fail(error)
    if (unheardCount > 0) this.#events.lost(error, batch, unheardCount)
    this.#settled(queue, batch)
  }

  /** Resolves when all records that are here now are settled. Rejects with `CANCELLED` by `signal`. */
  async flushed(signal: AbortSignal | undefined): Promise<void> {
    await Promise.all([this.#batchesFlushed(signal), this.#delayed.flushed(signal)])
  }

  /** Fails all delayed records that no node has. The sender fails the others. */
  close(error: TidemarkError): void {
    this.#delayed.close(error)
  }

  async #batchesFlushed(signal: AbortSignal | undefined): Promise<void> {
    const until = new Map([...this.busy].map((queue) => [queue, queue.nextOrder]))
    if (until.size === 0) return
    const flush: Flush = { until, done: createDeferred<void>() }
    this.#flushes.add(flush)
    for (const queue of [...until.keys()]) this.#advanceFlushes(queue)
    try {
      await untilAborted(flush.done.promise, signal)
    } finally {
      this.#flushes.delete(flush)
    }
  }

  /** Records moved from one of these queues to another. A flush that waits for some of them now waits for all that they hold. */
  moved(queues: readonly PartitionQueue[]): void {
    for (const { until } of this.#flushes)
      if (queues.some((queue) => until.has(queue))) for (const queue of queues) until.set(queue, queue.nextOrder)
    for (const queue of queues) this.#advanceFlushes(queue)
  }

  #settled(queue: PartitionQueue, batch: ProducerBatch): void {
    this.buffer.release(batch.bufferedBytes)
    this.#advanceFlushes(queue)
  }

  #advanceFlushes(queue: PartitionQueue): void {
    for (const { until, done } of this.#flushes) {
      const order = until.get(queue)
      if (order === undefined || (queue.oldest?.order ?? Number.POSITIVE_INFINITY) < order) continue
      until.delete(queue)
      if (until.size === 0) done.resolve()
    }
  }

  #queue(topic: string, partition: number): PartitionQueue {
    let queues = this.#queues.get(topic)
    if (queues === undefined) {
      if (this.#queues.size >= this.#crowdedAt) this.#dropDeleted()
      queues = []
      this.#queues.set(topic, queues)
    }
    return (queues[partition] ??= new PartitionQueue(topic, partition, this.#settings.inFlightMax, this.#buffers))
  }

  /** Drops the queues of topics that no longer exist, as far as the client knows. */
  #dropDeleted(): void {
    const deleted = [...this.#queues]
      .filter(([topic, queues]) => this.#client.lastKnownTopic(topic) === undefined && queues.every(({ isIdle }) => isIdle))
      .map(([topic]) => topic)
    for (const topic of deleted) {
      this.#queues.delete(topic)
      this.#choice.forget(topic)
    }
    this.#crowdedAt = Math.max(NEW_TOPICS_MIN, this.#queues.size * 2)
    if (deleted.length > 0) this.#events.dropped(deleted)
  }
}

/** A producer id with the next sequence of one partition. */
export interface Identity {
  readonly id: number
  readonly epoch: number
  nextSequence: number
  /**
   * The leader has written a batch under this id. Before that it accepts any sequence as the first. So only one batch may be in flight: if
   * it were refused and the next one accepted, their order would be lost.
   */
  isKnown: boolean
}

/**
 * So many batches of a partition may be in flight whatever their size. More may be only while they are small together: large ones would
 * just queue at the node.
 */
const IN_FLIGHT_ALWAYS = 5
const IN_FLIGHT_BYTES_MAX = 2 * 1024 * 1024

/**
 * By how much the window grows with each acknowledgement. It grows slowly, because a refusal costs more than a window that is too small.
 */
const WINDOW_GROWTH = 1 / 8

/** The batches of one partition, in the order of their records. */
export class PartitionQueue {
  readonly topic: string
  readonly partition: number
  open: ProducerBatch | undefined
  readonly waiting: ProducerBatch[] = []
  readonly inFlight: ProducerBatch[] = []
  /** Undefined: an idempotent producer has to get one before it sends anything. */
  identity: Identity | undefined
  /** A batch has failed: nothing is sent until everything in flight is answered. */
  isRecovering = false
  /** How many things the queue waits for: the time of a retry, a leader, a producer id. Nothing is sent while there are any. */
  pauseCount = 0
  /** Failures since the last acknowledgement. */
  failureCount = 0
  /** The longest time that a node asked to wait since the failure. */
  retryAfterMs = 0
  /** Failed batches that were certainly not written. The batches behind them take their sequences. */
  readonly gaps: ProducerBatch[] = []
  /**
   * The partition needs another producer id: a batch that may have been written was given up, or the leader has lost track of the producer.
   */
  needsRenewal = false
  readonly #inFlightMax: number
  /**
   * How many batches may be in flight now. It halves with each failure and grows with acknowledgements, so that a node at its limit is not
   * sent what it refuses.
   */
  #window: number
  readonly #buffers: BatchBuffers
  #nextOrder = 0
  /** How large the next batch will be, judging by the last one. */
  #expectedBytes = 0

  constructor(topic: string, partition: number, inFlightMax: number, buffers: BatchBuffers) {
    this.topic = topic
    this.partition = partition
    this.#inFlightMax = inFlightMax
    this.#window = inFlightMax
    this.#buffers = buffers
  }

  /** The order the next batch will have. */
  get nextOrder(): number {
    return this.#nextOrder
  }

  get isIdle(): boolean {
    return this.open === undefined && this.waiting.length === 0 && this.inFlight.length === 0
  }

  /** The oldest batch that is not settled. A batch that was put back may be older than those in flight. */
  get oldest(): ProducerBatch | undefined {
    const flying = this.inFlight.find((batch) => !batch.isSettled)
    const waiting = this.waiting.find((batch) => !batch.isSettled)
    if (flying === undefined || waiting === undefined) return flying ?? waiting ?? this.open
    return flying.order < waiting.order ? flying : waiting
  }

  /** Adds a record to the open batch, closing it first when it would grow beyond `batchBytes`. */
  append(record: EncodedRecord, group: SendGroup | undefined, index: number, batchBytes: number, nowMs: number): void {
    if (this.open !== undefined && this.open.builder.sizeBytes + record.sizeBytes > batchBytes) this.closeOpen()
    if (this.open === undefined) {
      const buffer = this.#buffers.take(Math.max(BATCH_BYTES_INITIAL, Math.min(batchBytes, this.#expectedBytes)))
      this.open = new ProducerBatch(this.topic, this.partition, this.#nextOrder++, nowMs, buffer)
    }
    this.open.append(record, group, index)
  }

  closeOpen(): void {
    if (this.open === undefined) return
    this.waiting.push(this.open)
    // A quarter more: a next batch that is a little larger needs no larger buffer.
    this.#expectedBytes = Math.ceil(this.open.builder.sizeBytes * 1.25)
    this.open = undefined
  }

  /** Takes out everything that is not in flight. */
  takeWaiting(): ProducerBatch[] {
    this.closeOpen()
    return this.waiting.splice(0)
  }

  /** Whether a batch may be sent now. An open batch may be sent once it has lingered and nothing is in flight. */
  isSendable(nowMs: number, lingerMs: number): boolean {
    if (this.pauseCount > 0 || !this.#hasRoom || (this.isRecovering && this.inFlight.length > 0)) return false
    if (this.waiting.length > 0) return true
    return this.open !== undefined && this.inFlight.length === 0 && nowMs - this.open.createdMs >= lingerMs
  }

  /** Puts the next batch in flight, with its producer id and sequences. Only when `isSendable`. */
  take(compression: CompressionName): ProducerBatch {
    if (this.waiting.length === 0) this.closeOpen()
    const batch = this.waiting.shift() as ProducerBatch
    const stamp = this.#stamp(batch)
    if (batch.bytes === undefined) batch.bytes = build(batch.builder, compression, stamp)
    else if (batch.identity !== this.identity) {
      // An earlier attempt may still be on its way to the socket, and needs its bytes unchanged.
      batch.bytes = Buffer.from(batch.bytes)
      patchProducer(batch.bytes, 0, stamp)
    }
    batch.identity = this.identity
    batch.attemptCount++
    this.inFlight.push(batch)
    return batch
  }

  /**
   * Takes out an acknowledged batch. Its buffer is reused only if it was sent once: an earlier attempt may still be on its way to the
   * socket.
   */
  acknowledged(batch: ProducerBatch): void {
    this.finish(batch)
    this.failureCount = 0
    this.#window = Math.min(this.#inFlightMax, this.#window + WINDOW_GROWTH)
    if (batch.attemptCount === 1) this.#buffers.giveBack(batch.builder.buffer)
  }

  /** Everything in flight is answered, after a failure. */
  recovered(): void {
    this.isRecovering = false
    this.#window = Math.max(1, this.#window / 2)
  }

  /** Takes a batch out of those in flight. */
  finish(batch: ProducerBatch): void {
    const at = this.inFlight.indexOf(batch)
    if (at >= 0) this.inFlight.splice(at, 1)
  }

  /** Puts a batch back to be sent again, ahead of all younger batches. */
  putBack(batch: ProducerBatch): void {
    this.finish(batch)
    const at = this.waiting.findIndex((other) => other.order > batch.order)
    this.waiting.splice(at < 0 ? this.waiting.length : at, 0, batch)
  }

  /** Whether an earlier batch is still to be acknowledged. */
  hasEarlierUnsettled(batch: ProducerBatch): boolean {
    return [...this.waiting, ...this.inFlight].some((other) => other.order < batch.order)
  }

  /** Gives the sequences of a failed batch, which was certainly not written, to the batches behind it. Nothing may be in flight. */
  closeGap(failed: ProducerBatch): void {
    if (this.identity === undefined || failed.identity !== this.identity) return
    // Of several gaps the first one counts: the sequences behind it are free already.
    if (((this.identity.nextSequence - failed.baseSequence) & 0x7fffffff) >= 0x40000000) return
    this.identity.nextSequence = failed.baseSequence
    for (const batch of this.waiting) {
      // A batch ahead of the failed one may already be on disk; it keeps its sequences.
      if (batch.order < failed.order) continue
      batch.baseSequence = -1
      batch.identity = undefined
    }
  }

  /** Whether one more batch may be in flight. */
  get #hasRoom(): boolean {
    const { identity, inFlight } = this
    const isUnknown = identity !== undefined && identity.id >= 0 && !identity.isKnown
    if (inFlight.length >= (isUnknown ? 1 : Math.floor(this.#window))) return false
    return inFlight.length < IN_FLIGHT_ALWAYS || inFlight.reduce((sum, { bytes }) => sum + (bytes?.length ?? 0), 0) < IN_FLIGHT_BYTES_MAX
  }

  #stamp(batch: ProducerBatch): ProducerStamp {
    const { identity } = this
    if (identity === undefined || identity.id < 0) return NO_PRODUCER
    if (batch.baseSequence < 0 || batch.identity !== identity) {
      batch.baseSequence = identity.nextSequence
      identity.nextSequence = sequenceAfter(identity.nextSequence, batch.recordCount)
    }
    return { id: identity.id, epoch: identity.epoch, baseSequence: batch.baseSequence }
  }
}

/** Records of one partition that are sent together, and who waits for each of them. */
export class ProducerBatch {
  readonly topic: string
  readonly partition: number
  /** Its number among the batches of the partition. */
  readonly order: number
  /** When its first record came, monotonic. */
  readonly createdMs: number
  readonly builder: BatchBuilder
  /** For each record: the `send` that waits for it, if any, its index there, and its timestamp. */
  readonly #groups: (SendGroup | undefined)[] = []
  readonly #indexes: number[] = []
  readonly #timestamps: number[] = []
  /** Which records named this partition themselves. Mostly none do. */
  #chosen: Set<number> | undefined
  /** Room it takes in the producer's buffer. */
  bufferedBytes = 0
  /** As it is sent; undefined before the first attempt. */
  bytes: Buffer | undefined
  identity: Identity | undefined
  /** -1: it has no sequences yet. */
  baseSequence = -1
  attemptCount = 0
  /** An attempt ended without an answer that says whether the batch was written. */
  mayBeWritten = false
  /** Its records were told what became of them. */
  isSettled = false
  /** Why the last attempt failed. */
  lastError: TidemarkError | undefined

  constructor(topic: string, partition: number, order: number, createdMs: number, buffer: Buffer) {
    this.topic = topic
    this.partition = partition
    this.order = order
    this.createdMs = createdMs
    this.builder = new BatchBuilder(buffer)
  }

  get recordCount(): number {
    return this.builder.recordCount
  }

  append(record: EncodedRecord, group: SendGroup | undefined, index: number): void {
    this.builder.append(record.key, record.value, record.timestampMs, record.headers)
    if (record.partition !== undefined) (this.#chosen ??= new Set()).add(this.#groups.length)
    this.#groups.push(group)
    this.#indexes.push(index)
    this.#timestamps.push(record.timestampMs)
    this.bufferedBytes += record.sizeBytes
  }

  succeed(baseOffset: number, appendTimeMs: number): void {
    const { topic, partition } = this
    for (const [at, group] of this.#groups.entries()) {
      const timestamp = appendTimeMs > 0 ? appendTimeMs : (this.#timestamps[at] as number)
      const offset = BigInt(baseOffset < 0 ? -1 : baseOffset + at)
      group?.succeed(this.#indexes[at] as number, { topic, partition, offset, timestamp })
    }
  }

  /** Its records, to be put into other batches. This batch tells nobody anything any more. It must be in no queue. */
  takeRecords(): PlacedRecord[] {
    this.isSettled = true
    // An earlier attempt may still be on its way to the socket: its bytes are read, and not built again in the same buffer.
    const isPlain = this.bytes !== undefined && codecOf(readAttributes(this.bytes)) === 0
    const records = readPlainRecords(isPlain ? (this.bytes as Buffer) : this.builder.buildSync())
    return records.map(({ key, value, headers, timestampMs }, at) => {
      const partition = this.#chosen?.has(at) ? this.partition : undefined
      const record = { key, value, headers, timestampMs, partition, sizeBytes: BatchBuilder.sizeBoundBytes(key, value, headers) }
      return { record, group: this.#groups[at], index: this.#indexes[at] as number }
    })
  }

  /** Returns how many of its records nobody waits for. */
  fail(error: TidemarkError): number {
    let unheardCount = 0
    for (const group of this.#groups) {
      if (group === undefined) unheardCount++
      else group.fail(error)
    }
    return unheardCount
  }
}

/** A batch that compression would make larger stays as it is: it could exceed the limit of its topic. */
function build(builder: BatchBuilder, compression: CompressionName, stamp: ProducerStamp): Buffer {
  const bytes = builder.buildSync(compression, stamp)
  return compression !== 'none' && bytes.length >= builder.sizeBytes ? builder.buildSync('none', stamp) : bytes
}

/** Buffers kept for reuse at most. That is enough for what a busy partition has in flight. */
const KEPT_MAX = 64
const KEPT_BYTES_MAX = 4 * 1024 * 1024

/**
 * Reuses the buffers of acknowledged batches. New buffers are memory outside V8's heap, and V8 collects the whole heap after every few
 * dozen megabytes of them.
 */
export class BatchBuffers {
  readonly #kept: Buffer[] = []
  #keptBytes = 0

  /** A buffer of at least `bytes`. Its content is undefined. */
  take(bytes: number): Buffer {
    const last = this.#kept.pop()
    if (last === undefined) return Buffer.allocUnsafe(bytes)
    this.#keptBytes -= last.length
    // Batches have become larger or smaller: a buffer of another size is dropped.
    return last.length >= bytes && last.length <= 2 * bytes ? last : Buffer.allocUnsafe(bytes)
  }

  /** Nobody may use the buffer any more. */
  giveBack(buffer: Buffer): void {
    if (this.#kept.length >= KEPT_MAX || this.#keptBytes + buffer.length > KEPT_BYTES_MAX) return
    this.#kept.push(buffer)
    this.#keptBytes += buffer.length
  }
}

/** Somebody who waits for room. */
interface Place {
  readonly bytes: number
  /** Whether to take the room, or only wait until it is there. */
  readonly isTaking: boolean
  readonly turn: Deferred<void>
}

/**
 * The bytes that a producer may hold. Whoever waits for room is served in order: nobody overtakes, so that records keep the order of their
 * sends.
 */
export class SendBuffer {
  readonly #limitBytes: number
  readonly #maxBlockMs: number
  readonly #timers: Timers
  #usedBytes = 0
  readonly #line: Place[] = []

  constructor(limitBytes: number, maxBlockMs: number, timers: Timers) {
    this.#limitBytes = limitBytes
    this.#maxBlockMs = maxBlockMs
    this.#timers = timers
  }

  get usedBytes(): number {
    return this.#usedBytes
  }

  /** Takes room if there is some and nobody waits for it. */
  tryTake(bytes: number): boolean {
    if (this.#line.length > 0 || !this.#fits(bytes)) return false
    this.#usedBytes += bytes
    return true
  }

  /**
   * Takes room as soon as there is some. Rejects with `BUFFER_FULL` after `waitMs`, which is what is left of `maxBlock`, and with
   * `CANCELLED` by `signal`.
   */
  async take(bytes: number, waitMs: number, signal: AbortSignal | undefined): Promise<void> {
    if (this.tryTake(bytes)) return
    // Thousands of sends may time out together: no timer for each of them.
    if (waitMs <= 0) throw this.#full(bytes)
    await this.#wait(bytes, true, waitMs, signal)
  }

  /** Waits until there is room for `bytes`, without taking it. */
  async waitForRoom(bytes: number, signal: AbortSignal | undefined): Promise<void> {
    if (this.#line.length > 0 || !this.#fits(bytes)) await this.#wait(bytes, false, this.#maxBlockMs, signal)
  }

  release(bytes: number): void {
    this.#usedBytes -= bytes
    for (let first = this.#line[0]; first !== undefined && this.#fits(first.bytes); first = this.#line[0]) {
      this.#line.shift()
      if (first.isTaking) this.#usedBytes += first.bytes
      first.turn.resolve()
    }
  }

  /** Rejects everybody who waits. */
  close(error: TidemarkError): void {
    for (const place of this.#line.splice(0)) place.turn.reject(error)
  }

  /** An empty buffer takes any record, however large. */
  #fits(bytes: number): boolean {
    return this.#usedBytes === 0 || this.#usedBytes + bytes <= this.#limitBytes
  }

  async #wait(bytes: number, isTaking: boolean, waitMs: number, signal: AbortSignal | undefined): Promise<void> {
    if (signal?.aborted) throw cancelled(signal, 'failed')
    const place: Place = { bytes, isTaking, turn: createDeferred<void>() }
    const leave = (error: TidemarkError): void => {
      const at = this.#line.indexOf(place)
      if (at < 0) return
      this.#line.splice(at, 1)
      place.turn.reject(error)
      // A smaller record behind this one may fit now.
      this.release(0)
    }
    const abort = (): void => leave(cancelled(signal, 'failed'))
    const timer = this.#timers.after(waitMs, () => leave(this.#full(bytes)))
    signal?.addEventListener('abort', abort, { once: true })
    this.#line.push(place)
    try {
      await place.turn.promise
    } finally {
      timer.cancel()
      signal?.removeEventListener('abort', abort)
    }
  }

  #full(bytes: number): TidemarkError {
    const detail = `the buffer of ${this.#limitBytes} bytes had no room for ${bytes} bytes for ${this.#maxBlockMs} ms`
    return new TidemarkError('BUFFER_FULL', detail, { outcome: 'failed' })
  }
}
