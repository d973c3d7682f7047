/**
 * The options of producers and consumers, and the records they send and get. Offsets are `bigint`. Points in time are milliseconds since
 * 1970.
 */
import type { CompressionName } from '../protocol/compression.ts'
import type { RecordJson } from '../protocol/record-json.ts'
import type { Time } from '../protocol/times.ts'
import type { Duration, Size } from '../protocol/units.ts'
import type { TidemarkError } from '../protocol/errors.ts'

/** The value of a header. A string is stored as UTF-8. */
export type HeaderValue = string | Buffer | null

/** Headers by name, or a list of them, in which a name may occur more than once. The headers of a message can be sent on as they are. */
export type OutgoingHeaders =
  | Readonly<Record<string, HeaderValue | Uint8Array>>
  | ReadonlyMap<string, HeaderValue | Uint8Array>
  | readonly (readonly [name: string, value: HeaderValue | Uint8Array])[]

/** A record to send. */
export interface OutgoingRecord<K, V> {
  /**
   * Picks the partition: records with the same key go to the same partition, in order. Records without a key are spread over all
   * partitions.
   */
  readonly key?: K | null
  /** In a compacted topic, null deletes the key. Such a record is called a tombstone. */
  readonly value: V | null
  readonly headers?: OutgoingHeaders
  /** Milliseconds since 1970. Default: now. */
  readonly timestamp?: number
  /** Sends the record to this partition, whatever its key. Records of that key may then be in several partitions. */
  readonly partition?: number
  /** Writes the record so much later: milliseconds or a text such as `'15m'`, at most ten years. */
  readonly delay?: Duration
  /** Writes the record at this time, or at once if it is over: a Date, milliseconds since 1970, or a text such as `2027-01-31T08:00:00Z`. */
  readonly deliverAt?: Time
}

/** Where a record was stored. */
export interface Receipt {
  readonly topic: string
  /** -1: the record is delayed, and gets its place when it is due. */
  readonly partition: number
  /** -1n with `acks: 'none'`, which does not wait until the record has an offset, and for a delayed record. */
  readonly offset: bigint
  /** The timestamp of the record. In a topic with the timestamp type `append` it is the time at which the node stored the record. */
  readonly timestamp: number
  /** When a delayed record is due, in milliseconds since 1970. Undefined for a record that is written. */
  readonly deliverAt?: number
}

/** A record that a consumer has read. */
export interface Message<K, V> {
  readonly topic: string
  readonly partition: number
  readonly offset: bigint
  /** Milliseconds since 1970. */
  readonly timestamp: number
  /** The decoded key. Null: the record has none. */
  readonly key: K | null
  /** The decoded value. Null: the record is a tombstone. */
  readonly value: V | null
  /** Headers by name. Of headers with the same name, this has the last. */
  readonly headers: ReadonlyMap<string, Buffer | null>
  /** The bytes of the value, as they are stored. */
  readonly raw: Buffer | null
  /** The bytes of the key, as they are stored. */
  readonly rawKey: Buffer | null
  /** The record as it is stored. `JSON.stringify` calls this. */
  toJSON?(): MessageJson
}

/**
 * A record as JSON, in the form in which `tidemark consume -o jsonl` prints it.
 *
 * JSON has no bytes. So a key or value that is not UTF-8 is left out, and its bytes are in `keyBase64` or `valueBase64`. The same holds for
 * headers. A header that occurs more than once is a list.
 */
export interface MessageJson extends RecordJson {
  readonly topic: string
  readonly partition: number
  readonly offset: number
  readonly timestamp: number
}

/**
 * What to do with a record that the codecs of its topic cannot decode: `fail` ends reading with an error, `skip` skips the record, a
 * function gets it.
 *
 * The function gets the error, which says where the record is, and the record as it is stored. It is called when the record's turn comes,
 * as a handler would be. The record counts as done when the function returns. If the function throws, reading ends with that error.
 */
export type OnDecodeError = 'fail' | 'skip' | ((error: TidemarkError, record: Message<Buffer, Buffer>) => void | Promise<void>)

/**
 * When a sent record is acknowledged. `all`: all replicas that are in sync have it. `leader`: the leader has it. `none`: the leader has
 * received it, and reports no failure to store it. What "has" means is up to the `durability` of the topic.
 */
export type Acks = 'all' | 'leader' | 'none'

/** The options of a producer. Durations are milliseconds or a text such as `'30s'`. Sizes are bytes or a text such as `'1MiB'`. */
export interface ProducerOptions {
  /** When a record is acknowledged. Default `all`. */
  readonly acks?: Acks
  /** Makes sure that retries never write a record twice. Needs `acks: 'all'`, and is then the default. */
  readonly idempotent?: boolean
  /**
   * How long a batch waits for more records before it is sent. Default 0: a batch is sent at once, unless another one of its partition is
   * still under way.
   */
  readonly linger?: Duration
  /**
   * A batch of this size is sent without waiting for more records. Default 256 KiB, and never more than the `max.message.bytes` of the
   * topic.
   */
  readonly batchBytes?: Size
  /**
   * How many bytes of records may wait for their acknowledgement. When there are more, `send` waits for room and `enqueue` returns false.
   * Default 32 MiB.
   */
  readonly bufferBytes?: Size
  /**
   * How long `send` waits for room before it fails with `BUFFER_FULL`. When some of its records find room, the others may wait as long
   * again. Default 60 s.
   */
  readonly maxBlock?: Duration
  /** How batches are compressed. Default `none`. */
  readonly compression?: CompressionName
  /** How many batches of one partition may be under way at once: 1 to 16. Default 16. Of large batches there are fewer. */
  readonly maxInFlight?: number
  /**
   * How long a record may take from its place in a batch to its acknowledgement, retries included. Then it fails with `DELIVERY_TIMED_OUT`.
   * Waiting for room and looking up the topic do not count. Default 2 min.
   */
  readonly deliveryTimeout?: Duration
  /** How long one request may take before it is repeated. Default 30 s. */
  readonly requestTimeout?: Duration
  /** Called when records that were given to `enqueue` are lost. The next `flush` reports the first such failure as well. */
  readonly onFailure?: (
    error: TidemarkError,
    lost: { readonly topic: string; readonly partition: number; readonly recordCount: number },
  ) => void
}

/**
 * Where to start reading:
 *
 * - `earliest`, `latest`: at the start or the end of each partition.
 * - `at`: at the first record at or after a time, or at the end where there is none.
 * - `last`: that many records before the end of each partition.
 * - `offset`: at the offset that the function returns for the partition.
 */
export type StartPosition =
  | 'earliest'
  | 'latest'
  | { readonly at: Time }
  | { readonly last: number }
  | { readonly offset: (topic: string, partition: number) => bigint }

/**
 * Where to stop reading. `now`: at the end that each partition has when reading starts. `offset`: before the offset that the function
 * returns for the partition.
 */
export type EndPosition = 'never' | 'now' | { readonly offset: (topic: string, partition: number) => bigint }

/**
 * The options that consumers with and without a group share. Durations are milliseconds or a text such as `'30s'`. Sizes are bytes or a
 * text such as `'1MiB'`.
 */
export interface ReadingOptions {
  /** How many bytes are read ahead of the application, over all partitions. Default 16 MiB. */
  readonly prefetchBytes?: Size
  /** How many bytes one request may bring. Default 8 MiB. */
  readonly fetchBytes?: Size
  /** How long a request may wait at the node for new records. Default 60 s. */
  readonly maxWait?: Duration
  /** How many bytes of new records the node waits for before it answers a request. Default 1. */
  readonly minBytes?: Size
  /**
   * What to do when the records at the position were deleted: fail with `OFFSET_OUT_OF_RANGE`, or continue at the start or the end of the
   * partition. A consumer never goes back behind what it has read: that always fails. Default `error`.
   */
  readonly onOutOfRange?: 'error' | 'earliest' | 'latest'
  /** What to do with a record that cannot be decoded. Default `fail`. */
  readonly onDecodeError?: OnDecodeError
  /** Verifies the checksum of every batch. Default true. */
  readonly checkCrc?: boolean
  /**
   * How long the consumer may go without progress although there is something to read. Then it fails with `STALLED`. `false`: for ever.
   * Default 5 min, in a group 15 min.
   */
  readonly stallTimeout?: Duration | false
  /** Ends reading. The iterator then throws `CANCELLED`, and `run` resolves. */
  readonly signal?: AbortSignal
}

/** The options of a consumer without a group. */
export interface ConsumerOptions extends ReadingOptions {
  /** Only for consumers in a group, which have other options. */
  readonly group?: never
  /** Where to start reading. There is no default. */
  readonly start: StartPosition
  /** Where to stop reading. Default `never`. */
  readonly end?: EndPosition
  /** Reads only these partitions of every topic. Default: all partitions, and new ones as they are added. */
  readonly partitions?: readonly number[]
}

/** The next offset to read in a partition. */
export interface PartitionPosition {
  readonly topic: string
  readonly partition: number
  readonly offset: bigint
}

/** How far behind a consumer is in a partition. */
export interface PartitionLag {
  readonly topic: string
  readonly partition: number
  /** The offset of the next record that the application gets. */
  readonly position: bigint
  /** One past the last record that can be read. */
  readonly highWatermark: bigint
  /** How many offsets lie between the two. In a compacted topic some of them have no record. */
  readonly lag: bigint
}

/** Whom a connection with TLS believes, and what it shows of itself. Everything is PEM: the text of a file, not its path. */
export interface TlsOptions {
  /** The authorities whose certificates count. Default: those that Node.js knows. */
  readonly ca?: string | Buffer
  /** The certificate of the application, for nodes that want to see one. */
  readonly cert?: string | Buffer
  /** The key of `cert`. */
  readonly key?: string | Buffer
  /** The name that the certificates of the nodes have. Default: the host that is dialled. */
  readonly serverName?: string
}

/**
 * Returns a current token, for example from an OIDC provider. It is called for the first request, halfway through the remaining lifetime
 * of a JWT, and when a node rejects the token. If it throws, the previous token stays in use and the call is retried.
 */
export type TokenCallback = () => string | Promise<string>

/** Who logs in: a user with a password, which never crosses the network, or whoever has a token. */
export type AuthOptions = { readonly user: string; readonly password: string } | { readonly token: string | TokenCallback }

/** The options of `connect`. Durations are milliseconds or a text such as `'30s'`. */
export interface ConnectOptions {
  /** The name of the application, for the logs of the nodes and for quotas. */
  readonly clientId?: string
  /** How long a call may take, retries included. Default 30 s. */
  readonly requestTimeout?: Duration
  /** How long `connect` may take before it fails with `UNAVAILABLE`. Default 10 s. */
  readonly connectTimeout?: Duration
  /**
   * Connects through the HTTP proxy that `grpc_proxy`, `https_proxy` or `http_proxy` names in the environment. Hosts in `no_grpc_proxy` or
   * `no_proxy` and this machine are reached directly. Default: true if `grpc_proxy` is set.
   */
  readonly proxy?: boolean
  /** Connects with TLS. Default: without. */
  readonly tls?: boolean | TlsOptions
  /** Logs in. Default: without, as a node wants it on which nobody has to. */
  readonly auth?: AuthOptions
  /** Gives up connecting. It does not close the connection later. */
  readonly signal?: AbortSignal
}
