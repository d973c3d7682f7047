/** A live table: an in-memory view of a compacted topic. */
import { TidemarkError } from '../../protocol/errors.ts'
import { cancelled, untilAborted, waitAtMost } from '../../protocol/retry.ts'
import type { Admin } from '../admin/admin.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkKnown, type KnownOptions } from '../known-options.ts'
import type { Producer } from '../producer/producer.ts'
import { refOf, type TopicLike } from '../topic.ts'
import { ABSENT } from './contents.ts'
import { TableEmitter } from './events.ts'
import { Follower } from './follower.ts'
import { TableFormat } from './format.ts'
import type { TableEvents, TableListener, TableOptions, TableWriteOptions } from './types.ts'
import { TableView } from './view.ts'
import { TableWriter } from './writer.ts'
import { checkFunction } from '../arguments.ts'

const KNOWN_OPTIONS: KnownOptions<TableOptions> = { maxBytes: true, filter: true, keys: true, signal: true }
const KNOWN_WRITE_OPTIONS: KnownOptions<TableWriteOptions> = { headers: true, signal: true }

/** How long `close` waits for pending writes. */
const CLOSE_TIMEOUT_MS = 10_000

/** The services that a table uses from its `Tidemark` client. */
export interface TableHost {
  readonly client: ClusterClient
  readonly admin: Admin
  readonly producer: () => Producer
  /** Tracks a table so that the client can close it. Returns a function that ends the tracking. */
  readonly track: (table: { close(): Promise<void> }) => () => void
}

/**
 * The latest value of each key of a compacted topic, held in memory and updated continuously. Created by `Tidemark.table`.
 *
 * Two keys are equal if their encoded bytes are equal. Values are shared between reads and must not be modified.
 *
 * If the latest record of a key cannot be decoded, `get` and `has` throw `SERIALIZATION_FAILED` for that key, and so does an iteration
 * that reaches it.
 */
export class Table<K, V, KeyWritten = K, ValueWritten = V> implements Iterable<[K, V]>, AsyncDisposable {
  readonly #host: TableHost
  readonly #format: TableFormat<K, V, KeyWritten, ValueWritten>
  readonly #events: TableEmitter<K, V>
  readonly #view: TableView<K, V, KeyWritten>
  readonly #follower: Follower
  readonly #writer: TableWriter
  readonly #untrack: () => void
  #closing: Promise<void> | undefined

  private constructor(host: TableHost, like: TopicLike<K, V, KeyWritten, ValueWritten>, options: TableOptions<KeyWritten>) {
    const { client, admin, producer } = host
    this.#host = host
    this.#format = new TableFormat(refOf(like), client)
    const { topic } = this.#format
    this.#events = new TableEmitter((problem) => client.warnings.warn('TIDEMARK_TABLE_ERROR', `table ${topic}`, problem))
    this.#view = new TableView(this.#format, this.#events, options, client)
    this.#follower = new Follower({ client, admin, topic, sink: this.#view, report: (error) => this.#events.emitError(error) })
    const versionsOf = (id: string) => this.#view.contents.versionsOf(id)
    this.#writer = new TableWriter({ topic, clock: client.runtime.clock, follower: this.#follower, producer, versionsOf })
    this.#untrack = host.track(this)
  }

  /** Implements `Tidemark.table`. @internal */
  static async open<K, V, KeyWritten, ValueWritten>(
    host: TableHost,
    topic: TopicLike<K, V, KeyWritten, ValueWritten>,
    options: TableOptions<KeyWritten>,
  ): Promise<Table<K, V, KeyWritten, ValueWritten>> {
    checkKnown<TableOptions>(options, KNOWN_OPTIONS, 'a table')
    if (options.signal?.aborted) throw cancelled(options.signal)
    const table = new Table(host, topic, options)
    try {
      await untilAborted(table.#follower.start(), options.signal)
      return table
    } catch (error) {
      await table.close()
      throw error
    }
  }

  /** The number of keys. */
  get size(): number {
    return this.#view.contents.size
  }

  /** The estimated memory usage in bytes, which `maxBytes` limits. */
  get bytes(): number {
    return this.#view.contents.bytes
  }

  /**
   * True if the table is receiving updates and is at most 15 s behind the topic. False while a partition is unreachable, during a reload,
   * after an error that interrupts reading, while an open transaction holds it back for longer, and after `close`. The table then still
   * returns its last known contents.
   */
  get isCurrent(): boolean {
    return this.#follower.isCurrent
  }

  /** Returns the value of a key from memory, or undefined if the table does not have the key. */
  get(key: KeyWritten): V | undefined {
    const stored = this.#view.read(this.#format.idOf(key))
    return stored === ABSENT ? undefined : this.#format.fromStored(stored)
  }

  /** Whether the table has the key. */
  has(key: KeyWritten): boolean {
    return this.#view.read(this.#format.idOf(key)) !== ABSENT
  }

  /** Iterates over the keys and their values, in no particular order. */
  *entries(): Generator<[K, V], void, undefined> {
    for (const id of this.#view.contents.ids()) {
      // Look up the current contents, because a reload may have replaced them since the iteration started.
      const stored = this.#view.read(id)
      if (stored !== ABSENT) yield [this.#format.keyOf(id), this.#format.fromStored(stored)]
    }
  }

  /** Iterates over the keys, in no particular order. */
  *keys(): Generator<K, void, undefined> {
    for (const [key] of this.entries()) yield key
  }

  /** Iterates over the values, in no particular order. */
  *values(): Generator<V, void, undefined> {
    for (const [, value] of this.entries()) yield value
  }

  /** Calls `callback` for each key, like `Map.forEach`. */
  forEach(callback: (value: V, key: K, table: this) => void): void {
    checkFunction(callback, 'the callback of forEach')
    for (const [key, value] of this.entries()) callback(value, key, this)
  }

  /** Iterates like `entries`. */
  [Symbol.iterator](): Generator<[K, V], void, undefined> {
    return this.entries()
  }

  /** Adds a listener for `change` or `error`, and returns a function that removes it. */
  on<Name extends keyof TableEvents<K, V>>(name: Name, listener: TableListener<K, V, Name>): () => void {
    return this.#events.on(name, listener)
  }

  /** Writes the value of a key. Resolves when the record is acknowledged and this table has applied it. */
  async set(key: KeyWritten, value: ValueWritten, options: TableWriteOptions = {}): Promise<void> {
    this.#checkWritable(options)
    await this.#writer.set(this.#format.idOf(key), this.#format.encodeValue(value), options)
  }

  /**
   * Deletes a key by writing a tombstone. Resolves when the tombstone is acknowledged and this table has applied it. After partitions were
   * added, it first waits for any records that an open transaction holds back in the former partitions.
   */
  async delete(key: KeyWritten, options: TableWriteOptions = {}): Promise<void> {
    this.#checkWritable(options)
    await this.#writer.delete(this.#format.idOf(key), options)
  }

  /** Waits up to 10 s for pending writes, and stops updating the table. Its contents remain readable. */
  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  /** Calls `close` at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  #checkWritable(options: TableWriteOptions): void {
    checkKnown(options, KNOWN_WRITE_OPTIONS, 'a write to a table')
    if (this.#closing !== undefined) throw this.#closedError()
  }

  async #close(): Promise<void> {
    await waitAtMost(this.#host.client.runtime.timers, CLOSE_TIMEOUT_MS, this.#writer.settled())
    this.#follower.stop(this.#closedError())
    this.#untrack()
  }

  #closedError(): TidemarkError {
    return new TidemarkError('CLOSED', `the table of topic ${this.#format.topic} is closed`, { outcome: 'failed' })
  }
}
