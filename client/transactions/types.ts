/** The public types of transactions. */
import type { CompressionName } from '../../protocol/compression/compression.ts'
import type { Duration, Size } from '../../protocol/text/units.ts'
import type { MessageBatch } from '../consumer/messages.ts'
import type { AddOptions, JobTarget } from '../queue/add-types.ts'
import type { CodecOption, WrittenBy, WrittenTopic } from '../topic.ts'
import type { Message, OutgoingRecord } from '../types.ts'
import type { EventCodecs } from '../workflow/definition.ts'
import type { SignalOptions, StartOptions, WorkflowTarget } from '../workflow/types.ts'

/** A record to send in a transaction. Its `delay` begins between the call of `send` and the commit. */
export type TransactionRecord<K, V> = OutgoingRecord<K, V>

/**
 * Collects records and acknowledgements, which take effect together or not at all. It is valid until the function that received it
 * returns; later calls fail with `CLOSED`. If any call fails, the transaction fails, even if the error is caught.
 */
export interface Transaction {
  /**
   * Adds one or several records. Resolves when they are encoded and buffered; they are written when the transaction commits. A send that
   * is not awaited is still part of the transaction.
   */
  send<K, V>(
    topic: WrittenTopic<K, V>,
    records: TransactionRecord<NoInfer<K>, NoInfer<V>> | readonly TransactionRecord<NoInfer<K>, NoInfer<V>>[],
  ): Promise<void>
  /** Adds a job to a queue, and resolves with its id. Later jobs of the transaction can depend on it. It exists once the transaction commits. */
  add<K, V>(queue: JobTarget<K, V>, value: NoInfer<V> | null, options?: AddOptions<NoInfer<K>>): Promise<string>
  /** Starts a run of a workflow when the transaction commits, unless a run with its id exists by then. Resolves with the id. */
  start<Input extends CodecOption, Result extends CodecOption, Events extends EventCodecs>(
    workflow: WorkflowTarget<Input, Result, Events>,
    input: WrittenBy<Input>,
    options?: StartOptions,
  ): Promise<string>
  /** Sends an event to a run when the transaction commits. The transaction fails with `UNKNOWN_RUN` or `RUN_FINISHED` like `signal`. */
  signal<Input extends CodecOption, Result extends CodecOption, Events extends EventCodecs, Event extends keyof Events & string>(
    workflow: WorkflowTarget<Input, Result, Events>,
    id: string,
    event: Event,
    value: WrittenBy<Events[Event]>,
    options?: SignalOptions<WrittenBy<Input>>,
  ): Promise<void>
  /**
   * Acknowledges a job from a queue, or commits the offset of a message or batch from a consumer group, as part of the transaction. The
   * offset also covers all earlier messages of the partition. The consumer needs `commit: 'manual'`, which is the default of the iterator.
   * A job completes with an empty result.
   */
  ack(message: Message<unknown, unknown> | MessageBatch<unknown, unknown>): void
}

/** Options for `transaction`. Durations are milliseconds or strings such as `'30s'`. Sizes are bytes or strings such as `'1MiB'`. */
export interface TransactionOptions {
  /**
   * Fails the transaction with `TRANSACTION_ABORTED` if its commit has not been requested this long after the call. Default: none. The
   * node setting `transactions.timeout_max` (1 h) always limits the time from the first write to the commit.
   */
  readonly timeout?: Duration
  /** Fails the transaction with `CANCELLED`, unless its commit has already been requested. */
  readonly signal?: AbortSignal
  /**
   * How much memory the buffered records may use. Beyond it, they are written while the function is still running, and `send` waits for the
   * cluster. Default 32 MiB. Each record counts about 300 bytes more than its size. Once records are written, the consumers of their
   * partitions wait until the transaction ends.
   */
  readonly bufferBytes?: Size
  /** The compression codec for batches. Default `none`. */
  readonly compression?: CompressionName
  /**
   * The time allowed for each batch to be acknowledged, including retries. After that, the transaction fails. Default: the shortest
   * `deliveryTimeout` of the queues passed to `tx.add` before the first write, or else 2 min.
   */
  readonly deliveryTimeout?: Duration
}
