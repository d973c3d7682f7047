/**
 * Buffers a producer's records until they are acknowledged or fail. Keeps an ordered queue of batches per partition, within a memory limit.
 *
 * ```
 * open batch  ->  waiting  ->  in flight  ->  settled
 * ```
 * The producer appends records to open batches, and the sender drains them. After a retriable failure, a batch returns to the front of
 * `waiting` with its sequence numbers. Nothing more is sent until all in-flight batches have completed, which preserves the order and lets
 * the leader detect duplicates.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { ClusterClient, TopicInfo } from '../cluster-client.ts'
import { untilAborted } from '../../protocol/retry.ts'
import { DelayedRecords, type DelayStaging } from './delayed-records.ts'
import { PartitionChoice, unknownPartitionError } from './partition-choice.ts'
import { BatchBuffers } from './batch-buffers.ts'
import { PartitionQueue, type PlacedRecord, type ProducerBatch } from './partition-queue.ts'
import { SendBuffer } from './send-buffer.ts'
import type { SendGroup } from './send-group.ts'
import { type EncodedRecord, recordSizeError } from './record-encoding.ts'
import type { ProducerSettings } from './settings.ts'

/** Queues of deleted topics are not evicted until the producer has queues for at least this many topics. */
const EVICTION_TOPICS_MIN = 100

/** The age at which metadata is refreshed while its backlog limit keeps batches small. */
const BACKLOG_LIMIT_AGE_MS = 30_000

export interface AccumulatorEvents {
  /** A batch was opened, and is about to receive its first record. */
  opened(queue: PartitionQueue): void
  /**
   * Called when records passed to `enqueue` fail, because they have no `send` promise to reject. The partition is -1 for delayed records.
   */
  lost(error: TidemarkError, waiter: Pick<ProducerBatch, 'topic' | 'partition'>, recordCount: number): void
  /** The queues of these topics were evicted. If such a topic is used again, it must get a new producer id. */
  dropped(topics: readonly string[]): void
}

interface Flush {
  /** For each queue, the `order` (batch number) of the first batch that this flush does not wait for. */
  readonly until: Map<PartitionQueue, number>
  readonly done: PromiseWithResolvers<void>
}

export class Accumulator {
  /** The memory budget for records that have not been acknowledged or failed yet. Callers must reserve space in it before `append`. */
  readonly buffer: SendBuffer
  /** The non-empty queues. `append` adds queues, and the sender removes idle ones. */
  readonly busy = new Set<PartitionQueue>()
  readonly #client: ClusterClient
  readonly #settings: ProducerSettings
  readonly #events: AccumulatorEvents
  readonly #choice: PartitionChoice
  readonly #buffers = new BatchBuffers()
  /** The partition queues, indexed by topic and partition. Each is created on first use. */
  readonly #queues = new Map<string, PartitionQueue[]>()
  /** The topic count that triggers the next eviction of deleted topics. */
  #evictAtSize = EVICTION_TOPICS_MIN
  readonly #flushes = new Set<Flush>()
  readonly #isTransactional: boolean
  readonly #delayed: DelayedRecords

  constructor(client: ClusterClient, settings: ProducerSettings, events: AccumulatorEvents, staging?: DelayStaging) {
    this.#isTransactional = staging !== undefined
    this.#client = client
    this.#settings = settings
    this.#events = events
    this.buffer = new SendBuffer(settings.bufferBytes, settings.maxBlockMs, client.runtime.timers, () => this.backlogError)
    this.#choice = new PartitionChoice(client, (topic, partition) => this.queueAt(topic, partition))
    this.#delayed = new DelayedRecords(client, settings, staging, {
      settled: (bytes) => this.buffer.release(bytes),
      lost: (error, topic, recordCount) => events.lost(error, { topic, partition: -1 }, recordCount),
    })
  }

  /** The `BACKLOG_FULL` of a partition that delays records, if there is one. */
  get backlogError(): TidemarkError | undefined {
    return this.busy.values().find((queue) => queue.backlogError)?.backlogError
  }

  /**
   * Fails the newest sends to full partitions while those partitions use more than half of the buffer, so that they cannot stall the
   * others. Enqueued records and transactions wait for buffer space instead.
   */
  shed(): void {
    let excessBytes = -this.#settings.bufferBytes / 2
    if (this.buffer.usedBytes + excessBytes <= 0 || this.#isTransactional) return
    const full = [...this.busy].filter((queue) => queue.backlogError).sort((a, b) => b.waiting.length - a.waiting.length)
    for (const { waiting, open } of full) excessBytes += waiting.reduce((sum, batch) => sum + batch.bufferedBytes, open?.bufferedBytes ?? 0)
    for (const queue of full) {
      const error = queue.backlogError as TidemarkError
      while (excessBytes > 0) {
        const batch = queue.open ?? queue.waiting.at(-1)
        // The oldest batch stays, because only an attempt shows whether the partition is still full.
        if (!batch?.isAwaited || batch.attemptCount > 0 || batch === queue.oldest) break
        queue.closeOpen()
        queue.waiting.pop()
        excessBytes -= batch.bufferedBytes
        this.fail(queue, batch, error)
      }
    }
  }

  /** Validates a record against the topic metadata and returns the error, if any. */
  validate(info: TopicInfo, record: EncodedRecord): TidemarkError | undefined {
    const error = recordSizeError(info, record, this.#settings.compression !== 'none')
    return error ?? (record.partition === undefined ? undefined : unknownPartitionError(info, record.partition))
  }

  /** Appends a record to the open batch of its partition, or to the delayed records. Throws `UNKNOWN_PARTITION`. */
  append(info: TopicInfo, record: EncodedRecord, group: SendGroup | undefined, index: number): void {
    if (record.due === undefined) this.#batchFor(info, this.queueFor(info, record), record).append(record, group, index)
    else this.#delayed.add(info.name, record, record.due, group, index)
    group?.appended()
  }

  /** Like `append`, for a record whose partition the caller has chosen. */
  appendTo(info: TopicInfo, queue: PartitionQueue, placed: PlacedRecord): void {
    this.place(info, queue, placed)
    placed.group?.appended()
  }

  /** The queue of the partition that a record goes to. Throws `UNKNOWN_PARTITION`. */
  queueFor(info: TopicInfo, record: EncodedRecord): PartitionQueue {
    return this.#choice.choose(info, record)
  }

  /** Appends a record to the open batch of `queue`. The delivery timeout of a new batch starts at `createdMs` (monotonic; default now). */
  place(info: TopicInfo, queue: PartitionQueue, { record, group, index }: PlacedRecord, createdMs?: number): void {
    this.#batchFor(info, queue, record, createdMs).append(record, group, index)
  }

  queuesOf(topic: string): readonly PartitionQueue[] {
    return this.#queues.get(topic)?.filter((queue) => queue !== undefined) ?? []
  }

  /**
   * Reports the records of a batch as acknowledged, unless they have already succeeded or failed. `baseOffset` is -1 if unknown.
   * `appendTimeMs` is 0 if the records keep their own timestamps.
   */
  succeed(queue: PartitionQueue, batch: ProducerBatch, baseOffset: number, appendTimeMs: number): void {
    if (batch.isSettled) return
    batch.isSettled = true
    batch.succeed(baseOffset, appendTimeMs)
    this.#settled(queue, batch)
  }

  /** Reports the records of a batch as failed, unless they have already succeeded or failed. */
  fail(queue: PartitionQueue, batch: ProducerBatch, cause: TidemarkError, isInFlight = false): void {
    if (batch.isSettled) return
    const outcome = batch.mayBeWritten || isInFlight ? 'indeterminate' : 'failed'
    const error = new TidemarkError(cause.code, cause.message, { cause: cause.cause ?? cause, retryAfterMs: cause.retryAfterMs, outcome })
    batch.isSettled = true
    const enqueuedCount = batch.fail(error)
    if (enqueuedCount > 0) this.#events.lost(error, batch, enqueuedCount)
    this.#settled(queue, batch)
  }

  /** Resolves when all currently buffered records are acknowledged or have failed. Rejects with `CANCELLED` if `signal` aborts. */
  async flushed(signal: AbortSignal | undefined): Promise<void> {
    await Promise.all([this.#batchesFlushed(signal), this.#delayed.flushed(signal)])
  }

  /** Fails all unacknowledged delayed records. Ordinary batches are failed by `Sender.close`. */
  close(error: TidemarkError): void {
    this.#delayed.close(error)
  }

  async #batchesFlushed(signal: AbortSignal | undefined): Promise<void> {
    const until = new Map([...this.busy].map((queue) => [queue, queue.nextOrder]))
    if (until.size === 0) return
    const flush: Flush = { until, done: Promise.withResolvers<void>() }
    this.#flushes.add(flush)
    for (const queue of [...until.keys()]) this.#advanceFlushes(queue)
    try {
      await untilAborted(flush.done.promise, signal)
    } finally {
      this.#flushes.delete(flush)
    }
  }

  /**
   * Updates pending flushes after records were moved between these queues. A flush that was waiting for any of the queues now waits for all
   * of them.
   */
  moved(queues: readonly PartitionQueue[]): void {
    for (const { until } of this.#flushes)
      if (queues.some((queue) => until.has(queue))) for (const queue of queues) until.set(queue, queue.nextOrder)
    for (const queue of queues) this.#advanceFlushes(queue)
  }

  /** Returns the batch that `record` must be appended to, and opens one if necessary. */
  #batchFor(info: TopicInfo, queue: PartitionQueue, record: EncodedRecord, createdMs?: number): ProducerBatch {
    const batchBytes = Math.min(this.#settings.batchBytes, info.maxMessageBytes)
    // Only the first batch of a transaction is checked against the backlog limit, so smaller batches would gain nothing.
    if (info.batchRecordsMax !== undefined && !this.#isTransactional && (queue.open?.recordCount ?? 0) >= info.batchRecordsMax) {
      queue.closeOpen()
      // Nothing else would reveal that the limit was raised or removed.
      if (this.#client.runtime.clock.monotonic() - info.receivedAtMs > BACKLOG_LIMIT_AGE_MS) this.#client.invalidateLeaders(info.name)
    }
    return queue.openBatchFor(record, batchBytes) ?? this.#openBatch(queue, batchBytes, createdMs)
  }

  #openBatch(queue: PartitionQueue, batchBytes: number, createdMs = this.#client.runtime.clock.monotonic()): ProducerBatch {
    const batch = queue.openNext(batchBytes, createdMs)
    this.busy.add(queue)
    this.#events.opened(queue)
    return batch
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

  queueAt(topic: string, partition: number): PartitionQueue {
    let queues = this.#queues.get(topic)
    if (queues === undefined) {
      if (this.#queues.size >= this.#evictAtSize) this.#dropDeleted()
      queues = []
      this.#queues.set(topic, queues)
    }
    return (queues[partition] ??= new PartitionQueue(topic, partition, this.#settings.inFlightMax, this.#buffers))
  }

  /** Evicts the idle queues of topics that are no longer in the metadata cache. */
  #dropDeleted(): void {
    const deleted = [...this.#queues]
      .filter(([topic, queues]) => this.#client.lastKnownTopic(topic) === undefined && queues.every(({ isIdle }) => isIdle))
      .map(([topic]) => topic)
    for (const topic of deleted) {
      this.#queues.delete(topic)
      this.#choice.forget(topic)
    }
    this.#evictAtSize = Math.max(EVICTION_TOPICS_MIN, this.#queues.size * 2)
    if (deleted.length > 0) this.#events.dropped(deleted)
  }
}
