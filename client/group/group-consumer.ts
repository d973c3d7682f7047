/**
 * A consumer in a group: each partition is assigned to one member, and the group commits how far it has read.
 *
 * Work is in hand from when the application gets it until it is done. With the iterator that is the last message or batch, until the next
 * is asked for. With `run` it is what handlers work on. A partition goes to another member only when no work on it is in hand.
 */
import { fromErrorDetail } from '../../protocol/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { TopicPartition } from '../../protocol/ids.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { streamOf } from '../consumer/messages.ts'
import { portionsOf, type Taken } from '../consumer/reader.ts'
import type { GroupCalls } from '../group-calls.ts'
import { cancelled } from '../../protocol/retry.ts'
import type { ReadTopic } from '../topic.ts'
import type { PartitionPosition } from '../types.ts'
import type { Assigned, Work } from './assignment.ts'
import { DeadLetters } from './dead-letters.ts'
import { GroupEmitter, type GroupEvents, type GroupListener } from './events.ts'
import { runHandler } from './run.ts'
import { GroupSession } from './session.ts'
import { type CommitSetting, type GroupSettings, groupSettings } from './settings.ts'
import { subscriptionTo } from './subscription.ts'
import type { GroupBatch, GroupConsumerOptions, GroupHandler, GroupMessage, GroupPartitionLag, RunOptions } from './types.ts'

/** A member of a consumer group. The application reads with the iterator, `batches`, `run` or `readable`. */
export class GroupConsumer<K, V> implements AsyncIterable<GroupMessage<K, V>>, AsyncDisposable {
  readonly #client: ClusterClient
  readonly #settings: GroupSettings
  readonly #session: GroupSession<K, V>
  readonly #emitter = new GroupEmitter()
  /** The last message or batch of the iterator. */
  #inHand: Work | undefined

  constructor(client: ClusterClient, topics: ReadTopic<K, V> | readonly ReadTopic<K, V>[] | RegExp, options: GroupConsumerOptions) {
    this.#client = client
    this.#settings = groupSettings(options)
    this.#session = new GroupSession(client, subscriptionTo(topics), this.#settings, this.#emitter)
    const { signal } = options
    const abort = (): void => this.#session.fail(cancelled(signal))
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

  /** Resolves when the consumer is closed, whoever closed it. */
  get ended(): Promise<void> {
    return this.#session.ended
  }

  /**
   * Calls `listener` for each event of this name. Returns a function that removes the listener. A listener that fails ends the consumer.
   */
  on<Name extends keyof GroupEvents>(name: Name, listener: GroupListener<Name>): () => void {
    return this.#emitter.on(name, listener)
  }

  /**
   * One message after the other. Asking for the next one says that the last one is done. Ends with `close`. Throws errors that retries
   * cannot solve.
   */
  async *[Symbol.asyncIterator](): AsyncGenerator<GroupMessage<K, V>, void, undefined> {
    for await (const { taken, assigned } of this.#taken()) {
      for (const { message, nextOffset } of this.#session.reader.messagesOf(taken)) {
        const work = await this.#take(taken, assigned, nextOffset)
        if (work === undefined) break
        const putAside = taken.undecodable.get(message)
        if (putAside === undefined) yield this.#session.messageOf(work, message)
        else await this.#session.passOver(work, putAside)
        this.#session.finish(work)
      }
    }
  }

  /** Messages in the batches in which they were stored. Asking for the next batch says that the last one is done. */
  async *batches(): AsyncGenerator<GroupBatch<K, V>, void, undefined> {
    for await (const { taken, assigned } of this.#taken()) {
      for (const { batch, putAside, nextOffset } of portionsOf(taken)) {
        const work = await this.#take(taken, assigned, nextOffset)
        if (work === undefined) break
        if (putAside === undefined) yield this.#session.batchOf(work, batch)
        else await this.#session.passOver(work, putAside)
        this.#session.finish(work)
      }
    }
  }

  /** The messages as a web stream. Pulling the next message says that the last one is done. */
  readable(): ReadableStream<GroupMessage<K, V>> {
    return streamOf(this[Symbol.asyncIterator](), () => this.close())
  }

  /**
   * Calls `handler` for each message. When `signal` or `close` ends it, resolves after handlers have finished and offsets are committed.
   * Rejects with the error of a handler, and with errors that retries cannot solve.
   */
  async run(handler: GroupHandler<K, V>, options: RunOptions = {}): Promise<void> {
    const { signal } = options
    const stop = (): void => void this.close()
    if (signal?.aborted) stop()
    signal?.addEventListener('abort', stop, { once: true })
    const letters = options.onFailure === 'dead-letter' ? this.#deadLetters() : undefined
    try {
      await this.#start('handled')
      await runHandler(this.#session, letters?.handlerOf(handler) ?? handler, options, this.#settings.delivery)
    } catch (error) {
      if (!(TidemarkError.is(error) && error.code === 'CANCELLED' && error === this.#session.reader.failure)) throw error
    } finally {
      signal?.removeEventListener('abort', stop)
      await this.close()
      await letters?.close()
    }
  }

  /**
   * Commits everything that is done. With the iterator that includes the last message; with `run` it is what handlers have returned from.
   *
   * With `offsets`, commits these instead. They may go back, and stand until more work is done.
   */
  async commit(offsets?: readonly (PartitionPosition & { readonly metadata?: string })[]): Promise<void> {
    if (offsets !== undefined) {
      await Promise.all(offsets.map((one) => this.#session.commitTo(one, one.metadata ?? '')))
      return
    }
    if (this.#inHand !== undefined && this.#inHand.state !== 'over') await this.#session.commit(this.#inHand)
    await this.#session.commitAll()
  }

  /**
   * Continues from an offset, in a partition that is assigned to this member. The committed offset does not go back. Throws
   * `UNKNOWN_PARTITION`, `USAGE`.
   */
  seek(position: PartitionPosition): void {
    this.#session.seek(position)
  }

  /**
   * Pauses these partitions. By default pauses all, and those that are assigned later. The consumer stays in its group. Throws
   * `UNKNOWN_PARTITION`.
   */
  pause(partitions?: readonly TopicPartition[]): void {
    this.#session.pause(partitions)
  }

  /** Continues with these partitions, by default with all. Throws `UNKNOWN_PARTITION`. */
  resume(partitions?: readonly TopicPartition[]): void {
    this.#session.resume(partitions)
  }

  /** The next offset of each partition that this member reads. */
  positions(): PartitionPosition[] {
    return this.#session.reader.positions()
  }

  /** How far behind the group is in the partitions of this member, in records and in time. */
  lag(options: { readonly signal?: AbortSignal } = {}): Promise<GroupPartitionLag[]> {
    return lagOf(this.#session.calls, this.positions(), options.signal)
  }

  /** Waits for work in hand, up to `closeTimeout`. Commits what is done, unless the application commits itself. Then leaves the group. */
  close(): Promise<void> {
    return this.#session.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  async *#taken(): AsyncGenerator<{ readonly taken: Taken<K, V>; readonly assigned: Assigned }, void, undefined> {
    try {
      await this.#start('manual')
      for (let next = await this.#session.next(); next !== undefined; next = await this.#session.next()) yield next
    } finally {
      // Leaving the loop does not say that the last message is done.
      if (this.#inHand !== undefined) this.#session.abandon(this.#inHand)
      await this.close()
    }
  }

  /** Begins work on a part of the batch. Undefined when it may not begin any more. */
  async #take(taken: Taken<K, V>, assigned: Assigned, nextOffset: number): Promise<Work | undefined> {
    if (!this.#session.isCurrent(taken)) return undefined
    const work = assigned.plan(nextOffset, taken.leaderEpoch)
    this.#inHand = work
    this.#session.begin(work)
    if (this.#settings.delivery !== 'at-most-once' || (await this.#session.commitAhead(work))) return work
    this.#session.abandon(work)
    return undefined
  }

  /** What cannot be decoded is set aside as well, unless the application has its own way with it. */
  #deadLetters(): DeadLetters {
    const letters = new DeadLetters(this.#client, this.group)
    if (this.#settings.onDecodeError === 'fail') this.#settings.onDecodeError = (error, message) => letters.setAside(error, message)
    return letters
  }

  #start(usual: CommitSetting): Promise<void> {
    const { delivery, commit } = this.#settings
    if (delivery === 'at-most-once') return this.#session.start('manual')
    return this.#session.start(commit ?? (delivery === 'effectively-once' ? 'handled' : usual))
  }
}

/** How far behind the group is in these partitions, as its coordinator knows it. Throws the first error of a partition. */
export async function lagOf(
  calls: GroupCalls,
  positions: readonly PartitionPosition[],
  signal: AbortSignal | undefined,
): Promise<GroupPartitionLag[]> {
  const { groups } = await calls.call('describeGroups', { groups: [calls.group], withoutLag: false }, { signal }, (answer) => {
    if (answer.groups[0]?.error !== undefined) throw fromErrorDetail(answer.groups[0].error)
  })
  const found = groups[0]?.partitions ?? []
  return positions.flatMap(({ topic, partition, offset }) => {
    const one = found.find((other) => other.topic === topic && other.partition === partition)
    if (one === undefined) return []
    if (one.error !== undefined) throw fromErrorDetail(one.error)
    return [
      {
        topic,
        partition,
        position: offset,
        committed: one.committedOffset === undefined ? undefined : BigInt(one.committedOffset),
        highWatermark: BigInt(one.highWatermark ?? 0),
        lag: BigInt(one.lagRecords ?? 0),
        lagMs: one.lagMs ?? 0,
      },
    ]
  })
}
