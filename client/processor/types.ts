/** The public types of processors. */
import type { Duration } from '../../protocol/text/units.ts'
import type { GroupConsumerOptions } from '../group/types.ts'
import type { Codec } from '../topic.ts'
import type { Transaction } from '../transactions/types.ts'
import type { Message } from '../types.ts'
import type { KeyEntries } from './entries.ts'

/** A record that has a value. */
export interface ProcessorMessage<K, V> extends Message<K, V> {
  readonly value: V
}

/** The options of `Tidemark.processor`. */
export interface ProcessorOptions<K, V, State>
  extends Pick<GroupConsumerOptions, 'instanceId' | 'sessionTimeout' | 'stallTimeout' | 'filter' | 'onDecodeError'> {
  /** The consumer group. The state is stored in the topic `GROUP.state`, and late records in `GROUP.late`. */
  readonly group: string
  /** Where a new group starts. Default `earliest`. */
  readonly start?: GroupConsumerOptions['start']
  /** The codec of a key's state, and of the values of open windows. It must be synchronous. Default `json()`. */
  readonly state?: Codec<State>
  /** Returns the event time of a record, as a `Date` or in milliseconds since 1970. Default: its timestamp. */
  readonly time?: (message: ProcessorMessage<K, V>) => number | Date
  /** How far the watermark stays behind the latest event time, to wait for records that are out of order. Default 1 min. */
  readonly grace?: Duration
  /** Once a partition has had no record for this long, its time moves on with the clock. Default 10 s. */
  readonly idle?: Duration
  /** The directory of the local copies of the state. They can be deleted while no processor runs. Default `.tidemark-state`. */
  readonly directory?: string
}

/** The state of one key. */
export interface KeyState<State> {
  /** Returns a copy of the state, including the changes that are not committed yet. */
  get(): State | undefined
  /** Replaces the state. Encoded, it can have about 1 MiB. */
  set(state: State): void
  /** Removes the state. */
  delete(): void
}

/** The timers of one key. A key has at most one timer for each time. */
export interface KeyTimers {
  /** Calls the `timer` handler once the watermark has reached this time, which is a `Date` or milliseconds since 1970. */
  set(at: number | Date): void
  /** Removes the timer for this time, if there is one. */
  delete(at: number | Date): void
}

/** What a handler can do until it returns. Its changes and its output are committed together with the input's offset. */
export interface ProcessorContext<State> {
  readonly state: KeyState<State>
  readonly timers: KeyTimers
  /** A record that it sends without a delay has `time` as its default timestamp, or the present if that is earlier. */
  readonly tx: Omit<Transaction, 'ack'>
  /** The event time of the record, or the time of the timer. */
  readonly time: number
  /** The partition's latest event time, minus the grace period. All timers up to it have fired before a record is handled. */
  readonly watermark: number
  /** Copies the current record to the topic of late records, and counts it. */
  late(): void
  /** @internal */
  readonly entries: KeyEntries
  /** @internal `tx` with another default timestamp. */
  txAt(timeMs: number): Omit<Transaction, 'ack'>
}

/** A timer that has fired. */
export interface FiredTimer<K> {
  readonly key: K | null
  readonly at: number
}

/** The functions of a processor. After a failure they are called again for the same input, so they must have no other effects. */
export interface ProcessorHandlers<K, V, State> {
  /** Handles a record. */
  record(message: ProcessorMessage<K, V>, context: ProcessorContext<State>): unknown
  /** Handles a timer. */
  timer?(timer: FiredTimer<K>, context: ProcessorContext<State>): unknown
  /** Handles a record without a value, whose time is its timestamp. By default such records are skipped. */
  tombstone?(message: Message<K, never>, context: ProcessorContext<State>): unknown
  /** @internal The topics that the processor must read. */
  readonly inputs?: readonly string[]
  /** @internal Handles an entry of `tidemark/streams` that is due, and has been removed. */
  expired?(entry: { readonly key: K | null; readonly slot: string; readonly bytes: Buffer }, context: ProcessorContext<State>): unknown
}

/** The progress of one partition number. */
export interface ProcessorPartition {
  readonly partition: number
  /** The number of changelog offsets that are still to be restored. Undefined once the partition is being processed. */
  readonly restoring: number | undefined
  /** Undefined before the first record. */
  readonly watermark: number | undefined
  readonly stateBytes: number
  /** The number of late records so far. */
  readonly late: number
}

/** A member of a consumer group that keeps state and timers by key. */
export interface Processor<K, V, State> extends AsyncDisposable {
  /**
   * Processes records until `signal` aborts or `close` is called. If a handler throws, the records before are committed, and `run` rejects
   * with its error.
   */
  run(handlers: ProcessorHandlers<K, V, State>, options?: { readonly signal?: AbortSignal }): Promise<void>
  /** The partitions of this member. */
  partitions(): ProcessorPartition[]
  /** Commits the finished work, and leaves the group. */
  close(): Promise<void>
}
