/**
 * The public producer API.
 *
 * Records are appended to the open batch of their partition. The batch is sent immediately if the partition has nothing in flight, and
 * otherwise keeps filling until a response arrives. A single send therefore has no added latency, and concurrent sends are batched.
 *
 * A record is encoded by `record-encoding.ts`, batched by `accumulator.ts`, routed to its leader by `sender.ts` and written by
 * `produce-stream.ts`. The acknowledgement resolves the promise in `send-group.ts`.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { ClusterClient, TopicInfo } from '../cluster-client.ts'
import { summaryOf } from '../reason.ts'
import { cancelled, untilAborted } from '../../protocol/retry.ts'
import { refOf, type TopicRef, type WrittenTopic } from '../topic.ts'
import type { Operation } from '../tracing/operation.ts'
import { withinSizeLimit } from '../tracing/record-headers.ts'
import type { OutgoingRecord, ProducerOptions, Receipt } from '../types.ts'
import { warnIfAbandoned } from './abandoned-sends.ts'
import { Pipeline } from './pipeline.ts'
import { type EncodedRecord, encodeRecord, encodeRecords, isEncoded, isMany, prepareRecord } from './record-encoding.ts'
import { SendGroup } from './send-group.ts'
import { producerSettings } from './settings.ts'
import { withAnySignal } from '../../runtime/abort.ts'
import { checkRecords, RECORD_FIELD_HINTS } from './record-checks.ts'
import { argumentError } from '../arguments.ts'
import { checkCall, checkKnown } from '../known-options.ts'

/**
 * The maximum age of the cached metadata on which `enqueue` rejects an invalid record. If the metadata is older, `enqueue` returns false
 * instead, and `ready` refreshes it.
 */
const VALIDATION_METADATA_AGE_MAX_MS = 1000

/** How long `close` waits for acknowledgements. */
const CLOSE_TIMEOUT_MS = 10_000

/** Why `enqueue` returned false: it needs the metadata of `topic`, or `bytes` of buffer space. */
interface EnqueueCondition {
  readonly topic: string | undefined
  /** The metadata must have been requested at or after this monotonic time. */
  readonly sinceMs: number
  readonly bytes: number
  /** Resolves when the codecs have their schemas. */
  readonly schemas?: Promise<unknown> | undefined
}

const DEFAULT_CONDITION: EnqueueCondition = { topic: undefined, sinceMs: Number.NEGATIVE_INFINITY, bytes: 1 }

/** Produces records. `send` returns a promise for the acknowledgement; `enqueue` does not, and has higher throughput. */
export class Producer implements AsyncDisposable {
  readonly #client: ClusterClient
  readonly #onFailure: ProducerOptions['onFailure']
  readonly #pipeline: Pipeline
  /** The topic metadata or buffer space that `enqueue` lacked when it last returned false. `ready` waits for it. */
  #enqueueCondition: EnqueueCondition = DEFAULT_CONDITION
  /** The first failure of an enqueued record since the last `flush`. */
  #firstFailure: TidemarkError | undefined
  /** The number of enqueued records that have failed since the last `flush`. */
  #failedCount = 0
  #closing: Promise<void> | undefined
  readonly #isShared: () => boolean
  readonly #ended: () => void
  readonly #clientClosed = (): void => void this.close().catch(() => {})

  /** While `isShared` returns true, `close` only flushes. `ended` is called after the producer has closed. */
  constructor(client: ClusterClient, options: ProducerOptions = {}, isShared = (): boolean => false, ended = (): void => {}) {
    this.#isShared = isShared
    this.#ended = ended
    this.#client = client
    this.#onFailure = options.onFailure
    const settings = producerSettings(options)
    this.#pipeline = new Pipeline(client, settings, (error, { topic, partition }, count) => this.#lost(error, topic, partition, count))
    client.closed.addEventListener('abort', this.#clientClosed, { once: true })
  }

  /** The size of all unacknowledged records, in bytes. */
  get bufferedBytes(): number {
    return this.#pipeline.accumulator.buffer.usedBytes
  }

  /**
   * Sends a record, and resolves when it is acknowledged. On failure, the error's `outcome` indicates whether the record may have been
   * written.
   *
   * A record with `delay` or `deliverAt` is acknowledged once the cluster has stored it. It is then delivered on time even if this
   * application exits.
   *
   * Aborting `signal` withdraws the records that have not been written, unless they are in flight.
   *
   * If you ignore the promise, a failure is an unhandled rejection, or with a `signal` the warning `TIDEMARK_DELIVERY_FAILED`.
   */
  send<K, V>(
    topic: WrittenTopic<K, V>,
    record: OutgoingRecord<NoInfer<K>, NoInfer<V>>,
    options?: { readonly signal?: AbortSignal },
  ): Promise<Receipt>
  /** Sends several records. If one cannot be encoded, none is sent. Resolves when all are acknowledged, or rejects with the first error. */
  send<K, V>(
    topic: WrittenTopic<K, V>,
    records: readonly OutgoingRecord<NoInfer<K>, NoInfer<V>>[],
    options?: { readonly signal?: AbortSignal },
  ): Promise<Receipt[]>
  send<K, V>(
    topic: WrittenTopic<K, V>,
    records: OutgoingRecord<K, V> | readonly OutgoingRecord<K, V>[],
    options?: { readonly signal?: AbortSignal },
  ): Promise<Receipt | Receipt[]> {
    // Not an async function, because promise overhead dominates the cost of sending small records.
    try {
      const signal = options?.signal
      this.#checkOpen()
      if (signal?.aborted) throw cancelled(signal, 'failed')
      const ref = refOf(topic)
      checkRecords(ref, records)
      if (options !== undefined) checkKnown(options, { signal: true }, 'send', RECORD_FIELD_HINTS)
      const isSingle = !isMany(records)
      const group = new SendGroup(isSingle ? 1 : records.length, isSingle, signal && this.#pipeline.sender.withdrawals?.track())
      let sent = group.promise
      if (this.#client.tracing.tracesSends) sent = this.#sendTraced(ref, isMany(records) ? records : [records], group, signal)
      else this.#submit(ref, records, group, signal)
      if (signal === undefined) return sent
      group.listenTo(signal)
      return warnIfAbandoned(this.#client, ref.name, sent, group.abortable !== undefined)
    } catch (error) {
      return Promise.reject(TidemarkError.from(error))
    }
  }

  /**
   * Buffers a record without waiting. Returns false if the buffer is full or the topic's metadata or schemas are not loaded yet; await
   * `ready` and try again.
   *
   * Delivery failures are reported to `onFailure` and by the next `flush`. The topic's codecs must be synchronous.
   */
  enqueue<K, V>(topic: WrittenTopic<K, V>, record: OutgoingRecord<NoInfer<K>, NoInfer<V>>): boolean
  enqueue<K, V>(topic: WrittenTopic<K, V>, record: OutgoingRecord<K, V>, options?: object): boolean {
    this.#checkOpen()
    const ref = refOf(topic)
    if (Array.isArray(record)) throw argumentError('the record of enqueue', record, 'one record')
    checkRecords(ref, record)
    if (options !== undefined) checkKnown(options, {}, 'enqueue', RECORD_FIELD_HINTS)
    const info = this.#client.lastKnownTopic(ref.name)
    const schemas = typeof topic === 'string' ? undefined : prepareRecord(this.#client, ref, record)
    if (info === undefined || schemas !== undefined || this.#pipeline.blocked.mustWait(ref.name)) {
      this.#enqueueCondition = { ...DEFAULT_CONDITION, topic: ref.name, schemas }
      return false
    }
    const encoded = encodeRecord(this.#client, ref, record, this.#client.runtime.clock.now())
    if (encoded instanceof Promise) throw new TidemarkError('USAGE', 'enqueue requires synchronous codecs; use send instead')
    const validationError = this.#pipeline.accumulator.validate(info, encoded)
    if (validationError !== undefined) {
      const sinceMs = this.#client.runtime.clock.monotonic() - VALIDATION_METADATA_AGE_MAX_MS
      if (info.receivedAtMs >= sinceMs) throw validationError
      this.#enqueueCondition = { ...DEFAULT_CONDITION, topic: ref.name, sinceMs }
      return false
    }
    if (!this.#pipeline.accumulator.buffer.tryTake(encoded.sizeBytes)) {
      this.#enqueueCondition = { ...DEFAULT_CONDITION, bytes: encoded.sizeBytes }
      return false
    }
    if (this.#client.tracing.tracesSends) this.#enqueueTraced(info, encoded)
    else this.#pipeline.accumulator.append(info, encoded, undefined, 0)
    return true
  }

  /**
   * Resolves when the record for which `enqueue` last returned false can be enqueued, and the metadata of `topic` is loaded. Rejects with
   * `UNKNOWN_TOPIC`, `BUFFER_FULL` or `CANCELLED`.
   */
  async ready(options: { readonly topic?: string | { readonly name: string }; readonly signal?: AbortSignal } = {}): Promise<void> {
    checkKnown(options, { topic: true, signal: true }, 'ready')
    const { topic, signal } = options
    this.#checkOpen()
    const condition = this.#enqueueCondition
    this.#enqueueCondition = DEFAULT_CONDITION
    if (condition.schemas !== undefined) await untilAborted(condition.schemas, signal)
    const names = new Set([typeof topic === 'object' ? topic.name : topic, condition.topic])
    for (const name of names) {
      if (name === undefined) continue
      // As in `send`, the first lookup of a topic allows the cluster to auto-create it.
      const isNew = this.#client.lastKnownTopic(name) === undefined
      const found = isNew ? this.#client.refresh(name, true) : this.#client.topicSince(name, condition.sinceMs)
      await untilAborted(Promise.resolve(found), signal)
      await untilAborted(this.#pipeline.blocked.drained(name), signal)
      await untilAborted(Promise.resolve(this.#pipeline.recreated.held(name)), signal)
    }
    await this.#pipeline.accumulator.buffer.waitForSpace(condition.bytes, signal)
  }

  /**
   * Resolves when every record sent before the call is acknowledged or has failed. Rejects with the first failure of an enqueued record
   * since the last `flush`.
   */
  async flush(options: { readonly signal?: AbortSignal } = {}): Promise<void> {
    checkCall(options, 'flush')
    await untilAborted(this.#pipeline.blocked.drained(), options.signal)
    this.#pipeline.sender.flushOpenBatches()
    await this.#pipeline.accumulator.flushed(options.signal)
    const failure = this.#firstFailure
    this.#firstFailure = undefined
    this.#failedCount = 0
    if (failure !== undefined) throw failure
  }

  /**
   * Flushes for up to 10 s and closes the producer. Records that are still unacknowledged then fail: a `send` rejects, and enqueued
   * records go to `onFailure` or else make `close` reject. The shared producer stays open until its client closes.
   */
  close(): Promise<void> {
    if (this.#isShared() && !this.#client.closed.aborted) return this.#flushWithTimeout()
    this.#closing ??= this.#close()
    return this.#closing
  }

  /** Calls `close` at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /** Appends the records to batches if possible, and otherwise queues them as a blocked send. */
  #submit<K, V>(
    ref: TopicRef<unknown, unknown, K, V>,
    records: OutgoingRecord<K, V> | readonly OutgoingRecord<K, V>[],
    group: SendGroup,
    signal: AbortSignal | undefined,
  ): void {
    try {
      const nowMs = this.#client.runtime.clock.now()
      if (isMany(records)) this.#pipeline.submit(ref.name, encodeRecords(this.#client, ref, records, nowMs), group, signal, records)
      else {
        const encoded = encodeRecord(this.#client, ref, records, nowMs)
        if (!isEncoded(encoded) || !this.#pipeline.tryAppend(ref.name, encoded, group))
          this.#pipeline.submit(ref.name, [encoded], group, signal, [records])
      }
    } catch (caught) {
      group.failRest(TidemarkError.from(caught))
    }
  }

  /** Like `#submit`, in a span that ends with the acknowledgement. */
  #sendTraced<K, V>(
    ref: TopicRef<unknown, unknown, K, V>,
    given: readonly OutgoingRecord<K, V>[],
    group: SendGroup,
    signal: AbortSignal | undefined,
  ): Promise<Receipt | Receipt[]> {
    const { tracing, runtime } = this.#client
    let operation: Operation | undefined
    try {
      const started = tracing.startSend(ref.name, encodeRecords(this.#client, ref, given, runtime.clock.now()))
      operation = started.operation
      operation.announce(() => tracing.detached(() => this.#pipeline.submit(ref.name, started.records, group, signal, given)))
    } catch (caught) {
      const error = TidemarkError.from(caught)
      if (operation === undefined) tracing.failSend(ref.name, given.length, error)
      group.failRest(error)
    }
    // Return the derived promise, so that a failure that the application ignores is still an unhandled rejection.
    return operation?.follow(group.promise) ?? group.promise
  }

  /** Appends a record whose buffer space is reserved, in a span that ends immediately. */
  #enqueueTraced(info: TopicInfo, encoded: EncodedRecord): void {
    const { tracing } = this.#client
    const { accumulator } = this.#pipeline
    const { operation, records } = tracing.startSend(info.name, [encoded])
    const record = withinSizeLimit(records[0] as EncodedRecord, info.maxMessageBytes)
    accumulator.buffer.adjust(record.sizeBytes - encoded.sizeBytes)
    operation.announce(() => tracing.detached(() => accumulator.append(info, record, undefined, 0)))
    operation.succeed()
  }

  /**
   * Records a failure of enqueued records for the next `flush`, and calls `onFailure`. The callback runs in its own microtask, so that an
   * exception in it cannot corrupt the producer's state.
   */
  #lost(error: TidemarkError, topic: string, partition: number, recordCount: number): void {
    this.#firstFailure ??= error
    this.#failedCount += recordCount
    if (this.#onFailure !== undefined) queueMicrotask(() => this.#onFailure?.(error, { topic, partition, recordCount }))
    else this.#client.warnings.warn('TIDEMARK_DELIVERY_FAILED', `topic ${topic}`, describeLoss(recordCount, error))
  }

  #checkOpen(): void {
    if (this.#closing !== undefined || this.#client.closed.aborted) throw closedError()
  }

  async #close(): Promise<void> {
    try {
      if (!this.#client.closed.aborted) await this.#flushWithTimeout()
    } finally {
      this.#client.closed.removeEventListener('abort', this.#clientClosed)
      this.#pipeline.close(new TidemarkError('CLOSED', 'the producer was closed before the record was acknowledged'), closedError())
      this.#ended()
    }
    // Delayed records fail asynchronously.
    await this.#pipeline.accumulator.flushed(undefined)
    const cause = this.#firstFailure
    if (cause !== undefined && this.#onFailure === undefined)
      throw new TidemarkError(cause.code, describeLoss(this.#failedCount, cause), { cause, outcome: 'indeterminate' })
  }

  async #flushWithTimeout(): Promise<void> {
    const timeout = new AbortController()
    const timer = this.#client.runtime.timers.after(CLOSE_TIMEOUT_MS, () => timeout.abort())
    try {
      await withAnySignal([timeout.signal, this.#client.closed], (signal) => this.flush({ signal }))
    } catch (error) {
      // The timeout is not a failure in itself. The records that are dropped afterwards report theirs.
      if (TidemarkError.is(error) && error.code !== 'CANCELLED') throw error
    } finally {
      timer.cancel()
    }
  }
}

function describeLoss(recordCount: number, error: TidemarkError): string {
  return `${recordCount === 1 ? 'an enqueued record was' : `${recordCount} enqueued records were`} not acknowledged: ${summaryOf(error)}`
}

function closedError(): TidemarkError {
  return new TidemarkError('CLOSED', 'the producer is closed', { outcome: 'failed' })
}
