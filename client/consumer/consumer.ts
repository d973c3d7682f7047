/** A consumer without a group. The application chooses the start position and tracks its own offsets. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { TopicPartition } from '../../protocol/naming/ids.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkCall, checkKnown } from '../known-options.ts'
import { type ReadTopic, refOf, type TopicRef } from '../topic.ts'
import type { ConsumerOptions, Message, PartitionLag, PartitionPosition, PositionLike } from '../types.ts'
import { type MessageBatch, streamOf } from './messages.ts'
import { PartitionFetch } from './partition-fetch.ts'
import { checkPosition, type PartitionRange, planReading, unreadCounts } from './positions.ts'
import { portionsOf, Reader, type ReadOptions, type TakenBatch } from './reader.ts'
import { type ConsumerSettings, consumerSettings } from './settings.ts'
import { withAnySignal } from '../../runtime/abort.ts'
import { withJson } from '../json-form.ts'
import { checkFunction, checkObjects } from '../arguments.ts'

/** The interval between checks for new partitions and stalls. */
export const WATCH_EVERY_MS = 10_000

export type { MessageBatch } from './messages.ts'

/** Processes one message. `signal` aborts when the consumer stops; an exception thrown after that is not treated as a failure. */
export type Handler<K, V> = (message: Message<K, V>, context: { readonly signal: AbortSignal }) => void | Promise<void>

/** Consumes topics without a group. Read with the async iterator, `batches`, `run` or `readable`. */
export class Consumer<K, V> implements AsyncIterable<Message<K, V>>, AsyncDisposable {
  readonly #client: ClusterClient
  readonly #refs: ReadonlyMap<string, TopicRef<K, V, never, never>>
  readonly #options: ConsumerOptions
  readonly #settings: ConsumerSettings
  readonly #reader: Reader<K, V>
  #started: Promise<void> | undefined
  readonly #closing = new AbortController()
  #watch: Timer | undefined
  readonly #isAtEnd = (): boolean => this.#reader.partitions.every(({ isAtEnd }) => isAtEnd)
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

  /** Yields messages until the end position or `close`. Throws non-retriable errors. Exiting the loop closes the consumer. */
  async *[Symbol.asyncIterator](): AsyncGenerator<Message<K, V>, void, undefined> {
    const { slice } = this.#client
    const isSpent = slice.sampler()
    for await (const taken of this.#batches()) {
      for (const { message } of this.#reader.messagesOf(taken)) {
        const handleUndecodable = taken.undecodable.get(message)
        if (handleUndecodable === undefined) yield message
        else await handleUndecodable()
        if (isSpent()) await slice.next()
      }
    }
  }

  /**
   * Yields batches of one partition's messages. Small stored batches that were fetched together are joined, up to 500 messages. This is the
   * fastest way to read.
   */
  async *batches(): AsyncGenerator<MessageBatch<K, V>, void, undefined> {
    for await (const taken of this.#batches({ joins: true })) {
      for (const { batch, handleUndecodable } of portionsOf(taken)) {
        if (!this.#reader.isCurrent(taken)) break
        if (handleUndecodable !== undefined) await handleUndecodable()
        else if (batch.messages.length > 0) yield batch
        if (this.#client.slice.isSpent()) await this.#client.slice.next()
      }
    }
  }

  /**
   * Calls `handler` for each message, sequentially. Resolves at the end position, when `signal` aborts, or on `close`. Rejects if the
   * handler throws or the consumer fails.
   */
  async run(handler: Handler<K, V>, options: { readonly signal?: AbortSignal } = {}): Promise<void> {
    checkFunction(handler, 'the handler of run')
    checkKnown(options, { signal: true }, 'run without a group')
    const signal = options.signal ?? this.#options.signal ?? this.#client.closed
    const stop = (): void => void this.close()
    if (signal.aborted) stop()
    signal.addEventListener('abort', stop, { once: true })
    try {
      await this.#handleAll(handler, signal)
    } catch (error) {
      // A handler may throw in response to the abort signal, which is not a failure.
      if (!signal.aborted) throw error
    } finally {
      signal.removeEventListener('abort', stop)
    }
  }

  /** Calls `work` in a process span for a message or batch from an iterator, and returns its result. `run` does this by itself. */
  trace<T>(message: Message<K, V> | MessageBatch<K, V>, work: () => T | PromiseLike<T>): Promise<T> {
    return this.#client.tracing.trace(message, undefined, work)
  }

  /** The messages as a web stream. */
  readable(): ReadableStream<Message<K, V>> {
    return streamOf(this[Symbol.asyncIterator](), () => this.close())
  }

  /** Moves the read position in a partition. Throws `UNKNOWN_PARTITION` if this consumer does not read that partition. */
  async seek(position: PositionLike): Promise<void> {
    checkPosition(position)
    await this.#start()
    this.#reader.seek(position)
  }

  /** Pauses delivery from these partitions (default: all) until `resume`. Prefetched records are kept. */
  pause(partitions?: readonly TopicPartition[]): void {
    checkObjects(partitions ?? [], 'the argument of pause')
    this.#reader.pause(partitions)
  }

  /** Resumes delivery from these partitions (default: all). */
  resume(partitions?: readonly TopicPartition[]): void {
    checkObjects(partitions ?? [], 'the argument of resume')
    this.#reader.resume(partitions)
  }

  /** Returns the offset of the next record to be delivered from each partition. */
  async positions(): Promise<PartitionPosition[]> {
    await this.#start()
    return this.#reader.positions()
  }

  /** Fetches the end offsets from the leaders and returns the lag of each partition. */
  async lag(options: { readonly signal?: AbortSignal } = {}): Promise<PartitionLag[]> {
    checkCall(options, 'lag')
    await this.#start()
    const uncommitted = this.#options.uncommitted || undefined
    const partitions = this.#reader.partitions.map(({ topic, partition, nextOffset }) => ({
      topic,
      partition,
      uncommitted,
      position: nextOffset,
    }))
    const unread = await unreadCounts(this.#client, partitions, options.signal)
    return partitions.map(({ topic, partition, position }, index) => {
      const { end, count } = unread[index] as (typeof unread)[number]
      return withJson({ topic, partition, position: BigInt(position), highWatermark: BigInt(end), lag: BigInt(count) })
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

  /** Calls `close` at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /** The loop of the iterator, without the cost of its generators. */
  async #handleAll(handler: Handler<K, V>, signal: AbortSignal): Promise<void> {
    const { slice, tracing } = this.#client
    const isSpent = slice.sampler()
    try {
      for (let taken = await this.#first(); taken !== undefined; taken = await this.#reader.next(this.#isAtEnd)) {
        for (const { message } of this.#reader.messagesOf(taken)) {
          const handleUndecodable = taken.undecodable.get(message)
          if (handleUndecodable === undefined) await tracing.process(message, undefined, () => handler(message, { signal }))
          else await handleUndecodable()
          if (isSpent()) await slice.next()
        }
      }
    } finally {
      await this.close()
    }
  }

  async *#batches(options?: ReadOptions): AsyncGenerator<TakenBatch<K, V>, void, undefined> {
    try {
      for (let taken = await this.#first(options); taken !== undefined; taken = await this.#reader.next(this.#isAtEnd, options)) yield taken
    } finally {
      await this.close()
    }
  }

  async #first(options?: ReadOptions): Promise<TakenBatch<K, V> | undefined> {
    // Ignore start-up errors caused by closing the consumer.
    await this.#start().catch((error: unknown) => {
      if (!this.#reader.isClosed) throw error
    })
    return this.#reader.next(this.#isAtEnd, options)
  }

  #start(): Promise<void> {
    this.#started ??= this.#client.tracing.detached(() => this.#begin())
    return this.#started
  }

  async #begin(): Promise<void> {
    const spans = await withAnySignal([this.#closing.signal, this.#options.signal], (signal) =>
      planReading(this.#client, this.#refs.keys(), { ...this.#options, signal }),
    )
    for (const span of spans) this.#add(span)
    // Add jitter, so that consumers that start together do not refresh their metadata at once.
    this.#watchLoop(WATCH_EVERY_MS * (0.2 + 0.8 * this.#client.runtime.random.float()))
  }

  #add({ topic, partition, start, end }: PartitionRange): void {
    const fetch = new PartitionFetch(topic, partition, start, this.#client.runtime.clock.monotonic())
    fetch.endOffset = end
    this.#reader.add(fetch)
  }

  #watchLoop(delayMs = WATCH_EVERY_MS): void {
    if (this.#reader.isClosed) return
    this.#watch = this.#client.runtime.timers.after(Math.min(delayMs, this.#settings.stallTimeoutMs), () => {
      const stalled = this.#reader.stalled()
      if (stalled !== undefined) this.#reader.fail(stalled)
      void this.#refreshTopics().finally(() => this.#watchLoop())
    })
  }

  /** Refreshes the metadata and adds new partitions, which are read from the beginning. */
  async #refreshTopics(): Promise<void> {
    const isFixed = this.#options.partitions !== undefined || (this.#options.end ?? 'never') !== 'never'
    await Promise.allSettled(
      [...this.#refs.keys()].map(async (topic) => {
        // Refresh errors are ignored here, because the fetcher encounters and reports the same errors.
        const info = await this.#client.refresh(topic)
        if (isFixed || this.#reader.isClosed) return
        for (const partition of info.partitions.keys())
          if (!this.#reader.partitions.some((candidate) => candidate.topic === topic && candidate.partition === partition))
            this.#add({ topic, partition, start: 0, end: Number.POSITIVE_INFINITY })
      }),
    )
    this.#reader.followLeaders()
  }
}

/** Indexes the topics by name. */
export function refsOf<K, V>(topics: ReadTopic<K, V> | readonly ReadTopic<K, V>[]): ReadonlyMap<string, TopicRef<K, V, never, never>> {
  return new Map((isMany(topics) ? topics : [topics]).map(refOf).map((ref) => [ref.name, ref]))
}

function isMany<T>(topics: T | readonly T[]): topics is readonly T[] {
  return Array.isArray(topics)
}
