/**
 * Takes records from the application.
 *
 * Records go into the open batch of their partition. A batch is sent at once when nothing else of its partition is in flight; otherwise it
 * fills until an answer comes. So a single awaited send waits for nobody, and many sends at once travel together.
 *
 * The path of a record: this file encodes it (`record-encoding.ts`), `accumulator.ts` holds it in a batch, `sender.ts` finds the leader of
 * its partition, `produce-stream.ts` carries the batch there. The acknowledgement comes back the same way, to the promise in
 * `send-group.ts`.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { ClusterClient, TopicInfo } from '../cluster-client.ts'
import { cancelled, untilAborted } from '../../protocol/retry.ts'
import { refOf, type TopicRef, type WrittenTopic } from '../topic.ts'
import type { OutgoingRecord, ProducerOptions, Receipt } from '../types.ts'
import { Accumulator } from './accumulator.ts'
import { BlockedSends } from './blocked-sends.ts'
import { type EncodedRecord, encodeRecord, withOwnBytes } from './record-encoding.ts'
import { RecreatedTopics } from './recreated-topics.ts'
import { SendGroup } from './send-group.ts'
import { Sender } from './sender.ts'
import { producerSettings } from './settings.ts'
import { withAnySignal } from '../../runtime/abort.ts'

/** `enqueue` refuses a record only by metadata that is at most this old. */
const REFUSING_METADATA_MS = 1000

/** How long `close` waits for acknowledgements. */
const CLOSE_TIMEOUT_MS = 10_000

/** What `enqueue` lacked when it returned false: metadata of a topic, or room. */
interface Refused {
  readonly topic: string | undefined
  /** The metadata must have been asked for at this time or later, monotonic. */
  readonly sinceMs: number
  readonly bytes: number
}

const ANYTHING: Refused = { topic: undefined, sinceMs: Number.NEGATIVE_INFINITY, bytes: 1 }

/** Sends records. `send` waits for the acknowledgement of its records; `enqueue` does not wait, and is faster for many. */
export class Producer implements AsyncDisposable {
  readonly #client: ClusterClient
  readonly #onFailure: ProducerOptions['onFailure']
  readonly #accumulator: Accumulator
  readonly #recreated: RecreatedTopics
  readonly #blocked: BlockedSends
  readonly #sender: Sender
  /** What the last `enqueue` that returned false lacked. `ready` waits for it. */
  #refused: Refused = ANYTHING
  /** The first failure of an enqueued record since the last `flush`. */
  #firstFailure: TidemarkError | undefined
  #closing: Promise<void> | undefined
  readonly #isShared: () => boolean
  readonly #ended: () => void
  readonly #clientClosed = (): void => void this.close().catch(() => {})

  /** `isShared`: several parts of an application use it, so `close` does not end it. `ended` is called when it is closed. */
  constructor(client: ClusterClient, options: ProducerOptions = {}, isShared = (): boolean => false, ended = (): void => {}) {
    this.#isShared = isShared
    this.#ended = ended
    this.#client = client
    this.#onFailure = options.onFailure
    const settings = producerSettings(options)
    this.#accumulator = new Accumulator(client, settings, {
      filled: () => this.#sender.wake(),
      lost: (error, { topic, partition }, recordCount) => this.#lost(error, topic, partition, recordCount),
      dropped: (topics) => {
        this.#recreated.forget(topics)
        this.#sender.renewProducerId()
      },
    })
    this.#recreated = new RecreatedTopics(client, this.#accumulator)
    this.#blocked = new BlockedSends(client, this.#accumulator, this.#recreated, settings)
    this.#sender = new Sender(client, this.#accumulator, this.#recreated, settings)
    client.closed.addEventListener('abort', this.#clientClosed, { once: true })
  }

  /** Bytes of records not yet acknowledged. */
  get bufferedBytes(): number {
    return this.#accumulator.buffer.usedBytes
  }

  /**
   * Sends a record. Resolves when it is acknowledged. The `outcome` of an error says whether the record may have been written all the same.
   *
   * A record with a `delay` or a `deliverAt` is acknowledged when the nodes keep it: from then on it comes at its time, whatever becomes of
   * this application.
   */
  send<K, V>(
    topic: WrittenTopic<K, V>,
    record: OutgoingRecord<NoInfer<K>, NoInfer<V>>,
    options?: { readonly signal?: AbortSignal },
  ): Promise<Receipt>
  /**
   * Sends several records, or none when one of them cannot be encoded. Resolves when all are acknowledged, rejects with the first failure.
   */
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
    // No async function: with small records, promises are most of what a send costs.
    try {
      const signal = options?.signal
      this.#checkOpen()
      if (signal?.aborted) throw cancelled(signal, 'failed')
      const isOne = !isMany(records)
      const group = new SendGroup(isOne ? 1 : records.length, isOne)
      this.#submit(refOf(topic), isOne ? [records] : records, group, signal)
      if (signal !== undefined) group.listenTo(signal)
      return group.promise
    } catch (error) {
      return Promise.reject(TidemarkError.from(error))
    }
  }

  /**
   * Takes a record without waiting for anything. Returns false when the buffer is full or the topic is not known yet: await `ready` and try
   * again.
   *
   * Failures are reported to `onFailure` and by the next `flush`. The codecs of the topic have to work synchronously.
   */
  enqueue<K, V>(topic: WrittenTopic<K, V>, record: OutgoingRecord<NoInfer<K>, NoInfer<V>>): boolean {
    this.#checkOpen()
    const ref = refOf(topic)
    const info = this.#client.lastKnownTopic(ref.name)
    if (info === undefined || this.#blocked.mustWait(ref.name)) {
      this.#refused = { ...ANYTHING, topic: ref.name }
      return false
    }
    const encoded = encodeRecord(ref, record, this.#client.runtime.clock.now())
    if (encoded instanceof Promise) throw new TidemarkError('USAGE', 'enqueue needs codecs that work synchronously; use send')
    const refusal = this.#accumulator.refusalOf(info, encoded)
    if (refusal !== undefined) {
      const sinceMs = this.#client.runtime.clock.monotonic() - REFUSING_METADATA_MS
      if (info.toldMs >= sinceMs) throw refusal
      this.#refused = { ...ANYTHING, topic: ref.name, sinceMs }
      return false
    }
    if (!this.#accumulator.buffer.tryTake(encoded.sizeBytes)) {
      this.#refused = { ...ANYTHING, bytes: encoded.sizeBytes }
      return false
    }
    this.#accumulator.append(info, encoded, undefined, 0)
    return true
  }

  /**
   * Resolves when `enqueue` would take the record that it last refused, and `topic` is known. Rejects with `UNKNOWN_TOPIC`, `BUFFER_FULL`,
   * `CANCELLED`.
   */
  async ready(options: { readonly topic?: string | { readonly name: string }; readonly signal?: AbortSignal } = {}): Promise<void> {
    const { topic, signal } = options
    this.#checkOpen()
    const refused = this.#refused
    this.#refused = ANYTHING
    if (this.#blocked.codecLoading !== undefined) await untilAborted(this.#blocked.codecLoading, signal)
    const names = new Set([typeof topic === 'object' ? topic.name : topic, refused.topic])
    for (const name of names) {
      if (name === undefined) continue
      // Waiting for a topic is a first use, as sending is: nodes may create it.
      const isNew = this.#client.lastKnownTopic(name) === undefined
      const found = isNew ? this.#client.refresh(name, true) : this.#client.topicSince(name, refused.sinceMs)
      await untilAborted(Promise.resolve(found), signal)
      await untilAborted(this.#blocked.passed(name), signal)
      await untilAborted(Promise.resolve(this.#recreated.held(name)), signal)
    }
    await this.#accumulator.buffer.waitForRoom(refused.bytes, signal)
  }

  /**
   * Resolves when every record sent before the call is acknowledged or has failed. Rejects with the first failure of an enqueued record
   * since the last `flush`.
   */
  async flush(options: { readonly signal?: AbortSignal } = {}): Promise<void> {
    await untilAborted(this.#blocked.passed(), options.signal)
    this.#sender.hurry()
    await this.#accumulator.flushed(options.signal)
    const failure = this.#firstFailure
    this.#firstFailure = undefined
    if (failure !== undefined) throw failure
  }

  /**
   * Sends what is left, for up to 10 s. Records that are not acknowledged by then fail. A shared producer stays open until its client
   * closes.
   */
  close(): Promise<void> {
    if (this.#isShared() && !this.#client.closed.aborted) return this.#sendRest()
    this.#closing ??= this.#close()
    return this.#closing
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /** Puts the records into batches at once, or behind the sends that are blocked. */
  #submit<K, V>(
    ref: TopicRef<unknown, unknown, K, V>,
    records: readonly OutgoingRecord<K, V>[],
    group: SendGroup,
    signal: AbortSignal | undefined,
  ): void {
    try {
      const nowMs = this.#client.runtime.clock.now()
      const encoded = records.map((record) => encodeRecord(ref, record, nowMs))
      const info = this.#client.lastKnownTopic(ref.name)
      const appendedCount =
        info !== undefined && !this.#blocked.mustWait(ref.name) && encoded.every(isEncoded) ? this.#appendFitting(info, encoded, group) : 0
      if (appendedCount < encoded.length)
        this.#blocked.add({ topic: ref.name, records: withOwnBytes(encoded, records), from: appendedCount, group, signal })
    } catch (caught) {
      group.failRest(TidemarkError.from(caught))
    }
  }

  /** Appends as many records as there is room for. None if one seems to be refused: `BlockedSends` checks that against fresh metadata. */
  #appendFitting(info: TopicInfo, encoded: readonly EncodedRecord[], group: SendGroup): number {
    if (encoded.some((record) => this.#accumulator.refusalOf(info, record) !== undefined)) return 0
    for (const [index, record] of encoded.entries()) {
      if (!this.#accumulator.buffer.tryTake(record.sizeBytes)) return index
      this.#accumulator.append(info, record, group, index)
    }
    return encoded.length
  }

  /** `onFailure` runs in a microtask of its own: what it throws must not disturb the producer. */
  #lost(error: TidemarkError, topic: string, partition: number, recordCount: number): void {
    this.#firstFailure ??= error
    if (this.#onFailure !== undefined) queueMicrotask(() => this.#onFailure?.(error, { topic, partition, recordCount }))
  }

  #checkOpen(): void {
    if (this.#closing !== undefined || this.#client.closed.aborted) throw closedError()
  }

  async #close(): Promise<void> {
    try {
      if (!this.#client.closed.aborted) await this.#sendRest()
    } finally {
      this.#client.closed.removeEventListener('abort', this.#clientClosed)
      const unacknowledged = new TidemarkError('CLOSED', 'the producer was closed before the record was acknowledged')
      this.#sender.close(unacknowledged)
      this.#accumulator.close(unacknowledged)
      this.#blocked.close(closedError())
      this.#recreated.close()
      this.#ended()
    }
  }

  async #sendRest(): Promise<void> {
    const timeout = new AbortController()
    const timer = this.#client.runtime.timers.after(CLOSE_TIMEOUT_MS, () => timeout.abort())
    try {
      await withAnySignal([timeout.signal, this.#client.closed], (signal) => this.flush({ signal }))
    } catch (error) {
      // A `send` reports its own failures. Only those of enqueued records are left to report here.
      if (TidemarkError.is(error) && error.code !== 'CANCELLED') throw error
    } finally {
      timer.cancel()
    }
  }
}

function isMany<T>(records: T | readonly T[]): records is readonly T[] {
  return Array.isArray(records)
}

function isEncoded(record: EncodedRecord | Promise<EncodedRecord>): record is EncodedRecord {
  return !(record instanceof Promise)
}

function closedError(): TidemarkError {
  return new TidemarkError('CLOSED', 'the producer is closed', { outcome: 'failed' })
}
