/** The public types of the group consumer. */
import type { TopicPartition } from '../../protocol/naming/ids.ts'
import type { Duration } from '../../protocol/text/units.ts'
import type { MessageBatch } from '../consumer/messages.ts'
import type { DatabaseOffsetStore } from '../offset-stores/table.ts'
import type { Transaction } from '../transactions/types.ts'
import type { Message, ReadingOptions, StartPosition } from '../types.ts'

/** A record read by a group consumer. */
export interface GroupMessage<K, V> extends Message<K, V> {
  /** The assignment epoch. It increases each time the partition is assigned, so an external store can use it as a fencing token. */
  readonly epoch: number
  /**
   * Commits this message and all earlier messages of its partition. Resolves when the commit is durable. Rejects with `STALE_MEMBER_EPOCH`
   * if the partition was reassigned.
   */
  commit(options?: { readonly metadata?: string }): Promise<void>
}

/** Messages of one partition, in order, which are committed together. */
export interface GroupBatch<K, V> extends MessageBatch<K, V> {
  /** The assignment epoch, as in `GroupMessage`. */
  readonly epoch: number
  /** Commits this batch and all earlier messages of its partition. Resolves and rejects like `GroupMessage.commit`. */
  commit(options?: { readonly metadata?: string }): Promise<void>
}

/**
 * The delivery guarantee. `at-most-once`: a crash can lose in-flight records. `at-least-once`: a crash can redeliver uncommitted records.
 * `effectively-once`: neither, provided that results and offsets are stored in one transaction.
 */
export type Delivery = 'at-most-once' | 'at-least-once' | 'effectively-once'

/** When offsets are committed: on the application's `commit` calls (`manual`), after each message (`handled`), or at an interval. */
export type CommitStyle = 'manual' | 'handled' | { readonly interval: Duration }

/** A partition that is assigned to a member, and the epoch of the assignment. */
export interface AssignedPartition extends TopicPartition {
  readonly epoch: number
}

/**
 * Offsets that the application stores with its own results, in the same transaction. For SQLite and PostgreSQL, use `sqliteOffsets` or
 * `postgresOffsets` instead of implementing this interface.
 */
export interface OffsetStore {
  /**
   * Returns the offset at which to resume a newly assigned partition: the offset after the last record whose result is stored, or undefined
   * if there is none. After this call, the store must reject writes with a lower epoch. Include `topicId` in the key of a stored offset,
   * because a recreated topic has a new id and its offsets restart.
   */
  load(partition: AssignedPartition & { readonly topicId: string }): bigint | undefined | Promise<bigint | undefined>
  /**
   * Stores `offset` as the offset at which to resume, because the consumer's `filter` has skipped the records before it. Must do nothing if
   * the stored epoch or offset is higher. Called at most every 10 s per partition, and when the partition is released. If it throws, the
   * consumer fails. Without this method, a restart reads the skipped records again.
   */
  advance?(partition: AssignedPartition & { readonly topicId: string }, offset: bigint): void | Promise<void>
}

interface GroupOptions extends ReadingOptions {
  /** The group id: 1 to 249 characters. */
  readonly group: string
  /**
   * Where to start in a partition without a committed offset. With `committed`, such a partition fails with `OFFSET_NOT_COMMITTED`.
   * Partitions and topics that are created after the group has subscribed are always read from their start.
   */
  readonly start: StartPosition | 'committed'
  /**
   * Enables static membership: an id of this process that stays the same across restarts. A restart within the session timeout keeps the
   * assignment. A second process with the same id emits `waiting`, and takes over when the first one leaves or its session expires.
   */
  readonly instanceId?: string
  /**
   * The assignment strategy. `uniform` (default) balances partitions and moves as few as possible. `range` assigns partitions with the same
   * number in all topics to the same member.
   */
  readonly assignor?: 'uniform' | 'range'
  /**
   * When to commit. Default: `handled` for `run` and for `effectively-once`, otherwise `manual`. Not allowed with `at-most-once`, which
   * commits before handling.
   */
  readonly commit?: CommitStyle
  /**
   * How long the coordinator waits for a heartbeat before it reassigns this member's partitions. It does not limit how long a handler runs.
   * Default: the node's setting (30 s).
   */
  readonly sessionTimeout?: Duration
  /**
   * How long in-flight work may continue after its partition is revoked. Shortly before the timeout, the handler's signal aborts and its
   * record is no longer committed. Default 5 min.
   */
  readonly rebalanceTimeout?: Duration
  /** How long `close` waits for handlers, then for the last commit. Default 10 s. */
  readonly closeTimeout?: Duration
}

/**
 * The options of a group consumer. `delivery` selects the delivery guarantee, by default `at-least-once`. With `effectively-once`, `offsets`
 * loads the offsets that the application stores with its results. If the results go to topics, see `TransactionalConsumerOptions`.
 */
export type GroupConsumerOptions = GroupOptions &
  (
    | { readonly delivery?: 'at-most-once' | 'at-least-once'; readonly offsets?: never }
    | { readonly delivery: 'effectively-once'; readonly offsets: OffsetStore | DatabaseOffsetStore }
  )

/** The options of a `TransactionalConsumer`, which commits the records that its handler sends together with the offsets. */
export interface TransactionalConsumerOptions extends GroupOptions {
  readonly delivery: 'effectively-once'
  readonly offsets?: never
  readonly commit?: never
}

/** The options of `GroupConsumer.run`. */
export interface RunOptions {
  /** The maximum number of concurrent handler calls. Default 1. */
  readonly concurrency?: number
  /**
   * `partition` (default): messages of the same partition are handled sequentially. `key`: only messages with the same key are handled
   * sequentially, and messages without a key in any order.
   */
  readonly ordering?: 'partition' | 'key'
  /**
   * What to do if a handler throws or a record cannot be decoded. `stop` (default): `run` rejects. `dead-letter`: the record is copied to
   * the topic `<topic>.<group>.dead`, and `run` continues.
   */
  readonly onFailure?: 'stop' | 'dead-letter'
  /** Ends `run`: handlers finish, offsets are committed, and the member leaves the group. */
  readonly signal?: AbortSignal
}

/**
 * Handles one message. `signal` aborts when the message can no longer be committed, because the partition was reassigned or `close` timed
 * out. An error thrown after the abort is ignored.
 */
export type GroupHandler<K, V> = (message: GroupMessage<K, V>, context: { readonly signal: AbortSignal }) => void | Promise<void>

/**
 * Handles one message of a `TransactionalConsumer`. The records that it sends with `tx` are committed together with the message's offset,
 * after it has returned. If it throws, they are discarded. `signal` is the same as for a `GroupHandler`. One call can send up to 32 MiB.
 */
export type TransactionalHandler<K, V> = (
  message: Omit<GroupMessage<K, V>, 'commit'>,
  context: { readonly signal: AbortSignal; readonly tx: Transaction },
) => void | Promise<void>

/** The lag of the group in one of this member's partitions, as reported by the coordinator. */
export interface GroupPartitionLag extends TopicPartition {
  /** The next offset that the application will receive. */
  readonly position: bigint
  /** The committed offset. Undefined if there is none. */
  readonly committed: bigint | undefined
  readonly highWatermark: bigint
  /** The number of records between the committed offset and the high watermark. */
  readonly lag: bigint
  /** The age of the oldest uncommitted record in milliseconds, or 0 if there is none. */
  readonly lagMs: number
}
