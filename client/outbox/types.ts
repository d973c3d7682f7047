/** The public types of the outbox. */
import type { Duration } from '../../protocol/text/units.ts'
import type { Tidemark } from '../connect.ts'
import type { AddOptions, JobTarget } from '../queue/add-types.ts'
import type { CodecOption, WrittenBy, WrittenTopic } from '../topic.ts'
import type { OutgoingRecord } from '../types.ts'
import type { EventCodecs, Workflow } from '../workflow/definition.ts'
import type { SignalOptions, StartOptions } from '../workflow/types.ts'

/** The options of `sqliteOutbox`. */
export interface OutboxOptions {
  /** The name of the table. Default `tidemark_outbox`. A second table has the suffix `_relay`. Both are created if they do not exist. */
  readonly table?: string | undefined
  /** The connection through which the codecs of `tidemark/schemas` find their schemas. Other codecs need none. */
  readonly tm?: Tidemark | undefined
}

/** The options of `Outbox.relay`. */
export interface RelayOptions {
  /** Ends the relay. */
  readonly signal?: AbortSignal | undefined
  /** How long after a crash or a freeze another relay takes over. Default: the node's setting for consumer groups (30 s). */
  readonly sessionTimeout?: Duration | undefined
}

/** A queue that is named without a connection. */
export interface OutboxQueue<K, V> {
  readonly topic: WrittenTopic<K, V>
  readonly group: string
}

/** The rows of an outbox that are not published yet. */
export interface OutboxStatus {
  /** The rows that are not refused, including those that wait behind a refused row of their key. */
  readonly waiting: number
  /** The age of the oldest of those in milliseconds, or 0. */
  readonly lagMs: number
  readonly refused: number
}

/** A row that the cluster has refused. */
export interface RefusedRow {
  readonly id: string
  /** `record`, `job`, `start` or `signal`. */
  readonly kind: string
  readonly topic: string
  readonly key: Buffer | null
  /** The code and message of the error. */
  readonly error: string
}

/**
 * A table in the application's database, whose rows a relay publishes exactly once. `Client` is the application's open transaction. `Done` is
 * what a write returns: a promise with PostgreSQL, and nothing with SQLite, whose writes are synchronous.
 */
export interface Outbox<Client, Done> {
  /** Inserts one or several records. A `delay` counts from now. */
  send<K, V>(
    client: Client,
    topic: WrittenTopic<K, V>,
    records: OutgoingRecord<NoInfer<K>, NoInfer<V>> | readonly OutgoingRecord<NoInfer<K>, NoInfer<V>>[],
  ): Done
  /** Inserts a job. To look it up later, give it an `id`. */
  add<K, V>(
    client: Client,
    queue: JobTarget<K, V> | OutboxQueue<K, V>,
    value: NoInfer<V> | null,
    options?: Omit<AddOptions<NoInfer<K>>, 'signal'>,
  ): Done
  /** Inserts the start of a run. It has no effect if a run with its id exists. */
  start<Input extends CodecOption, Result extends CodecOption, Events extends EventCodecs>(
    client: Client,
    workflow: Workflow<Input, Result, Events>,
    input: WrittenBy<Input>,
    options?: StartOptions,
  ): Done
  /** Inserts an event for a run. Its row is refused if the run is unknown or has finished. */
  signal<Input extends CodecOption, Result extends CodecOption, Events extends EventCodecs, Event extends keyof Events & string>(
    client: Client,
    workflow: Workflow<Input, Result, Events>,
    id: string,
    event: Event,
    value: WrittenBy<Events[Event]>,
    options?: SignalOptions<WrittenBy<Input>>,
  ): Done
  /** Creates the tables unless they exist. The first write and the relay do that too. */
  create(): Promise<void>
  /**
   * Publishes and deletes committed rows until `signal` aborts or `tm` closes. Of all the relays of a table, one is active. It retries during
   * outages of the database and the cluster, and rejects for other errors.
   */
  relay(tm: Tidemark, options?: RelayOptions): Promise<void>
  /** Counts the rows. */
  status(): Promise<OutboxStatus>
  /** Lists the oldest 1,000 refused rows. */
  refused(): Promise<RefusedRow[]>
  /** Returns refused rows to the relay, and resolves with their number. */
  retry(ids: readonly string[] | 'all'): Promise<number>
  /** Deletes refused rows, and resolves with their number. */
  drop(ids: readonly string[] | 'all'): Promise<number>
}
