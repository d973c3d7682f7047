/** Public option and record types of the client. Offsets are `bigint`. Timestamps are Unix time in milliseconds. */
import type { CompressionName } from '../protocol/compression/compression.ts'
import type { RecordJson } from '../protocol/json/record-json.ts'
import type { Time } from '../protocol/text/times.ts'
import type { Duration, Size } from '../protocol/text/units.ts'
import type { TidemarkError } from '../protocol/errors.ts'

/** The value of a header. A string is stored as UTF-8. */
export type HeaderValue = string | Buffer | null

/** Headers as an object, a map, or a list of pairs that may repeat names. You can pass the `headers` of a consumed message directly. */
export type OutgoingHeaders =
  | Readonly<Record<string, HeaderValue | Uint8Array>>
  | ReadonlyMap<string, HeaderValue | Uint8Array>
  | readonly (readonly [name: string, value: HeaderValue | Uint8Array])[]

/** A record to send. */
export interface OutgoingRecord<K, V> {
  /**
   * Determines the partition: records with the same key go to the same partition, in order. Records without a key are spread across
   * partitions.
   */
  readonly key?: K | null
  /** The record's value. In a compacted topic, null deletes the key; such a record is called a tombstone. */
  readonly value: V | null
  readonly headers?: OutgoingHeaders
  /** The record's timestamp, as Unix time in milliseconds. Default: now. */
  readonly timestamp?: number
  /** Sends the record to this partition regardless of its key. Records with the same key can then end up in different partitions. */
  readonly partition?: number
  /** Delays the record by this duration, in milliseconds or as a string such as `'15m'`. At most ten years. */
  readonly delay?: Duration
  /**
   * Delays the record until this time: a Date, Unix time in milliseconds, or a string such as `2027-01-31T08:00:00Z`. If the time is in the
   * past, the record is written immediately.
   */
  readonly deliverAt?: Time
}

/** The result of a send: where the record was stored. */
export interface Receipt {
  readonly topic: string
  /** The partition that the record was written to. -1 for a delayed record, whose partition is assigned when it is due. */
  readonly partition: number
  /** The offset of the record. -1n for a delayed record, and with `acks: 'none'`, which does not wait for an offset. */
  readonly offset: bigint
  /** The record's timestamp. If the topic has `message.timestamp.type=append`, this is the log append time. */
  readonly timestamp: number
  /** When a delayed record is due, as Unix time in milliseconds. Undefined for other records. */
  readonly deliverAt?: number
}

/** A consumed record. */
export interface Message<K, V> {
  readonly topic: string
  readonly partition: number
  readonly offset: bigint
  /** The record's timestamp, as Unix time in milliseconds. */
  readonly timestamp: number
  /** The decoded key, or null if the record has none. */
  readonly key: K | null
  /** The decoded value, or null for a tombstone. */
  readonly value: V | null
  /** Headers by name. If a name is repeated, the last value wins. */
  readonly headers: ReadonlyMap<string, Buffer | null>
  /** The undecoded value. */
  readonly raw: Buffer | null
  /** The undecoded key. */
  readonly rawKey: Buffer | null
  /** Returns the undecoded record as JSON. Called by `JSON.stringify`. */
  toJSON?(): MessageJson
}

/**
 * A record in the JSON format of `tidemark consume -o jsonl`.
 *
 * A key, value or header that is not valid UTF-8 appears as base64 in `keyBase64`, `valueBase64` or `headersBase64` instead. A repeated
 * header becomes an array.
 */
export interface MessageJson extends RecordJson {
  readonly topic: string
  readonly partition: number
  readonly offset: number
  readonly timestamp: number
}

/**
 * How to handle a record that the topic's codecs cannot decode: `fail` stops the consumer with an error, `skip` ignores the record, and a
 * function handles it.
 *
 * The function receives the error, which includes the record's location, and the undecoded record. It is called in record order, in place
 * of the handler. The record counts as processed when the function returns. If the function throws, the consumer fails with that error.
 */
export type OnDecodeError = 'fail' | 'skip' | ((error: TidemarkError, record: Message<Buffer, Buffer>) => void | Promise<void>)

/**
 * When a record is acknowledged. `all`: all in-sync replicas have stored it. `leader`: the leader has stored it. `none`: the leader has
 * received it, and storage failures are not reported. The topic's `durability` determines whether "stored" means on disk or in memory.
 */
export type Acks = 'all' | 'leader' | 'none'

/** Producer options. Durations are milliseconds or strings such as `'30s'`. Sizes are bytes or strings such as `'1MiB'`. */
export interface ProducerOptions {
  /** When a record is acknowledged. Default `all`. */
  readonly acks?: Acks
  /** Prevents duplicates caused by retries. Requires `acks: 'all'`, and is enabled by default in that case. */
  readonly idempotent?: boolean
  /**
   * How long a batch waits for more records before it is sent. Default 0: a batch is sent immediately, unless another batch for its
   * partition is in flight.
   */
  readonly linger?: Duration
  /** A batch is sent when it reaches this size. Default 256 KiB, capped at the topic's `max.message.bytes`. */
  readonly batchBytes?: Size
  /** The size of the buffer for unacknowledged records. When it is full, `send` waits and `enqueue` returns false. Default 32 MiB. */
  readonly bufferBytes?: Size
  /**
   * How long `send` waits for buffer space before it fails with `BUFFER_FULL`. For a send with several records, the timeout restarts
   * whenever one of them enters the buffer. Default 60 s. The time spent waiting behind other sends counts.
   */
  readonly maxBlock?: Duration
  /** The compression codec for batches. Default `none`. */
  readonly compression?: CompressionName
  /**
   * The maximum number of in-flight batches per partition, 1 to 16. Default 16. Beyond 5, another batch is sent only while less than 2 MiB
   * are in flight. A failure lowers the limit temporarily.
   */
  readonly maxInFlight?: number
  /**
   * Whether aborting a send's `signal` withdraws the records that have not been sent, or that the leader has refused. Default true. If
   * false, the abort only ends the wait, and buffered records are still written.
   */
  readonly withdrawOnAbort?: boolean
  /**
   * The time allowed from adding a record to a batch until its acknowledgement, including retries. After that, the record fails with
   * `DELIVERY_TIMED_OUT`. Waiting for buffer space or topic metadata does not count. Default 2 min.
   */
  readonly deliveryTimeout?: Duration
  /** The timeout of a single produce request, after which it is retried. Default 30 s. */
  readonly requestTimeout?: Duration
  /**
   * Called when records passed to `enqueue` cannot be delivered. The next `flush` also rejects with the first such error. Default: a
   * process warning.
   */
  readonly onFailure?: (
    error: TidemarkError,
    lost: { readonly topic: string; readonly partition: number; readonly recordCount: number },
  ) => void
}

/**
 * Where to start reading:
 *
 * - `earliest`, `latest`: at the start or the end of each partition.
 * - `at`: at the first record at or after this time, or at the end if there is none.
 * - `last`: this many records before the end of each partition.
 * - `offset`: at the offset that the function returns for the partition.
 */
export type StartPosition =
  | 'earliest'
  | 'latest'
  | { readonly at: Time }
  | { readonly last: number }
  | { readonly offset: (topic: string, partition: number) => OffsetLike }

/**
 * Where to stop reading. `now`: at the end offset that each partition has when reading starts. `offset`: before the offset that the
 * function returns for the partition.
 */
export type EndPosition = 'never' | 'now' | { readonly offset: (topic: string, partition: number) => OffsetLike }

/**
 * Options for all consumers, with or without a group. Durations are milliseconds or strings such as `'30s'`. Sizes are bytes or strings
 * such as `'1MiB'`.
 */
export interface ReadingOptions {
  /**
   * Delivers only the records that match these conditions, such as `header.type=order.*` or `value.city=Berlin`. Conditions on the same
   * field are combined with OR, and different fields with AND. The other records are fetched but not decoded, and count as consumed.
   */
  readonly filter?: string | readonly string[]
  /** The maximum amount of prefetched data across all partitions. Default 16 MiB. */
  readonly prefetchBytes?: Size
  /**
   * The maximum size of a fetch response. Default 8 MiB, and at most 2 MiB per partition if the records are small. Set it to read few
   * partitions faster over a link with a long round-trip time.
   */
  readonly fetchBytes?: Size
  /** How long the node holds a fetch request while waiting for records (long poll). Default 60 s. */
  readonly maxWait?: Duration
  /** The minimum amount of data that the node waits for before it responds to a fetch. Default 1 byte. */
  readonly minBytes?: Size
  /**
   * What to do when the position is out of range: fail with `OFFSET_OUT_OF_RANGE`, or reset to the start or end of the partition. A reset
   * that would move back to already consumed offsets fails regardless. Default `error`. A group commits the new position immediately.
   */
  readonly onOutOfRange?: 'error' | 'earliest' | 'latest'
  /** What to do with a record that cannot be decoded. Default `fail`. */
  readonly onDecodeError?: OnDecodeError
  /** Verifies the checksum of every batch. Default true. */
  readonly checkCrc?: boolean
  /**
   * Fails the consumer with `STALLED` if it has lag but makes no progress for this long. `false` disables the check. Default 5 min, or 15
   * min in a group. In a group, it must exceed the run time of the slowest handler.
   */
  readonly stallTimeout?: Duration | false
  /** Stops the consumer. The iterator then throws `CANCELLED`, and `run` resolves. */
  readonly signal?: AbortSignal
}

/** The options of a consumer without a group. */
export interface ConsumerOptions extends ReadingOptions {
  /** Not allowed here. To consume in a group, see `GroupConsumerOptions`. */
  readonly group?: never
  /** Where to start reading. There is no default. */
  readonly start: StartPosition
  /** Where to stop reading. Default `never`. */
  readonly end?: EndPosition
  /** Reads only these partitions of each topic. Default: all partitions, including those added later. */
  readonly partitions?: readonly number[]
  /** Also delivers the records of open and aborted transactions, up to the high watermark. Default false. */
  readonly uncommitted?: boolean
}

/** The next offset to read in a partition. */
export interface PartitionPosition {
  readonly topic: string
  readonly partition: number
  readonly offset: bigint
}

/**
 * An offset as an argument: a `bigint`, the number from a result's JSON, or a decimal string. A fraction, or an offset of 2^53 or more,
 * fails with `USAGE`.
 */
export type OffsetLike = bigint | number | string

/** A position as an argument, such as a `PartitionPosition` or its parsed JSON. */
export interface PositionLike {
  readonly topic: string
  readonly partition: number
  readonly offset: OffsetLike
}

/** The lag of a consumer in one partition. */
export interface PartitionLag {
  readonly topic: string
  readonly partition: number
  /** The offset of the next record that the application will receive. */
  readonly position: bigint
  /** The offset after the last readable record: the last stable offset, unless the consumer reads uncommitted records. */
  readonly highWatermark: bigint
  /** The number of records from `position` to `highWatermark`. In a compacted topic, this can include offsets whose records were removed. */
  readonly lag: bigint
}

/** TLS options. Certificates and keys are PEM contents, not file paths. */
export interface TlsOptions {
  /** The CA certificates to trust. Default: the CA certificates of Node.js. */
  readonly ca?: string | Buffer
  /** The client certificate, for mTLS. */
  readonly cert?: string | Buffer
  /** The private key of `cert`. */
  readonly key?: string | Buffer
  /** The host name to verify in the nodes' certificates. Default: the host of each connection. */
  readonly serverName?: string
}

/**
 * Returns a current token, for example from an OIDC provider. It is called for the first request, halfway through the remaining lifetime of
 * a JWT, and when a node rejects the token. If it throws, the previous token stays in use and the call is retried. Without a valid token,
 * requests finally fail with `UNAVAILABLE`.
 */
export type TokenCallback = () => string | Promise<string>

/** Credentials: a user name and password (SCRAM, so the password is never sent), or a token. */
export type AuthOptions = { readonly user: string; readonly password: string } | { readonly token: string | TokenCallback }

/** Options for `connect`. Durations are milliseconds or strings such as `'30s'`. */
export interface ConnectOptions {
  /** Identifies the application in node logs and for quotas. */
  readonly clientId?: string
  /**
   * The rack or availability zone of the application. Consumers and tables read from an in-sync replica on a node with the same `rack`
   * setting, if there is one. Default: they read from the leader.
   */
  readonly rack?: string | undefined
  /** The deadline for each call, including retries. Default 30 s. */
  readonly requestTimeout?: Duration
  /** How long `connect` may take before it fails with `UNAVAILABLE`. Default 10 s. */
  readonly connectTimeout?: Duration
  /**
   * Connects through the HTTP proxy in the environment variable `grpc_proxy`, `https_proxy` or `http_proxy`. The local machine and hosts in
   * `no_grpc_proxy` or `no_proxy` are reached directly. Default: true if `grpc_proxy` is set.
   */
  readonly proxy?: boolean
  /** Enables TLS. Default: plaintext. */
  readonly tls?: boolean | TlsOptions
  /** The credentials to authenticate with. Default: none. */
  readonly auth?: AuthOptions
  /** Creates spans and adds trace headers to records if the application has registered an OpenTelemetry SDK. Default true. */
  readonly tracing?: boolean
  /** Cancels the connection attempt. Has no effect after `connect` has resolved. */
  readonly signal?: AbortSignal
}
