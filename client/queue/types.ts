/** What an application sees of a topic that it reads as a queue. */
import type { Duration } from '../../protocol/units.ts'
import type { Message } from '../types.ts'

/** A record that one worker has, until it settles it or its lease runs out. */
export interface Job<K, V> extends Message<K, V> {
  /** Which time the record is handed out: 1 for the first. */
  readonly attempt: number
}

/** A job that the application settles itself. It settles each job once. */
export interface ReceivedJob<K, V> extends Job<K, V> {
  /** The job is done. Resolves when that is durable. Rejects with `INVALID_RECORD_STATE` when the job is not this worker's any more. */
  ack(): Promise<void>
  /** Whoever is free gets the job again, after a pause. `reason` is for people. Default: at once. */
  retry(options?: { readonly after?: Duration; readonly reason?: string }): Promise<void>
  /** Nobody gets the job any more: it is set aside in the topic of dead letters. */
  reject(reason?: string): Promise<void>
  /** The lease runs for so long from now on. */
  extend(duration: Duration): Promise<void>
}

/** A queue: a topic, and the group whose workers share its jobs. */
export interface QueueName {
  readonly topic: string
  readonly group: string
}

/** The options of a queue. */
export interface QueueOptions {
  /** Those who share the jobs: 1 to 249 characters. Each group gets every record once. */
  readonly group: string
  /** Where a new group begins. A partition that is added later is always read from its start. Default `earliest`. */
  readonly start?: 'earliest' | 'latest'
}

/** When a job is tried again. Durations are milliseconds or a text such as `'10s'`. */
export interface RetryOptions {
  /** How many attempts may fail before the job is dead-lettered. A crash that another job may have caused does not count. Default 5. */
  readonly attempts?: number
  /** The pause after the first attempt. It doubles with each one. Default 10 s. */
  readonly backoff?: Duration
  /** The longest pause. Default 1 h. */
  readonly backoffMax?: Duration
}

interface TakingOptions {
  /**
   * `key`: of each key, only the oldest unfinished record is handed out, also while that one waits to be tried again. All workers of a group
   * have to say the same. Default: the oldest records first, whatever their keys.
   */
  readonly ordering?: 'none' | 'key'
  /** How long a worker that is not heard of keeps its jobs: 1 s to 12 h. Default 30 s. */
  readonly lease?: Duration
  /** Called if the workers of the group disagree on `ordering`. Default: a process warning, which Node prints to standard error. */
  readonly onWarning?: (message: string) => void
  /** Ends the work. */
  readonly signal?: AbortSignal
}

/** The options of `work`. */
export interface WorkOptions<K = unknown, V = unknown> extends TakingOptions {
  /** How many handlers may work at once. Default 1. */
  readonly concurrency?: number
  readonly retry?: RetryOptions
  /**
   * How long a handler may take. Then its signal aborts, and the job is tried again, also when the handler hangs. Default: as long as it
   * needs.
   */
  readonly timeout?: Duration
  /** How long handlers may go on when the work ends, before their signal aborts. Default 10 s. */
  readonly closeTimeout?: Duration
  /** Called when a handler has failed, or a record cannot be decoded: for the log of the application. */
  readonly onError?: (error: unknown, job: Job<K | Buffer, V | Buffer>) => void
}

/** The options of `receive`. */
export interface ReceiveOptions extends TakingOptions {
  /** How many jobs are taken at once. Others cannot have them meanwhile. Default 1. */
  readonly max?: number
  /** How many attempts may fail before the job is dead-lettered. A crash that another job may have caused does not count. Default 5. */
  readonly attempts?: number
}

/**
 * Does one job. Returning acknowledges it. What is thrown means "again later", and a `Reject` means "never again".
 *
 * `signal` aborts when the job is not this worker's any more, or when closing took too long. What the handler returns does not count then.
 */
export type JobHandler<K, V> = (job: Job<K, V>, context: { readonly signal: AbortSignal }) => unknown
