/** The public types of the queue API. */
import type { Duration } from '../../protocol/text/units.ts'
import type { CodecOption } from '../topic.ts'
import type { Transaction } from '../transactions/types.ts'
import type { Message } from '../types.ts'
import type { RetryOptions } from './retry-options.ts'

/** A record that is leased to one worker until the worker settles it or the lease expires. */
export interface Job<K, V> extends Message<K, V> {
  /** The delivery count: 1 for the first delivery. */
  readonly attempt: number
  /** The id that `add` has returned. Absent if the record was sent in another way, or was redriven. */
  readonly id?: string
  /** The `id` option of `add`, if the job has one. */
  readonly customId?: string
}

/** A job that this worker is processing. */
export interface RunningJob<K, V> extends Job<K, V> {
  /**
   * The same in every attempt of the job and after a redrive, and different for a later job with the same custom id. Undefined if the record
   * was not sent with `add`.
   */
  readonly idempotencyKey: string | undefined
  /**
   * Reports the job's progress, as any JSON value of at most 4 KiB. The report is sent in the background, at most twice a second. Requires
   * the queue's `results` option.
   */
  progress(progress: unknown): void
  /**
   * Appends any JSON value of at most 64 KiB to the job's output, which `queue.output` reads. It is sent in the background, and is durable
   * before the job is settled. Throws beyond 16 MiB in one attempt.
   */
  write(chunk: unknown): void
  /** The ids of the job's dependencies, grouped by queue. */
  readonly after: readonly string[]
  /** The results of the dependencies in `queue`, in the order of the `after` option. Rejects like `queue.result` if one has none. */
  resultsOf<Result>(queue: { result(job: string): Promise<Result> }): Promise<Result[]>
}

/** A job of a batch. */
export interface BatchJob<K, V> extends RunningJob<K, V> {
  /** Fails only this job when the handler ends, as if a handler of `work` had thrown `error`, which may be a `Reject` or `RateLimited`. */
  fail(error: unknown): void
  /** Aborts when this job is cancelled or its lease is lost, or when `timeout` or `closeTimeout` is exceeded. */
  readonly signal: AbortSignal
}

/** The copy of a job that a handler in a thread receives. */
export type ThreadJob<K, V> = Omit<Job<K, V>, 'toJSON'> & Pick<RunningJob<K, V>, 'progress' | 'write' | 'after' | 'idempotencyKey'>

/** A job from `receive`. The application must settle it once, with `ack`, `retry`, `reject` or `release`, or with `tx.ack`. */
export interface ReceivedJob<K, V, Result = unknown> extends RunningJob<K, V> {
  /**
   * Acknowledges the job, and resolves when that is durable. Rejects with `INVALID_RECORD_STATE` if this worker no longer holds the lease,
   * and with `JOB_CANCELLED` if the job was cancelled. `result` is stored if the queue has the `results` option.
   */
  ack(result?: Result): Promise<void>
  /** Redelivers the job to any worker after the delay `after` (default: immediately). `reason` is a text, or an error with its stack. */
  retry(options?: { readonly after?: Duration; readonly reason?: string | Error }): Promise<void>
  /** Moves the job to the dead-letter topic without a retry. */
  reject(reason?: string | Error): Promise<void>
  /** Returns the job to the queue without using an attempt, for example during a shutdown. */
  release(): Promise<void>
  /** Like `release`, and pauses the queue or the job's key for all workers, for at most one day. */
  rateLimited(pause: Duration, options?: PauseOptions): Promise<void>
  /** Makes the lease expire `duration` from now. */
  extend(duration: Duration): Promise<void>
}

/** A queue: a topic, and the group whose workers share its jobs. */
export interface QueueName {
  readonly topic: string
  readonly group: string
}

/** The options of a queue. */
export interface QueueOptions {
  /** The name of the worker group, 1 to 249 characters. Workers of one group share the jobs, and each group receives every record. */
  readonly group: string
  /** Where a new group starts. A partition that is added later is always read from its start. Default `earliest`. */
  readonly start?: 'earliest' | 'latest'
  /**
   * The codec of job results, such as `json()`. With it, workers store the value that the handler returns, and `result` and `status` decode
   * it. Default: results are not stored.
   */
  readonly results?: CodecOption
  /**
   * Only records that match become jobs: a condition such as `'header.type=order.*'`, or a list of conditions. The filter is stored with a
   * new queue. If the queue has a different one, or none, the worker fails with `QUEUE_SETTINGS_CONFLICT`. Default: the queue's filter.
   */
  readonly filter?: string | readonly string[]
  /** How long `add` tries to write a job, as for a producer. At a backlog limit, it then fails with `BACKLOG_FULL`. Default 2 min. */
  readonly deliveryTimeout?: Duration
}

/** Limits that apply across all workers of a queue. If workers request different limits, the strictest apply. */
export interface QueueLimits {
  /** Maximum number of leased jobs over all partitions, 1 to 1,000,000. */
  readonly concurrency?: number
  /** Maximum number of leased jobs with the same key, 1 to 10,000. Requires `ordering: 'none'`. Jobs without a key are not limited. */
  readonly perKey?: number
  /** Maximum rate of job starts over all partitions, such as `'10/s'`, `'60/m'` or `'100/15m'`. Starts are spaced evenly. */
  readonly rate?: string
  /** Maximum rate of job starts for each key, in the format of `rate`. Jobs without a key are not limited. */
  readonly ratePerKey?: string
}

/** The options of a pause after a rate limit. */
export interface PauseOptions {
  /** `queue` (default) pauses all jobs, and `key` only those with the key of the rate-limited job. */
  readonly scope?: 'queue' | 'key'
}

interface TakingOptions {
  /**
   * The order in which jobs are delivered. `none` (default): oldest first, regardless of keys. `key`: only the oldest unfinished job of
   * each key is delivered, so later jobs with that key also wait while it waits for a retry. `latest`: one job of a key runs at a
   * time, and a waiting job is superseded by a newer record with its key. All workers of a group must use the same value.
   */
  readonly ordering?: 'none' | 'key' | 'latest'
  /** Concurrency and rate limits across all workers. */
  readonly limits?: QueueLimits
  /** Makes keys take turns, so that one key's backlog does not delay the others. A limit per key implies it. */
  readonly fair?: boolean
  /** The time until the jobs of an unresponsive worker are redelivered: 1 s to 12 h. Default 30 s. */
  readonly lease?: Duration
  /** Called if the workers of the group disagree on `ordering`. Default: a process warning, which Node prints to standard error. */
  readonly onWarning?: (message: string) => void
  /** Stops the worker. */
  readonly signal?: AbortSignal
}

/** The options of `work`. */
export interface WorkOptions<K = unknown, V = unknown> extends TakingOptions {
  /**
   * `at-least-once` (default): the job is acknowledged after its handler has returned. `effectively-once`: the handler gets `tx`, and the
   * records that it sends with `tx` are committed in one transaction with the acknowledgement.
   */
  readonly delivery?: 'at-least-once' | 'effectively-once'
  /** Maximum number of concurrent handlers. Default 1. */
  readonly concurrency?: number
  /** The number of attempts, and the backoff between them. */
  readonly retry?: RetryOptions
  /**
   * Maximum run time of a handler. When it is exceeded, the handler's signal aborts and the job is retried, even if the handler hangs.
   * With `ordering`, `limits.perKey` or `limits.concurrency`, the retry first waits up to one `lease` for the handler to return.
   * Default: no limit.
   */
  readonly timeout?: Duration
  /** How long running handlers may continue after the worker is stopped, before their signal aborts. Default 10 s. */
  readonly closeTimeout?: Duration
  /** Called when a handler fails, a record cannot be decoded, a lease is lost, or a job cannot be settled. Default: a process warning. */
  readonly onError?: (error: unknown, job: Job<K | Buffer, V | Buffer>) => void
}

/** The options of `workBatch`. `concurrency` counts batches, and `timeout` applies to a whole batch. */
export interface BatchOptions<K = unknown, V = unknown> extends WorkOptions<K, V> {
  /** Maximum number of jobs in a batch, 1 to 10,000. Default 100. */
  readonly size?: number
  /** How long a job waits for its batch to fill up, at most 1 h. Default 0: a batch has the jobs that have already arrived. */
  readonly wait?: Duration
}

/** The options of a worker of several queues. The queues share `concurrency`, and the other options apply to each of them. */
export interface PriorityOptions<K = unknown, V = unknown> extends WorkOptions<K, V> {
  /** Each queue's share of the job starts, such as `[3, 1]`: whole numbers from 1 to 1,000,000. Default: strict priority. */
  readonly weights?: readonly number[]
  /**
   * Makes `limits.rate`, `limits.concurrency` and a `RateLimited` pause apply to the queues together, across all workers that list the same
   * queues. Default false: each queue has its own.
   */
  readonly sharedLimits?: boolean
}

/** The options of `receive`. */
export interface ReceiveOptions extends TakingOptions {
  /** Maximum number of jobs that are leased at a time. Other workers cannot receive them meanwhile. Default 1. */
  readonly max?: number
  /**
   * How many attempts may fail before the job is dead-lettered. If a worker crashes while it holds several jobs, so that the cause is
   * unclear, the crash does not count as a failed attempt. Default 5.
   */
  readonly attempts?: number
}

/**
 * Processes one job. Returning acknowledges the job, throwing retries it, and throwing a `Reject` dead-letters it.
 *
 * `signal` aborts when the job is cancelled or its lease is lost, or when `timeout` or `closeTimeout` is exceeded. The handler's result is then ignored.
 */
export type JobHandler<K, V, Result = unknown> = (
  job: RunningJob<K, V>,
  context: { readonly signal: AbortSignal },
) => Result | PromiseLike<Result>

/**
 * The handler of a worker with `delivery: 'effectively-once'`. The records that it sends with `tx` become visible if and only if the job is
 * acknowledged. They are discarded if the handler throws.
 */
export type TransactionalJobHandler<K, V, Result = unknown> = (
  job: RunningJob<K, V>,
  context: { readonly signal: AbortSignal; readonly tx: Transaction },
) => Result | PromiseLike<Result>

/** A batch handler returns one result for each job, in order, or nothing. Without the queue's `results` option, it may return anything. */
type BatchResults<Result> = unknown extends Result ? unknown : readonly (Result | void)[] | void

/**
 * Processes several jobs. Returning acknowledges all jobs except those whose `fail` was called, and throwing fails them all. `signal` aborts
 * when the signals of all jobs have aborted.
 */
export type BatchHandler<K, V, Result = unknown> = (
  jobs: readonly BatchJob<K, V>[],
  context: { readonly signal: AbortSignal },
) => BatchResults<Result> | PromiseLike<BatchResults<Result>>

/** A batch handler with `delivery: 'effectively-once'`. The records that it sends with a job's `tx` commit with that job's acknowledgement. */
export type TransactionalBatchHandler<K, V, Result = unknown> = (
  jobs: readonly (BatchJob<K, V> & { readonly tx: Transaction })[],
  context: { readonly signal: AbortSignal },
) => BatchResults<Result> | PromiseLike<BatchResults<Result>>
