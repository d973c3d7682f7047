/**
 * The group consumer: each partition is assigned to one member, and the group commits its progress.
 *
 * A message or batch is "in flight" while the application is processing it. With the iterator, it is in flight until the application
 * requests the next one. With `run`, it is in flight while its handler is running. A revoked partition is released when it has no work in
 * flight.
 */
import { fromErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { TopicPartition } from '../../protocol/naming/ids.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { type MessageBatch, streamOf } from '../consumer/messages.ts'
import { portionsOf, type ReadOptions, type TakenBatch } from '../consumer/reader.ts'
import type { GroupCalls } from '../group-calls.ts'
import { cancelled } from '../../protocol/retry.ts'
import type { ReadTopic } from '../topic.ts'
import type { Message, PartitionPosition, PositionLike } from '../types.ts'
import type { PartitionState, Work } from './partition-state.ts'
import { DeadLetters } from './dead-letters.ts'
import { GROUP_EVENTS, GroupEmitter, type GroupEvents, type GroupListener } from './events.ts'
import { checkRunOptions, plainProcessor, runHandler } from './run.ts'
import { GroupSession } from './session.ts'
import { type CommitSetting, type GroupSettings, groupSettings, transactionalUsageError } from './settings.ts'
import { subscriptionTo } from './subscription.ts'
import type {
  GroupBatch,
  GroupConsumerOptions,
  GroupHandler,
  GroupMessage,
  GroupPartitionLag,
  RunOptions,
  TransactionalConsumerOptions,
  TransactionalHandler,
} from './types.ts'
import { withJson } from '../json-form.ts'
import { checkPosition, toOffset } from '../consumer/positions.ts'
import { checkFunction, checkObjects } from '../arguments.ts'
import { checkCall, checkChoice } from '../known-options.ts'

/** A member of a consumer group with effectively-once delivery to topics. Its offsets are committed only by the transactions of `run`. */
export interface TransactionalConsumer<K, V>
  extends AsyncDisposable,
    Pick<GroupConsumer<K, V>, 'group' | 'memberId' | 'ended' | 'on' | 'pause' | 'resume' | 'positions' | 'lag' | 'close'> {
  /**
   * Calls `handler` for each message, and commits the records that it sends with `tx` together with the message's offset. When stopped by
   * `signal` or `close`, resolves after handlers have finished and their output is committed. Rejects if a handler throws, or if the output
   * cannot be written for a reason that retries do not fix.
   */
  run(handler: TransactionalHandler<K, V>, options?: RunOptions): Promise<void>
}

/** A member of a consumer group. Read from it with the async iterator, `batches`, `run` or `readable`. */
export class GroupConsumer<K, V> implements AsyncIterable<GroupMessage<K, V>>, AsyncDisposable {
  readonly #client: ClusterClient
  readonly #settings: GroupSettings
  readonly #session: GroupSession<K, V>
  readonly #emitter = new GroupEmitter()
  /** The message or batch that the iterator yielded last. */
  #inFlight: Work | undefined

  constructor(
    client: ClusterClient,
    topics: ReadTopic<K, V> | readonly ReadTopic<K, V>[] | RegExp,
    options: GroupConsumerOptions | TransactionalConsumerOptions,
  ) {
    this.#client = client
    this.#settings = groupSettings(options)
    this.#session = new GroupSession(client, subscriptionTo(topics), this.#settings, this.#emitter)
    const { signal } = options
    const abort = (): void => {
      this.#session.stopReason ??= signal?.reason
      this.#session.fail(cancelled(signal))
    }
    if (signal?.aborted) abort()
    signal?.addEventListener('abort', abort, { once: true })
    void this.ended.then(() => signal?.removeEventListener('abort', abort))
  }

  /** The id of the group. */
  get group(): string {
    return this.#settings.group
  }

  /** The id of this member in its group. */
  get memberId(): string {
    return this.#session.memberId
  }

  /** Resolves when the consumer has closed, for any reason. */
  get ended(): Promise<void> {
    return this.#session.ended
  }

  /** Adds an event listener, and returns a function that removes it. If a listener throws or rejects, the consumer fails. */
  on<Name extends keyof GroupEvents>(name: Name, listener: GroupListener<Name>): () => void {
    checkFunction(listener, 'the listener')
    checkChoice(name, Object.keys(GROUP_EVENTS), 'the event')
    return this.#emitter.on(name, listener)
  }

  /**
   * Iterates over messages. Requesting the next message marks the previous one as done. The iteration ends on `close`, and throws
   * non-retriable errors.
   */
  async *[Symbol.asyncIterator](): AsyncGenerator<GroupMessage<K, V>, void, undefined> {
    for await (const { taken, assigned } of this.#fetchedBatches()) {
      for (const { message, nextOffset } of this.#session.reader.messagesOf(taken)) {
        const work = await this.#beginWork(taken, assigned, nextOffset)
        if (work === undefined) break
        const handleUndecodable = taken.undecodable.get(message)
        if (handleUndecodable === undefined) yield this.#session.messageOf(work, message)
        else await this.#session.skipUndecodable(work, handleUndecodable)
        this.#session.finish(work)
        if (this.#client.slice.isSpent()) await this.#client.slice.next()
      }
    }
  }

  /**
   * Iterates over batches of one partition's messages. Small stored batches that were fetched together are joined, up to 500 messages.
   * Requesting the next batch marks the previous one as done.
   */
  async *batches(): AsyncGenerator<GroupBatch<K, V>, void, undefined> {
    for await (const { taken, assigned } of this.#fetchedBatches({ joins: true })) {
      for (const { batch, handleUndecodable, nextOffset } of portionsOf(taken)) {
        const work = await this.#beginWork(taken, assigned, nextOffset)
        if (work === undefined) break
        if (handleUndecodable === undefined) yield this.#session.batchOf(work, batch)
        else await this.#session.skipUndecodable(work, handleUndecodable)
        this.#session.finish(work)
        if (this.#client.slice.isSpent()) await this.#client.slice.next()
      }
    }
  }

  /** The messages as a web stream. Pulling the next message marks the previous one as done. */
  readable(): ReadableStream<GroupMessage<K, V>> {
    return streamOf(this[Symbol.asyncIterator](), () => this.close())
  }

  /**
   * Calls `handler` for each message. When stopped by `signal` or `close`, resolves after handlers have finished and offsets are committed.
   * Rejects if a handler throws or a non-retriable error occurs.
   */
  async run(handler: GroupHandler<K, V>, options: RunOptions = {}): Promise<void> {
    checkFunction(handler, 'the handler of run')
    checkRunOptions(options, this.#settings.delivery)
    const { signal } = options
    const stop = (): void => {
      this.#session.stopReason ??= signal?.reason
      void this.close()
    }
    if (signal?.aborted) stop()
    signal?.addEventListener('abort', stop, { once: true })
    const deadLetters = options.onFailure === 'dead-letter' ? new DeadLetters(this.#client, this.group, this.#session) : undefined
    try {
      await this.#client.tracing.detached(() =>
        this.#settings.isTransactional
          ? this.#runTransactional(handler as unknown as TransactionalHandler<K, V>, options, deadLetters)
          : this.#runPlain(handler, options, deadLetters),
      )
    } catch (error) {
      if (!(TidemarkError.is(error) && error.code === 'CANCELLED' && error === this.#session.reader.failure)) throw error
    } finally {
      signal?.removeEventListener('abort', stop)
      await this.close()
      await deadLetters?.close()
    }
  }

  /** Calls `work` in a process span for a message or batch from an iterator, and returns its result. `run` does this by itself. */
  trace<T>(message: Message<K, V> | MessageBatch<K, V>, work: () => T | PromiseLike<T>): Promise<T> {
    return this.#client.tracing.trace(message, this.group, work)
  }

  /**
   * Commits all finished messages. With the iterator, that includes the last message yielded; with `run`, the messages whose handlers have
   * returned.
   *
   * If `offsets` is given, commits those offsets instead. They may be lower than the committed offsets, and stay in effect until more
   * messages finish.
   */
  async commit(offsets?: readonly (PositionLike & { readonly metadata?: string })[]): Promise<void> {
    if (this.#settings.isTransactional) throw transactionalUsageError('`commit`')
    if (offsets !== undefined) {
      checkObjects(offsets, 'the argument of commit')
      for (const { offset } of offsets) toOffset(offset)
      await Promise.all(offsets.map((one) => this.#session.commitExplicit(one, one.metadata ?? '')))
      return
    }
    if (this.#inFlight !== undefined && this.#inFlight.state !== 'over') await this.#session.commit(this.#inFlight)
    await this.#session.commitAll()
  }

  /**
   * Moves the read position in an assigned partition. Seeking backwards does not lower the committed offset. Throws `UNKNOWN_PARTITION` if
   * the partition is not assigned to this member, or `USAGE` for an invalid offset.
   *
   * After a forward seek, automatic commits pass the skipped records once all earlier ones have finished. With `run`, handlers still
   * receive the records that were already dispatched, up to one batch per partition.
   */
  seek(position: PositionLike): void {
    if (this.#settings.isTransactional) throw transactionalUsageError('`seek`')
    checkPosition(position)
    this.#session.seek(position)
  }

  /**
   * Pauses these partitions. Without an argument, pauses all partitions, including those assigned later. The consumer stays in its group.
   * Throws `UNKNOWN_PARTITION`.
   */
  pause(partitions?: readonly TopicPartition[]): void {
    checkObjects(partitions ?? [], 'the argument of pause')
    this.#session.pause(partitions)
  }

  /** Resumes these partitions, by default all. Throws `UNKNOWN_PARTITION`. */
  resume(partitions?: readonly TopicPartition[]): void {
    checkObjects(partitions ?? [], 'the argument of resume')
    this.#session.resume(partitions)
  }

  /** The next offset of each partition that this member reads. */
  positions(): PartitionPosition[] {
    return this.#session.reader.positions()
  }

  /** The lag of the group in this member's partitions, in records and in time. */
  async lag(options: { readonly signal?: AbortSignal } = {}): Promise<GroupPartitionLag[]> {
    checkCall(options, 'lag')
    return lagOf(this.#session.calls, this.positions(), options.signal)
  }

  /** Waits up to `closeTimeout` for in-flight work, commits finished messages (unless commits are manual), and leaves the group. */
  close(): Promise<void> {
    return this.#session.close()
  }

  /** Calls `close` at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  async *#fetchedBatches(
    options?: ReadOptions,
  ): AsyncGenerator<{ readonly taken: TakenBatch<K, V>; readonly assigned: PartitionState }, void, undefined> {
    if (this.#settings.isTransactional) throw transactionalUsageError('iteration')
    try {
      await this.#client.tracing.detached(() => this.#start('manual'))
      for (let next = await this.#session.next(options); next !== undefined; next = await this.#session.next(options)) yield next
    } finally {
      // Leaving the loop does not mark the last message as done.
      if (this.#inFlight !== undefined) this.#session.abandon(this.#inFlight)
      await this.close()
    }
  }

  /** Starts work on part of a batch. Returns undefined if the partition was revoked or repositioned in the meantime. */
  async #beginWork(taken: TakenBatch<K, V>, assigned: PartitionState, nextOffset: number): Promise<Work | undefined> {
    if (!this.#session.isCurrent(taken)) return undefined
    const work = assigned.plan(nextOffset, taken.leaderEpoch)
    this.#inFlight = work
    this.#session.begin(work)
    if (this.#settings.delivery !== 'at-most-once' || (await this.#session.commitAhead(work))) return work
    this.#session.abandon(work)
    return undefined
  }

  /** With `deadLetters`, undecodable records are dead-lettered too, unless the application handles them with `onDecodeError`. */
  async #runPlain(handler: GroupHandler<K, V>, options: RunOptions, deadLetters: DeadLetters | undefined): Promise<void> {
    const settings = this.#settings
    if (deadLetters !== undefined && settings.onDecodeError === 'fail')
      settings.onDecodeError = (error, message) => deadLetters.write(error, message)
    await this.#start('handled')
    const traced: GroupHandler<K, V> = (message, context) =>
      this.#client.tracing.process(message, settings.group, () => handler(message, context), context.signal)
    await runHandler(this.#session, plainProcessor(this.#session, deadLetters?.handlerOf(traced) ?? traced), options, settings.delivery)
  }

  async #runTransactional(handler: TransactionalHandler<K, V>, options: RunOptions, deadLetters: DeadLetters | undefined): Promise<void> {
    const deadLettersUndecodable = deadLetters !== undefined && this.#settings.onDecodeError === 'fail'
    if (deadLettersUndecodable) this.#settings.onDecodeError = (error) => Promise.reject(error)
    const { runTransactional } = await import('./transactional-run.ts')
    await runTransactional({ client: this.#client, session: this.#session, handler, options, deadLetters, deadLettersUndecodable })
  }

  #start(defaultStyle: CommitSetting): Promise<void> {
    const { delivery, commit } = this.#settings
    if (delivery === 'at-most-once') return this.#session.start('manual')
    return this.#session.start(commit ?? (delivery === 'effectively-once' ? 'handled' : defaultStyle))
  }
}

/** Requests the group's lag in these partitions from its coordinator. Throws the first partition error. */
export async function lagOf(
  calls: GroupCalls,
  positions: readonly PartitionPosition[],
  signal: AbortSignal | undefined,
): Promise<GroupPartitionLag[]> {
  const { groups } = await calls.call('describeGroups', { groups: [calls.group], withoutLag: false }, { signal }, (response) => {
    if (response.groups[0]?.error !== undefined) throw fromErrorDetail(response.groups[0].error)
  })
  const found = groups[0]?.partitions ?? []
  return positions.flatMap(({ topic, partition, offset }) => {
    const one = found.find((other) => other.topic === topic && other.partition === partition)
    if (one === undefined) return []
    if (one.error !== undefined) throw fromErrorDetail(one.error)
    return [
      withJson({
        topic,
        partition,
        position: offset,
        committed: one.committedOffset === undefined ? undefined : BigInt(one.committedOffset),
        highWatermark: BigInt(one.highWatermark ?? 0),
        lag: BigInt(one.lagRecords ?? 0),
        lagMs: one.lagMs ?? 0,
      }),
    ]
  })
}
