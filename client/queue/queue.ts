/** Reads a topic as a queue: each record is a job that is leased to one worker of the group at a time. */
import { TidemarkError } from '../../protocol/errors.ts'
import { checkCustomId, formatCustomId } from '../../protocol/jobs/custom-ids.ts'
import { Filter } from '../../protocol/records/filter.ts'
import type { ClusterClient } from '../cluster-client.ts'
import type { OutputItem, OutputOptions } from '../journals/output-items.ts'
import { cancelled } from '../../protocol/retry.ts'
import { type Codec, type CodecLike, codecOf, type ReadTopic, refOf, type TopicRef } from '../topic.ts'
import type { Addable, AddOptions } from './add-types.ts'
import { batchExecutor, inBatches } from './batches.ts'
import { inOrder } from './dispatcher.ts'
import { type Executor, executorOf } from './executor.ts'
import { type AdderHost, ADDERS, JobAdder } from './job-adder.ts'
import { type CancelJobOptions, JOB_CLIENTS, JobClient, type JobId, type JobStatus, type ResultOptions } from './job-client.ts'
import { PrioritySlots } from './priorities.ts'
import { ReceiveSession } from './receive-session.ts'
import {
  batchSettings,
  checkQueue,
  prioritySettings,
  receiveSettings,
  type WorkerSettings,
  type WorkSettings,
  workSettings,
} from './settings.ts'
import type {
  BatchHandler,
  BatchOptions,
  Job,
  JobHandler,
  PriorityOptions,
  QueueOptions,
  ReceivedJob,
  ReceiveOptions,
  TransactionalBatchHandler,
  TransactionalJobHandler,
  WorkOptions,
} from './types.ts'
import { START_TIMEOUT_MS, WorkSession, type WorkSessionParts } from './work-session.ts'

/** A running `work` or `receive` call. It is closed when the client closes. */
export interface QueueSession {
  readonly ended: Promise<void>
  close(): Promise<void>
}

/** The callbacks through which a queue uses the `Tidemark` client that created it. */
export interface QueueHost extends AdderHost {
  readonly opened: (session: QueueSession) => void
}

/**
 * A topic read as a queue, created by the connection's `queue` method. Any number of workers can share its jobs, even within one process.
 */
export class Queue<K, V, Result = Buffer, Returned = unknown> {
  readonly #client: ClusterClient
  readonly #ref: TopicRef<K, V, never, never>
  readonly #options: QueueOptions
  readonly #host: QueueHost
  readonly #results: Codec<unknown, unknown> | undefined
  readonly #jobs: JobClient<Result>
  readonly #adder: JobAdder

  constructor(client: ClusterClient, topic: ReadTopic<K, V>, options: QueueOptions, host: QueueHost) {
    this.#client = client
    this.#ref = refOf(topic)
    checkQueue(options)
    this.#options = options
    this.#host = host
    const codec = codecOf(options.results as CodecLike<Result> | undefined)
    this.#results = options.results === undefined ? undefined : codec
    this.#jobs = new JobClient(client, { topic: this.#ref.name, group: options.group }, codec, options.results !== undefined)
    this.#adder = new JobAdder(client, this.#ref as TopicRef<unknown, unknown>, options.group, host)
    ADDERS.set(this, this.#adder)
    JOB_CLIENTS.set(this, this.#jobs)
  }

  /** The id of the group. */
  get group(): string {
    return this.#options.group
  }

  /** Like the other form of `work`, but commits the records that the handler sends with `tx` together with the job's acknowledgement. */
  work(
    handler: TransactionalJobHandler<K, V, Returned>,
    options: WorkOptions<K, V> & { readonly delivery: 'effectively-once' },
  ): Promise<void>
  /**
   * Calls `handler` for each job until `signal` aborts or the connection closes. Resolves once running handlers have finished and unstarted
   * jobs are released. Rejects only with non-retriable errors; an error that the handler throws does not stop the worker.
   *
   * If `handler` is the URL of a module, its default export runs in threads, which are terminated if they ignore their signal.
   */
  work(handler: JobHandler<K, V, Returned> | URL, options?: WorkOptions<K, V>): Promise<void>
  async work(handler: TransactionalJobHandler<K, V> | URL, options: WorkOptions<K, V> = {}): Promise<void> {
    const settings = workSettings(options)
    const executor = executorOf(handler, settings, this.#client.runtime)
    await this.#run([this.#open(options, settings, executor, (session) => inOrder(session, settings.concurrency))], executor, options)
  }

  /** Like the other form of `workBatch`, but each job has a `tx`, whose records are committed together with its acknowledgement. */
  workBatch(
    handler: TransactionalBatchHandler<K, V, Returned>,
    options: BatchOptions<K, V> & { readonly delivery: 'effectively-once' },
  ): Promise<void>
  /** Like `work`, but calls `handler` with up to `size` jobs at a time. */
  workBatch(handler: BatchHandler<K, V, Returned>, options?: BatchOptions<K, V>): Promise<void>
  async workBatch(handler: TransactionalBatchHandler<K, V>, options: BatchOptions<K, V> = {}): Promise<void> {
    if (typeof handler !== 'function') throw new TidemarkError('USAGE', 'workBatch requires a handler function as its first argument')
    const batching = batchSettings(options)
    const settings = { ...batching, startTimeoutMs: batching.waitMs + START_TIMEOUT_MS }
    const executor = batchExecutor(handler as BatchHandler<K, V>, this.#results !== undefined)
    const session = this.#open(options, settings, executor, (parts) => inBatches(parts, settings, this.#client.runtime))
    await this.#run([session], executor, options)
  }

  /** Implements the connection's `work` method. @internal */
  static async workAll<K, V>(
    client: ClusterClient,
    queues: readonly Queue<K, V, unknown>[],
    handler: TransactionalJobHandler<K, V> | URL,
    options: PriorityOptions<K, V>,
  ): Promise<void> {
    const isOwn = (queue: unknown): boolean => queue instanceof Queue && queue.#client === client
    const [first] = Array.isArray(queues as unknown) && queues.every(isOwn) ? queues : []
    if (first === undefined)
      throw new TidemarkError('USAGE', 'work requires an array of one or more queues of this connection as its first argument')
    const names = queues.map((queue) => ({ topic: queue.#ref.name, group: queue.group }))
    const settings = { ...prioritySettings(options, names), hasPriority: true }
    const executor = executorOf(handler, settings, client.runtime)
    const slots = new PrioritySlots(settings, client.runtime.timers)
    const sessions = queues.map((queue, at) =>
      queue.#open(options, settings, executor, (lane) => slots.addLane(lane, options.weights?.[at])),
    )
    await first.#run(sessions, executor, options)
  }

  #open(
    options: WorkOptions<K, V>,
    own: WorkSettings & Partial<Pick<WorkerSettings, 'startTimeoutMs' | 'hasPriority'>>,
    executor: Executor<K, V>,
    dispatcherOf: WorkSessionParts<K, V>['dispatcherOf'],
  ): WorkSession<K, V> {
    const settings = { startTimeoutMs: START_TIMEOUT_MS, ...own, ...this.#common(options) }
    const session = new WorkSession(this.#client, this.#ref, { settings, executor, dispatcherOf, onError: options.onError })
    this.#host.opened(session)
    return session
  }

  /** Runs the sessions of one call until `signal` aborts or one of them ends. */
  async #run(sessions: readonly WorkSession<K, V>[], executor: Executor<K, V>, options: WorkOptions<K, V>): Promise<void> {
    const { signal } = options
    const stop = (): void => {
      for (const session of sessions) void session.close(signal?.reason)
    }
    if (signal?.aborted) stop()
    signal?.addEventListener('abort', stop, { once: true })
    const runs = this.#client.tracing.detached(() => sessions.map((session) => session.run().finally(stop)))
    await Promise.allSettled(runs)
    signal?.removeEventListener('abort', stop)
    await executor.close?.()
    await Promise.all(runs)
  }

  /**
   * Yields jobs that the application settles itself with `ack`, `retry` or `reject`. Leaving the loop releases prefetched jobs. The loop
   * ends when the connection closes. Throws `CANCELLED` when `signal` aborts, and also throws any non-retriable error.
   */
  async *receive(options: ReceiveOptions = {}): AsyncGenerator<ReceivedJob<K, V, Returned>, void, undefined> {
    const receiving = receiveSettings(options)
    const { signal } = options
    const session = new ReceiveSession(this.#client, this.#ref, {
      ...receiving,
      ...this.#common(options),
      startTimeoutMs: receiving.leaseMs,
    })
    this.#host.opened({ ended: session.ended, close: () => session.closeWithClient() })
    const stop = (): void => void session.shutDown()
    if (signal?.aborted) stop()
    signal?.addEventListener('abort', stop, { once: true })
    try {
      await this.#client.tracing.detached(() => session.start())
      for (let job = await session.next(); job !== undefined; job = await session.next()) yield job
      if (signal?.aborted) throw cancelled(signal)
    } finally {
      signal?.removeEventListener('abort', stop)
      await session.close()
    }
  }

  /** Calls `work` in a process span for a job from `receive`, and returns its result. The `work` method does this by itself. */
  trace<T>(job: Job<K, V>, work: () => T | PromiseLike<T>): Promise<T> {
    return this.#client.tracing.trace(job, this.group, work)
  }

  /** Adds a job, and resolves with its id once it is durable. The id is a URL-safe string for `status`, `result`, `cancel` and `after`. */
  add(value: Addable<V> | null, options?: AddOptions<Addable<K>>): Promise<string>
  add(value: unknown, options: AddOptions = {}, ...extra: unknown[]): Promise<string> {
    return this.#adder.add(value, options, extra)
  }

  /** The id that `add` returns for a job with the `id` option. Other queues need it for `after`, and this one accepts both. */
  idOf(customId: string): string {
    return formatCustomId({ topic: this.#ref.name, group: this.group }, checkCustomId(customId))
  }

  /** Returns the state of a job, with its progress or its result. `job` is an id, the receipt of `send`, or a partition and an offset. */
  status(job: JobId | string, options: { readonly signal?: AbortSignal } = {}): Promise<JobStatus<Result>> {
    return this.#jobs.status(job, options)
  }

  /**
   * Waits until a job has finished, and resolves with its result. Rejects with `JOB_FAILED`, `JOB_CANCELLED`, `JOB_SUPERSEDED`,
   * `RESULT_EXPIRED` or `RESULT_NOT_RECORDED` if there is none, and with `REQUEST_TIMED_OUT` after `timeout`.
   */
  result(job: JobId | string, options: ResultOptions = {}): Promise<Result> {
    return this.#jobs.result(job, options)
  }

  /** Yields what the job writes, as it is written, and then its outcome. Throws `RESULT_EXPIRED` if the output is no longer stored. */
  output(job: JobId | string, options: OutputOptions = {}): AsyncGenerator<OutputItem<Result>, void, undefined> {
    return this.#jobs.output(job, options)
  }

  /**
   * Cancels a job: it is not delivered again, and the signal of a running handler aborts. Resolves with false if the job had already
   * finished in another way. If the group has no workers on the topic, it warns, or rejects with `GROUP_ID_NOT_FOUND` if `job` is a
   * receipt and a group with a similar name has some.
   */
  cancel(job: JobId | string, options: CancelJobOptions = {}): Promise<boolean> {
    return this.#jobs.cancel(job, options)
  }

  /**
   * Runs a failed job again under its id, with all its attempts, and resolves its dead letter. The jobs that failed only because of it
   * resume. Resolves with false if the job has not failed. Rejects with `JOB_FAILED` if its record is gone or its letter was dropped.
   */
  retry(job: JobId | string, options: { readonly signal?: AbortSignal } = {}): Promise<boolean> {
    return this.#jobs.retry(job, options)
  }

  /** Ends the delay or the backoff of a job. Resolves with false if the job is not delayed. */
  runNow(job: JobId | string, options: { readonly signal?: AbortSignal } = {}): Promise<boolean> {
    return this.#jobs.runNow(job, options)
  }

  #common({
    onWarning,
  }: Pick<ReceiveOptions, 'onWarning'>): Pick<WorkerSettings, 'group' | 'topic' | 'fromEnd' | 'filter' | 'results' | 'onWarning'> {
    const filter = Filter.from(this.#options.filter).conditions
    return {
      group: this.group,
      topic: this.#ref.name,
      fromEnd: this.#options.start === 'latest',
      filter,
      results: this.#results,
      onWarning,
    }
  }
}
