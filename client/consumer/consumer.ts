/** A consumer without a group: the application chooses where to start, and keeps track of its offsets itself. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { TopicPartition } from '../../protocol/ids.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkKnown } from '../known-options.ts'
import { type ReadTopic, refOf, type TopicRef } from '../topic.ts'
import type { ConsumerOptions, Message, PartitionLag, PartitionPosition } from '../types.ts'
import { type MessageBatch, streamOf } from './messages.ts'
import { PartitionFetch } from './partition-fetch.ts'
import { askOffsets, LATEST, planReading, type Span } from './positions.ts'
import { portionsOf, Reader, type Taken } from './reader.ts'
import { type ConsumerSettings, consumerSettings } from './settings.ts'
import { withAnySignal } from '../../runtime/abort.ts'

/** How often a consumer looks for new partitions and for progress. */
export const WATCH_EVERY_MS = 10_000

export type { MessageBatch } from './messages.ts'

/** Handles one message. `signal` aborts when reading is to end: the handler may then throw, and that counts as no failure. */
export type Handler<K, V> = (message: Message<K, V>, context: { readonly signal: AbortSignal }) => void | Promise<void>

/** Reads topics without a group: with the iterator, `batches`, `run` or `readable`. */
export class Consumer<K, V> implements AsyncIterable<Message<K, V>>, AsyncDisposable {
  readonly #client: ClusterClient
  readonly #refs: ReadonlyMap<string, TopicRef<K, V, never, never>>
  readonly #options: ConsumerOptions
  readonly #settings: ConsumerSettings
  readonly #reader: Reader<K, V>
  #started: Promise<void> | undefined
  readonly #closing = new AbortController()
  #watch: Timer | undefined
  readonly #clientClosed = (): void => {
    this.#reader.fail(new TidemarkError('CLOSED', 'the client was closed'))
    void this.close()
  }

  constructor(client: ClusterClient, topics: ReadTopic<K, V> | readonly ReadTopic<K, V>[], options: ConsumerOptions) {
    this.#client = client
    this.#refs = refsOf(topics)
    this.#options = options
    this.#settings = consumerSettings(options)
    this.#reader = new Reader(client, {
      refOf: (topic) => this.#refs.get(topic) as TopicRef<K, V, never, never>,
      settings: this.#settings,
      signal: options.signal,
    })
    client.closed.addEventListener('abort', this.#clientClosed, { once: true })
  }

  /**
   * Yields one message after the other, until the end position or `close`. Throws errors that retries cannot solve. Leaving the loop closes
   * the consumer.
   */
  async *[Symbol.asyncIterator](): AsyncGenerator<Message<K, V>, void, undefined> {
    for await (const taken of this.#batches()) {
      for (const { message } of this.#reader.messagesOf(taken)) {
        const putAside = taken.undecodable.get(message)
        if (putAside === undefined) yield message
        else await putAside()
      }
    }
  }

  /** Yields messages in the batches in which they were stored. This is the fastest way to read. */
  async *batches(): AsyncGenerator<MessageBatch<K, V>, void, undefined> {
    for await (const taken of this.#batches()) {
      for (const { batch, putAside } of portionsOf(taken)) {
        if (!this.#reader.isCurrent(taken)) break
        if (putAside !== undefined) await putAside()
        else if (batch.messages.length > 0) yield batch
      }
    }
  }

  /**
   * Calls `handler` for each message, one after the other. Resolves at the end position, or when `signal` or `close` ends it. Rejects when
   * the handler or reading fails.
   */
  async run(handler: Handler<K, V>, options: { readonly signal?: AbortSignal } = {}): Promise<void> {
    checkKnown(options, { signal: true }, 'run without a group')
    const signal = options.signal ?? this.#options.signal ?? this.#client.closed
    const stop = (): void => void this.close()
    if (signal.aborted) stop()
    signal.addEventListener('abort', stop, { once: true })
    try {
      for await (const message of this) await handler(message, { signal })
    } catch (error) {
      // A handler that heeds the signal may throw: that is no failure.
      if (!signal.aborted) throw error
    } finally {
      signal.removeEventListener('abort', stop)
    }
  }

  /** The messages as a web stream. */
  readable(): ReadableStream<Message<K, V>> {
    return streamOf(this[Symbol.asyncIterator](), () => this.close())
  }

  /** Continues from an offset, in a partition that this consumer reads. Throws `UNKNOWN_PARTITION`. */
  async seek(position: PartitionPosition): Promise<void> {
    await this.#start()
    this.#reader.seek(position)
  }

  /** Gives no more messages of these partitions, by default of all, until `resume`. What was read ahead is kept. */
  pause(partitions?: readonly TopicPartition[]): void {
    this.#reader.pause(partitions)
  }

  /** Continues with these partitions, by default with all. */
  resume(partitions?: readonly TopicPartition[]): void {
    this.#reader.resume(partitions)
  }

  /** The offset of the next record that the application gets, for each partition. */
  async positions(): Promise<PartitionPosition[]> {
    await this.#start()
    return this.#reader.positions()
  }

  /** Asks the leaders how far each partition goes, and returns how far behind the consumer is. */
  async lag(options: { readonly signal?: AbortSignal } = {}): Promise<PartitionLag[]> {
    await this.#start()
    const partitions = [...this.#reader.partitions]
    const ends = await askOffsets(this.#client, partitions, LATEST, options.signal)
    return partitions.map(({ topic, partition, nextOffset: position }, index) => {
      const highWatermark = ends[index] ?? 0
      return {
        topic,
        partition,
        position: BigInt(position),
        highWatermark: BigInt(highWatermark),
        lag: BigInt(Math.max(0, highWatermark - position)),
      }
    })
  }

  /** Stops reading. The iterator and `run` end without an error. */
  async close(): Promise<void> {
    if (this.#reader.isClosed) return
    this.#closing.abort()
    this.#watch?.cancel()
    this.#client.closed.removeEventListener('abort', this.#clientClosed)
    this.#reader.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  async *#batches(): AsyncGenerator<Taken<K, V>, void, undefined> {
    try {
      // A consumer that is closed while it starts just ends.
      await this.#start().catch((error: unknown) => {
        if (!this.#reader.isClosed) throw error
      })
      for (;;) {
        const taken = await this.#reader.next(() => this.#reader.partitions.every((one) => one.isAtEnd))
        if (taken === undefined) return
        yield taken
      }
    } finally {
      await this.close()
    }
  }

  #start(): Promise<void> {
    this.#started ??= this.#begin()
    return this.#started
  }

  async #begin(): Promise<void> {
    const spans = await withAnySignal([this.#closing.signal, this.#options.signal], (signal) =>
      planReading(this.#client, this.#refs.keys(), { ...this.#options, signal }),
    )
    for (const span of spans) this.#add(span)
    this.#watchLoop()
  }

  #add({ topic, partition, start, end }: Span): void {
    const fetch = new PartitionFetch(topic, partition, start, this.#client.runtime.clock.monotonic())
    fetch.endOffset = end
    this.#reader.add(fetch)
  }

  #watchLoop(): void {
    if (this.#reader.isClosed) return
    this.#watch = this.#client.runtime.timers.after(Math.min(WATCH_EVERY_MS, this.#settings.stallTimeoutMs), () => {
      const stalled = this.#reader.stalled()
      if (stalled !== undefined) this.#reader.fail(stalled)
      void this.#lookAtTopics().finally(() => this.#watchLoop())
    })
  }

  /** Adds new partitions of the topics. They are read from their start, because this consumer cannot have read any of them. */
  async #lookAtTopics(): Promise<void> {
    const isFixed = this.#options.partitions !== undefined || (this.#options.end ?? 'never') !== 'never'
    await Promise.allSettled(
      [...this.#refs.keys()].map(async (topic) => {
        // An error here is ignored: fetching meets the same problem and reports it.
        const info = await this.#client.refresh(topic)
        if (isFixed || this.#reader.isClosed) return
        for (const partition of info.partitions.keys())
          if (!this.#reader.partitions.some((one) => one.topic === topic && one.partition === partition))
            this.#add({ topic, partition, start: 0, end: Number.POSITIVE_INFINITY })
      }),
    )
    this.#reader.followLeaders()
  }
}

/** The references of topics, by name. */
export function refsOf<K, V>(topics: ReadTopic<K, V> | readonly ReadTopic<K, V>[]): ReadonlyMap<string, TopicRef<K, V, never, never>> {
  return new Map((isMany(topics) ? topics : [topics]).map(refOf).map((ref) => [ref.name, ref]))
}

function isMany<T>(topics: T | readonly T[]): topics is readonly T[] {
  return Array.isArray(topics)
}
