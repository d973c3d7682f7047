/** Implements `Queue.work`: runs a handler for each job, concurrently, and settles the job according to the handler's result. */
import { TidemarkError } from '../../protocol/errors.ts'
import { JobOutcome } from '../../protocol/gen/tidemark/v1/queues.ts'
import { formatDuration } from '../../protocol/text/units.ts'
import type { Timer } from '../../runtime/runtime.ts'
import { nextTurn } from '../../runtime/turns.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { isInterruption, reasonWithCauses, stackWithCauses } from '../reason.ts'
import { doubledMs, waitAtMost } from '../../protocol/retry.ts'
import { isSchemaMissing } from '../serialization.ts'
import type { TopicRef } from '../topic.ts'
import type { TransactionBuffer } from '../transactions/buffer.ts'
import { transactionRunner } from '../transactions/lazy-runner.ts'
import type { DispatchedSession, Dispatcher } from './dispatcher.ts'
import type { Executor } from './executor.ts'
import { HandlerUnavailable } from './handler-unavailable.ts'
import { DeliveredJob } from './job.ts'
import type { JobCommitter } from './job-committer.ts'
import { encodeResult } from './job-output.ts'
import type { Lease } from './lease.ts'
import { RateLimited } from './rate-limited.ts'
import { Reject } from './reject.ts'
import { pauseOutcome, type WorkerSettings, type WorkSettings } from './settings.ts'
import type { Job, RunningJob, WorkOptions } from './types.ts'
import { Worker } from './worker.ts'

/**
 * The time window over which the handlers' throughput is measured. The number of jobs finished in one window determines how many are
 * prefetched, so that a free handler need not wait for the node.
 */
const PREFETCH_WINDOW_MS = 100
const PREFETCH_MAX = 1000
/** A prefetched job that has not started within this time is released to other workers. */
export const START_TIMEOUT_MS = 1000
/** Minimum time to wait for the last settlements on close. */
const LAST_SETTLEMENTS_MS = 2000
/** Maximum time for handlers to return after `closeTimeout` has aborted them. */
const ABORT_GRACE_MS = 1000

export interface WorkSessionParts<K, V> {
  readonly settings: WorkSettings & WorkerSettings
  readonly executor: Executor<K, V>
  readonly dispatcherOf: (session: DispatchedSession) => Dispatcher
  readonly onError: WorkOptions<K, V>['onError']
}

/** Once it is started, `promise` rejects with `error` after the handler's timeout. */
interface HandlerTimeout {
  readonly promise: Promise<never>
  readonly error: TidemarkError
  readonly start: () => void
  readonly cancel: () => void
}

export class WorkSession<K, V> {
  readonly #client: ClusterClient
  readonly #ref: TopicRef<K, V, never, never>
  readonly #executor: Executor<K, V>
  readonly #settings: WorkSettings & WorkerSettings
  readonly #onError: WorkOptions<K, V>['onError']
  readonly #worker: Worker
  readonly #dispatcher: Dispatcher
  readonly #ended = Promise.withResolvers<void>()
  /** The jobs whose handlers are running and have not timed out. */
  readonly #running = new Map<Lease, Job<K, V>>()
  /** The pending retries of jobs whose handlers have timed out but still block their keys, each with a function that ends its wait. */
  readonly #overdue = new Map<Promise<void>, () => void>()
  /** The reason of the abort signal that stopped the worker. */
  #stopReason: unknown
  /** The recent throughput: `doneCount` jobs have finished since `sinceMs`, and `beforeCount` in the `PREFETCH_WINDOW_MS` before that. */
  #recent = { sinceMs: 0, doneCount: 0, beforeCount: 0 }
  /**
   * Suspect jobs, which may be crashing their workers and therefore run one at a time. The first may be running. No other job starts while
   * this list is not empty.
   */
  readonly #suspects: Lease[] = []
  #isolated: Promise<void> = Promise.resolve()
  /** Undefined unless `delivery` is `effectively-once`. */
  #committer: JobCommitter | undefined
  #failure: { readonly error: unknown } | undefined
  #closing: Promise<void> | undefined

  constructor(
    client: ClusterClient,
    ref: TopicRef<K, V, never, never>,
    { settings, executor, dispatcherOf, onError }: WorkSessionParts<K, V>,
  ) {
    this.#client = client
    this.#ref = ref
    this.#executor = executor
    this.#settings = settings
    this.#onError = onError
    this.#worker = new Worker(client, settings, {
      capacity: () => (this.#suspects.length > 0 ? 0 : this.#dispatcher.capacity() + this.#prefetchCount()),
      onOutlook: () => this.#dispatcher.onOutlook?.(),
      onJob: (lease) => this.#onJob(lease),
      onLeaseLost: (lease, error) => this.#report(lease, this.#running.get(lease), error),
      onFatalError: (error) => this.#fail(error),
    })
    this.#dispatcher = dispatcherOf({ worker: this.#worker, handle: (leases) => this.#handle(leases), confirmed: () => this.#confirmed() })
  }

  /** Resolves when the session has ended, for any reason. */
  get ended(): Promise<void> {
    return this.#ended.promise
  }

  /** Starts the worker, and resolves when the session has been closed. Rejects if a non-retriable error stopped the session. */
  async run(): Promise<void> {
    await this.#start().catch((error: unknown) => {
      // Ignore the error if the session was closed during startup.
      if (this.#closing === undefined) this.#fail(error)
    })
    await this.ended
    if (this.#failure !== undefined) throw this.#failure.error
  }

  /** Releases unstarted jobs and gives running handlers time to finish. */
  close(stopReason?: unknown): Promise<void> {
    this.#stopReason ??= stopReason
    this.#closing ??= this.#end()
    return this.#closing
  }

  async #start(): Promise<void> {
    if (this.#settings.isTransactional) {
      const [{ JobCommitter }, runner] = await Promise.all([import('./job-committer.ts'), transactionRunner(this.#client)])
      const parts = { runtime: this.#client.runtime, runner, worker: this.#worker, queue: this.#settings }
      this.#committer = new JobCommitter({ ...parts, onFatalError: (error) => this.#fail(error) })
    }
    if (this.#executor.open !== undefined) await Promise.race([this.#executor.open(this.#worker), this.ended])
    await this.#worker.start()
  }

  async #end(): Promise<void> {
    const { timers } = this.#client.runtime
    const { closeTimeoutMs } = this.#settings
    this.#worker.stop()
    this.#dispatcher.clear()
    const handled = Promise.all([this.#dispatcher.idle(), this.#isolated]).then(() => Promise.all(this.#overdue.keys()))
    await waitAtMost(timers, closeTimeoutMs, this.#committer === undefined ? handled : handled.then(() => this.#committer?.idle()))
    this.#worker.abortAll(new TidemarkError('CLOSED', 'the worker was stopped before the handler finished'))
    await waitAtMost(timers, this.#executor.close !== undefined ? ABORT_GRACE_MS : Math.min(ABORT_GRACE_MS, closeTimeoutMs), handled)
    await nextTurn(timers)
    for (const lease of this.#running.keys()) if (!this.#worker.blocksOthers(lease)) this.#worker.releaseInterrupted(lease)
    await waitAtMost(timers, Math.max(LAST_SETTLEMENTS_MS, closeTimeoutMs / 2), this.#settled())
    this.#committer?.close()
    this.#worker.end()
    for (const endWait of this.#overdue.values()) endWait()
    this.#ended.resolve()
  }

  /** Resolves when the results of all finished handlers have been confirmed or have failed. */
  #settled(): Promise<void> {
    return this.#committer?.idle().then(() => this.#worker.drained()) ?? this.#worker.drained()
  }

  #fail(error: unknown): void {
    this.#failure ??= { error }
    void this.close()
  }

  #onJob(lease: Lease): void {
    if (lease.isSuspect) {
      if (this.#suspects.push(lease) > 1) return
      this.#worker.releaseWaiting()
      this.#isolated = this.#dispatcher.alone(() => this.#runSuspects())
    } else if (this.#suspects.length > 0) this.#worker.release(lease)
    else this.#dispatcher.add(lease)
  }

  /**
   * Runs the suspect jobs one at a time, after all other handlers have finished. Each suspect's result is confirmed before the next job
   * starts, so that a crash in the next job is not attributed to the suspect. Never rejects.
   */
  async #runSuspects(): Promise<void> {
    if (this.#committer !== undefined) await this.#committer.idle()
    for (let [lease] = this.#suspects; lease !== undefined; [lease] = this.#suspects) {
      await this.#worker.startAlone(lease)
      await this.#handle([lease])
      await this.#confirmed()
      this.#suspects.shift()
    }
    this.#worker.schedule()
  }

  async #confirmed(): Promise<void> {
    await this.#committer?.idle()
    await this.#worker.confirmed()
  }

  #prefetchCount(): number {
    if (!this.#worker.mayPrefetch) return 0
    const { sinceMs, doneCount, beforeCount } = this.#recent
    // Do not prefetch if no job has finished recently: the handlers are slow, or the queue was empty.
    if (this.#client.runtime.clock.monotonic() - sinceMs > 3 * PREFETCH_WINDOW_MS) return 0
    return Math.min(PREFETCH_MAX, 2 * Math.max(doneCount, beforeCount))
  }

  #countDone(count: number): void {
    const nowMs = this.#client.runtime.clock.monotonic()
    const { sinceMs, doneCount } = this.#recent
    const tookMs = nowMs - sinceMs
    if (tookMs > PREFETCH_WINDOW_MS)
      this.#recent = { sinceMs: nowMs, doneCount: count, beforeCount: Math.floor((doneCount * PREFETCH_WINDOW_MS) / tookMs) }
    else this.#recent.doneCount += count
  }

  /** Runs one job, or the jobs of one batch. Never rejects. */
  async #handle(leases: readonly Lease[]): Promise<void> {
    // A job counts as started while it waits for a time slice. If it were released instead, other loops could starve this worker.
    const begun = leases.filter((lease) => this.#worker.begin(lease))
    if (begun.length === 0) return
    const { slice } = this.#client
    try {
      const decoded: { readonly lease: Lease; readonly job: RunningJob<K, V> }[] = []
      for (const lease of begun) {
        if (slice.isSpent()) await slice.next()
        try {
          const message = await this.#worker.decoder.decode(this.#ref, lease)
          if (message !== undefined) decoded.push({ lease, job: new DeliveredJob(message, lease, this.#worker) })
        } catch (error) {
          this.#settleFailure(lease, new DeliveredJob(lease.record, lease, this.#worker), JobOutcome.REJECT, error)
        }
      }
      if (slice.isSpent()) await slice.next()
      const runs: Promise<void>[] = []
      for (const { lease, job } of decoded) if (this.#worker.admit(lease)) runs.push(this.#run(lease, job))
      this.#executor.flush?.()
      await (runs.length === 1 ? runs[0] : Promise.all(runs))
      this.#countDone(runs.length)
    } catch (error) {
      this.#fail(error)
    }
  }

  async #run(lease: Lease, job: RunningJob<K, V>): Promise<void> {
    const { signal } = lease
    const output = this.#committer?.createBuffer()
    const operation = this.#client.tracing.startProcess(job, this.#settings.group)
    lease.operation = operation
    const timeout = this.#createTimeout()
    const handle = async (): Promise<unknown> =>
      output === undefined
        ? this.#executor.run(job, { signal }, timeout?.start, this.#worker)
        : output.fill((tx) => this.#executor.run(job, { signal, tx }, timeout?.start, this.#worker))
    this.#running.set(lease, job)
    const handling = operation === undefined ? handle() : operation.run(handle)
    try {
      const returned = await (timeout === undefined ? handling : Promise.race([handling, timeout.promise]).finally(timeout.cancel))
      if (this.#settings.results !== undefined && !signal.aborted) await this.#keepResult(lease, returned)
      if (lease.output !== undefined) await lease.output.flush()
      if (lease.isAborted) throw signal.reason
    } catch (error) {
      // The output of a failed attempt may explain the failure.
      if (lease.output !== undefined && error !== timeout?.error) await lease.output.flush().catch(() => {})
      this.#running.delete(lease)
      output?.discard()
      operation?.fail(signal.aborted ? signal.reason : error)
      if (timeout === undefined || error !== timeout.error) return this.#onFailure(lease, job, error)
      return this.#onTimeout(lease, job, timeout.error, handling)
    }
    this.#running.delete(lease)
    if (output?.isEmpty === false) await this.#commit(lease, job, output)
    else this.#settle(lease, job, JobOutcome.DONE)
  }

  /** Settles a job whose handler has thrown, or has returned after it was aborted. */
  #onFailure(lease: Lease, job: Job<K, V>, error: unknown): void {
    const cause: unknown = lease.isAborted ? lease.signal.reason : error
    if (cause instanceof Reject) this.#settleFailure(lease, job, JobOutcome.REJECT, error)
    else if (cause instanceof RateLimited) this.#settle(lease, job, pauseOutcome(cause), cause.pauseMs)
    else if (cause instanceof HandlerUnavailable) this.#worker.release(lease)
    else if (this.#closing !== undefined && isInterruption(cause, this.#stopReason)) this.#worker.releaseInterrupted(lease)
    else if (TidemarkError.is(cause) && cause.code === 'REGISTRY_UNAVAILABLE')
      this.#worker.decoder.postpone(lease, cause, this.#settings.leaseMs)
    else if (!lease.isAborted) this.#settleFailure(lease, job, JobOutcome.RETRY, error)
    // End the lease of a cancelled job now, so that its key does not wait for the lease to expire.
    else if (lease.endError === undefined) this.#settle(lease, job, JobOutcome.RETRY)
  }

  /**
   * Aborts a handler that has timed out, and retries its job. A job that blocks its key stays leased until the handler has returned, for
   * at most one lease period, because the handler could otherwise overwrite the results of later jobs. Other keys can use its slot.
   */
  async #onTimeout(lease: Lease, job: Job<K, V>, error: TidemarkError, handling: Promise<unknown>): Promise<void> {
    if (!lease.isAborted) this.#report(lease, job, error)
    lease.abort(error)
    const retry = (): void => {
      if (lease.endError === undefined) this.#settle(lease, job, JobOutcome.RETRY, this.#backoffMs(lease.countedAttempt), error.message)
    }
    if (!this.#worker.blocksOthers(lease)) return retry()
    let isHung = true
    const returned = Promise.withResolvers<void>()
    void Promise.allSettled([handling]).then(() => {
      isHung = false
      returned.resolve()
    })
    const retried = waitAtMost(this.#client.runtime.timers, this.#settings.leaseMs, returned.promise).then(() => {
      this.#overdue.delete(retried)
      if (isHung && lease.endError === undefined) this.#worker.warnings.keyUnblocked(lease)
      retry()
    })
    this.#overdue.set(retried, returned.resolve)
    if (lease.isSuspect) await retried
  }

  /** Throws a `Reject` if the result cannot be stored, because another attempt would repeat the work and fail in the same way. */
  async #keepResult(lease: Lease, returned: unknown): Promise<void> {
    try {
      lease.result = await encodeResult(this.#settings, returned, this.#client)
    } catch (error) {
      if (isSchemaMissing(error)) throw error
      const { code, message } = TidemarkError.from(error)
      throw new Reject(`${code}: ${message}`, { cause: error })
    }
  }

  /** Adds the job to the next transaction. Resolves when the next handler may start. */
  async #commit(lease: Lease, job: Job<K, V>, output: TransactionBuffer): Promise<void> {
    await this.#committer?.add({
      lease,
      output,
      report: (error) => this.#report(lease, job, error),
      fail: (error) => this.#settleFailure(lease, job, JobOutcome.RETRY, error),
    })
  }

  #createTimeout(): HandlerTimeout | undefined {
    const { timeoutMs } = this.#settings
    if (timeoutMs === undefined) return undefined
    const { promise, reject } = Promise.withResolvers<never>()
    const error = new TidemarkError('STALLED', `the handler timed out after ${formatDuration(timeoutMs)}`)
    let timer: Timer | undefined
    const start = (): void => void (timer = this.#client.runtime.timers.after(timeoutMs, () => reject(error)))
    return { promise, error, start, cancel: () => timer?.cancel() }
  }

  /** Passes an error to `onError`, or else emits a warning. `job` is undefined for the lost lease of a job that is not running. */
  #report(lease: Lease, job: Job<K | Buffer, V | Buffer> | undefined, error: unknown): void {
    try {
      if (this.#onError === undefined) this.#worker.warnings.failed(lease, error)
      else if (job !== undefined) this.#onError(error, job)
    } catch (thrown) {
      this.#fail(thrown)
    }
  }

  #settleFailure(lease: Lease, job: Job<K | Buffer, V | Buffer>, outcome: JobOutcome, error: unknown): void {
    this.#report(lease, job, error ?? new Error(`the handler threw ${String(error)}`))
    // The node keeps only the trace of the last attempt.
    if (outcome === JobOutcome.REJECT || lease.attempt >= this.#settings.attemptsMax) lease.stack = stackWithCauses(error)
    this.#settle(lease, job, outcome, outcome === JobOutcome.RETRY ? this.#backoffMs(lease.countedAttempt) : 0, reasonWithCauses(error))
  }

  /** Reports the outcome of a job to the node. Does not wait for the response, so the next handler can start immediately. */
  #settle(lease: Lease, job: Job<K | Buffer, V | Buffer>, outcome: JobOutcome, afterMs = 0, reason = ''): void {
    const settled =
      outcome === JobOutcome.RATE_LIMITED || outcome === JobOutcome.KEY_RATE_LIMITED
        ? this.#worker.rateLimited(lease, outcome, afterMs)
        : this.#worker.settle(lease, outcome, { afterMs, reason })
    // The span includes the acknowledgement, which reveals whether the lease was lost.
    if (outcome === JobOutcome.DONE) lease.operation?.follow(settled).catch(() => {})
    settled.catch((settleError: unknown) => {
      // A cancellation is not a failure of the worker.
      if (TidemarkError.from(settleError).code !== 'JOB_CANCELLED') this.#report(lease, job, settleError)
    })
  }

  /** Exponential backoff with jitter, so that jobs that failed together are not retried together. */
  #backoffMs(attempt: number): number {
    const { backoffMs, backoffMaxMs } = this.#settings
    return Math.round(doubledMs(backoffMs, attempt - 1, backoffMaxMs) * (1 + this.#client.runtime.random.float() / 10))
  }
}
