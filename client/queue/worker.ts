/**
 * A queue worker: leases jobs from all partitions of a topic, extends their leases, and sends their settlements (acknowledge, retry or
 * reject). `request-scheduler.ts` decides when the requests are sent.
 *
 * - A job that is not started in time is released, which does not count as an attempt.
 * - A lease is extended until its job is settled. If the extensions fail, the job's signal aborts shortly before the job can be
 *   redelivered.
 * - A lease starts when the node responded, not when the response was read, because the response may have been delayed or this process may
 *   have stalled.
 */
import { TidemarkError, withOutcome } from '../../protocol/errors.ts'
import { JobOutcome, type JobTransaction, type LeasedJob, type WorkResponse } from '../../protocol/gen/tidemark/v1/queues.ts'
import { validJobHeaders } from '../../protocol/jobs/job-headers.ts'
import { fromRecordMessage } from '../../protocol/records/record-message.ts'
import type { Timer } from '../../runtime/runtime.ts'
import { BlockDetector } from '../block-detector.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { waitAtMost, withRetries } from '../../protocol/retry.ts'
import { JobDecoder } from './job-decoder.ts'
import { encodeProgress, prepareResults } from './job-output.ts'
import { Lease, type PendingSettlement } from './lease.ts'
import { OutputWriter } from './output-calls.ts'
import type { InFlightRequest } from './queue-partition.ts'
import { RequestScheduler } from './request-scheduler.ts'
import type { WorkerSettings } from './settings.ts'
import { jobName, QueueWarnings } from './warnings.ts'

const CHECK_INTERVAL_MS = 1000
/** The minimum time between two progress reports of a job. */
const REPORT_INTERVAL_MS = 500

export interface WorkerEvents {
  /** Returns how many more jobs the session can accept. Jobs that have been requested but have not arrived are not subtracted. */
  capacity(): number
  onJob(lease: Lease): void
  /** Reports that `Worker.expectsJobs` may have changed. */
  onOutlook?(): void
  /** Reports that the lease of an unsettled job has expired. */
  onLeaseLost(lease: Lease, error: TidemarkError): void
  /** Reports a non-retriable error. */
  onFatalError(error: TidemarkError): void
}

export interface SettleOptions {
  readonly afterMs?: number
  readonly reason?: string
  readonly isStart?: boolean
  /** Required for `DONE_IN_TRANSACTION`. */
  readonly transaction?: JobTransaction
  /** Withdraws the settlement unless it is in flight. */
  readonly signal?: AbortSignal
  /** Default: the client's request timeout. A settlement is always retried until its lease expires. */
  readonly timeoutMs?: number
}

export class Worker {
  readonly warnings: QueueWarnings
  readonly decoder: JobDecoder
  /** With `sharedLimits`, the workers of all queues of the `work` call, including this one. */
  pausesWith: readonly Worker[] | undefined
  readonly #client: ClusterClient
  readonly #settings: WorkerSettings
  readonly #events: WorkerEvents
  readonly #requests: RequestScheduler
  readonly #leases = new Set<Lease>()
  readonly #timers = new Set<Timer>()
  readonly #blocks: BlockDetector
  readonly #checkIntervalMs: number
  #hasWarned = false
  /** True if a job has started since the last check of the deadlines. */
  #hasBegun = false
  readonly #waiters = new Set<{ readonly isForLeases: boolean; readonly resolve: () => void }>()

  constructor(client: ClusterClient, settings: WorkerSettings, events: WorkerEvents) {
    this.#client = client
    this.#settings = settings
    this.#events = events
    this.warnings = new QueueWarnings(client.warnings, settings)
    this.decoder = new JobDecoder(client, {
      warnings: this.warnings,
      release: (lease) => this.release(lease),
      onFatalError: (error) => events.onFatalError(error),
    })
    this.#checkIntervalMs = Math.min(CHECK_INTERVAL_MS, settings.leaseMs / 10)
    this.#blocks = new BlockDetector(client.runtime.clock, this.#checkIntervalMs)
    this.#requests = new RequestScheduler(client, settings, this.warnings, {
      capacity: () => events.capacity(),
      onResponse: (request, response) => this.#onResponse(request, response),
      onSent: () => {
        this.#checkDrained()
        events.onOutlook?.()
      },
      onFatalError: (error) => events.onFatalError(error),
    })
  }

  /** Looks up the topic's partitions and starts leasing jobs. Throws `UNKNOWN_TOPIC` if the topic does not exist. */
  async start(): Promise<void> {
    const describe = async () => {
      const info = await this.#client.refresh(this.#settings.topic, true)
      if (this.#settings.results !== undefined) await prepareResults(this.#client, this.#settings, this.#settings.results)
      return info
    }
    // A worker that starts during an outage waits for its end, as a running one does.
    const shouldRetry = (error: TidemarkError): boolean => {
      if (this.#requests.state === 'new') this.warnings.cannotStart(error)
      return this.#requests.state === 'new'
    }
    const { partitions } = await withRetries(this.#client.runtime, Number.POSITIVE_INFINITY, undefined, describe, { shouldRetry })
    if (this.#requests.state !== 'new') return
    this.#requests.start(partitions.length)
    const { timers } = this.#client.runtime
    this.#blocks.tick(this.#settings.leaseMs)
    this.#timers.add(timers.every(this.#checkIntervalMs, () => this.#checkDeadlines()))
  }

  get queue(): WorkerSettings {
    return this.#settings
  }

  get mayPrefetch(): boolean {
    return this.#requests.mayPrefetch
  }

  get expectsJobs(): boolean {
    return this.#requests.expectsJobs
  }

  schedule(): void {
    this.#requests.schedule()
  }

  /** A saturated worker neither holds nor polls for jobs that it cannot start. */
  setSaturated(isSaturated: boolean): void {
    this.#requests.isSaturated = isSaturated
    if (!isSaturated) return
    this.releaseWaiting()
    this.schedule()
  }

  /** Marks a job as started. Returns false if it must not start, because it was released or its lease may have expired. */
  begin(lease: Lease): boolean {
    if (lease.state !== 'waiting' || !this.#holds(lease)) return false
    lease.state = 'running'
    this.#hasBegun = true
    return true
  }

  /** The last check before a job is passed to the application. If the job must not run, releases it and returns false. */
  admit(lease: Lease): boolean {
    // The queue finishes an overdue job when it is released.
    const isOverdue = lease.hasBecomeOverdue(this.#client.runtime.clock)
    if (this.#requests.state === 'running' && this.#requests.pausingCount === 0 && !isOverdue && this.#holds(lease)) return true
    this.release(lease)
    return false
  }

  /** Whether the job's lease is valid, and the job was not cancelled. */
  #holds(lease: Lease): boolean {
    if (lease.untilMs <= this.#client.runtime.clock.monotonic()) this.#lose(lease, 'expired before the job started')
    return !lease.isAborted
  }

  /**
   * Tells the node that a suspect job, one that may be crashing its workers, is about to run. Call this before `begin`, when no other job
   * is running.
   *
   * From then on, an expiry of the lease counts as a failed attempt of this job, so the settlements of other jobs are sent first. If the
   * node cannot be notified, the job is released.
   */
  async startAlone(lease: Lease): Promise<void> {
    await this.confirmed()
    if (lease.state !== 'waiting') return
    const started = this.settle(lease, JobOutcome.EXTEND, { afterMs: this.#settings.leaseMs, isStart: true })
    if (!(await this.#succeedsWithinLease(lease, started))) this.release(lease)
  }

  /**
   * Waits for the pending settlements, but for each only until its lease expires. Unlike `drained`, it ignores later requests, so that one
   * busy or unavailable partition does not block the others.
   */
  async confirmed(): Promise<void> {
    await Promise.all(this.#requests.pending.map(({ lease, promise }) => this.#succeedsWithinLease(lease, promise)))
  }

  async #succeedsWithinLease({ untilMs }: Lease, settled: Promise<void>): Promise<boolean> {
    const { clock, timers } = this.#client.runtime
    let hasSucceeded = false
    const ended = settled.then(() => (hasSucceeded = true)).catch(() => {})
    await waitAtMost(timers, Math.max(0, untilMs - clock.monotonic()), ended)
    return hasSucceeded
  }

  /** Releases the jobs that have not started, except suspect jobs, which are waiting to run alone. */
  releaseWaiting(): void {
    for (const lease of [...this.#leases]) if (lease.state === 'waiting' && !lease.isSuspect) this.release(lease)
  }

  /**
   * Sends the outcome of a job, and resolves when it is durable. Rejects with `INVALID_RECORD_STATE` if the worker no longer holds the
   * lease. After `DONE_IN_TRANSACTION`, the worker keeps the lease until `committed` is called.
   */
  settle(lease: Lease, outcome: JobOutcome, options: SettleOptions = {}): Promise<void> {
    const { afterMs = 0, reason = '', isStart = false, transaction, signal, timeoutMs = this.#client.requestTimeoutMs } = options
    if (this.#requests.state === 'ended')
      lease.endError ??= () => new TidemarkError('CLOSED', `${jobName(this.#settings, lease)}: the worker is closed`)
    if (lease.endError !== undefined) return Promise.reject(lease.endError())
    if (endsLease(outcome)) this.#endLease(lease, () => this.#leaseError(lease, 'was already settled'))
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const nowMs = this.#client.runtime.clock.monotonic()
    const deadlineMs = Math.max(nowMs + timeoutMs, lease.untilMs)
    const settlement = {
      lease,
      outcome,
      afterMs,
      reason,
      isStart,
      transaction,
      signal,
      deadlineMs,
      mayBeApplied: false,
      promise,
      resolve,
      reject,
    }
    this.#requests.enqueue(settlement)
    return promise
  }

  /** Releases a rate-limited job and the prefetched ones, and pauses the queue or the key. No job starts until the node has responded. */
  async rateLimited(lease: Lease, outcome: JobOutcome, pauseMs: number): Promise<void> {
    const settled = this.settle(lease, outcome, { afterMs: pauseMs })
    const workers = this.pausesWith ?? [this]
    for (const worker of workers)
      if (worker.#requests.pausingCount++ === 0)
        for (const other of [...worker.#leases]) if (other.state === 'waiting') worker.release(other)
    await this.#succeedsWithinLease(lease, settled)
    for (const worker of workers) {
      worker.#requests.pausingCount--
      worker.schedule()
    }
    return settled
  }

  /** Reports the progress of a job, in the background. If reports follow each other closely, only the latest is sent. */
  report(lease: Lease, progress: unknown): void {
    if (this.#settings.results === undefined)
      throw new TidemarkError('USAGE', 'reporting progress requires the results option of the queue')
    lease.progress = encodeProgress(progress)
    if (lease.isReportDue || lease.state === 'ended') return
    const { clock, timers } = this.#client.runtime
    lease.isReportDue = true
    const timer = timers.after(Math.max(0, lease.nextReportMs - clock.monotonic()), () => {
      this.#timers.delete(timer)
      lease.isReportDue = false
      lease.nextReportMs = clock.monotonic() + REPORT_INTERVAL_MS
      // A lost report is replaced by the next one.
      if (lease.state !== 'ended') this.settle(lease, JobOutcome.PROGRESS).catch(() => {})
    })
    this.#timers.add(timer)
  }

  /** Appends a chunk to the output of a job. It is dropped once the job is settled or aborted. */
  write(lease: Lease, chunk: unknown): void {
    const { partition, record, attempt, signal } = lease
    if (lease.state === 'ended' || lease.isAborted) return
    lease.output ??= new OutputWriter(this.#client, this.#settings, {
      id: `${partition}-${record.offset}`,
      name: jobName(this.#settings, lease),
      attempt,
      signal,
    })
    lease.output.write(chunk)
  }

  /** Ends a lease because the transaction that acknowledged the job has committed. */
  committed(lease: Lease): void {
    lease.markSettled()
    this.#endLease(lease, () => this.#leaseError(lease, 'was already settled'))
    this.schedule()
  }

  /** Stops leasing jobs, and releases those that have not started. */
  stop(): void {
    if (this.#requests.state !== 'new' && this.#requests.state !== 'running') return
    this.#requests.stop()
    this.decoder.stop()
    for (const lease of [...this.#leases]) if (lease.state === 'waiting') this.release(lease)
    this.schedule()
  }

  /**
   * Resolves when all job settlements have been confirmed or have failed. If `isForLeases` is true, also waits until the worker holds no
   * leases.
   */
  drained(isForLeases = false): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#waiters.add({ isForLeases, resolve })
    this.schedule()
    return this.#requests.state === 'ended' ? Promise.resolve() : promise
  }

  abortAll(reason: TidemarkError): void {
    for (const lease of this.#leases) lease.abort(reason)
  }

  /** Ends the worker immediately. Unsettled jobs are redelivered when their leases expire. */
  end(): void {
    if (this.#requests.state === 'ended') return
    for (const timer of this.#timers) timer.cancel()
    const closed = new TidemarkError('CLOSED', 'the worker was closed')
    this.#requests.end(closed)
    for (const lease of [...this.#leases]) {
      if (!lease.isInTransaction) this.warnings.unfinished(lease, false)
      lease.abort(closed)
      this.#endLease(lease, () => closed)
    }
    for (const { resolve } of this.#waiters) resolve()
  }

  #endLease(lease: Lease, end: () => TidemarkError): void {
    lease.state = 'ended'
    lease.endError = end
    this.#leases.delete(lease)
  }

  #onResponse(request: InFlightRequest, response: WorkResponse): void {
    if (response.isStalled === true) this.warnings.stalled(response.warning)
    else if (response.warning !== '' && !this.#hasWarned) this.#warn(response.warning)
    this.#completeSettlements(request, response)
    for (const job of response.jobs) this.#addLease(request, job, request.sentMs + response.waitedMs)
  }

  #warn(message: string): void {
    this.#hasWarned = true
    try {
      if (this.#settings.onWarning === undefined) this.warnings.conflictingSettings(message)
      else this.#settings.onWarning(message)
    } catch (error) {
      this.#events.onFatalError(TidemarkError.from(error))
    }
  }

  /** Completes the settlements of a request. Those that an open transaction has blocked are sent again after a backoff. */
  #completeSettlements({ partition, settlements, sentMs }: InFlightRequest, response: WorkResponse): void {
    const blocked: PendingSettlement[] = []
    for (const settlement of settlements) {
      const { lease, outcome } = settlement
      const lost = response.lost.find(({ offset, attempt }) => offset === lease.record.offset && attempt === lease.attempt)
      if (endsLease(outcome) && lost?.blocked !== true) lease.markSettled()
      if (lost?.cancelled === true) this.#onCancelled(settlement, sentMs)
      // An extension or a report is never blocked. Such an entry belongs to another settlement of the same lease.
      else if (lost?.blocked === true && outcome !== JobOutcome.EXTEND && outcome !== JobOutcome.PROGRESS) blocked.push(settlement)
      else this.#completeSettlement(settlement, lost?.blocked === false, sentMs)
    }
    if (blocked.length === 0) return
    const error = new TidemarkError('CONCURRENT_TRANSACTIONS', 'it is acknowledged in a transaction that has not ended')
    for (const settlement of blocked) settlement.lastError = error
    this.#requests.resend(partition, blocked)
  }

  /** Aborts a cancelled job. While its handler runs, the worker keeps extending the lease, which blocks the job's key. */
  #onCancelled({ lease, outcome, afterMs, reject }: PendingSettlement, sentMs: number): void {
    const error = new TidemarkError('JOB_CANCELLED', `${jobName(this.#settings, lease)} was cancelled`, { outcome: 'failed' })
    if (outcome === JobOutcome.EXTEND) lease.untilMs = sentMs + afterMs
    lease.abort(error)
    if (outcome === JobOutcome.DONE_IN_TRANSACTION) this.#endLease(lease, () => error)
    else if (lease.state === 'waiting') this.release(lease)
    reject(error)
  }

  #completeSettlement(settlement: PendingSettlement, isLost: boolean, sentMs: number): void {
    const { lease, outcome, afterMs, mayBeApplied } = settlement
    const isExtension = outcome === JobOutcome.EXTEND
    if (isExtension) lease.isExtending = false
    // The node may report a lease as lost because an earlier attempt, whose response never arrived, already settled the job. That must be
    // the case if the lease has not expired, because no other worker can have leased the job.
    const wasSettled = mayBeApplied && endsLease(outcome) && lease.untilMs > this.#client.runtime.clock.monotonic()
    if (!isLost || wasSettled) {
      if (isExtension) lease.untilMs = sentMs + afterMs
      settlement.resolve()
      return
    }
    this.#lose(lease, 'expired on the node')
    settlement.reject(withOutcome(this.#lostError(lease, ''), mayBeApplied && endsLease(outcome) ? 'indeterminate' : 'failed'))
  }

  /**
   * Starts tracking a job that the node has leased to this worker. The lease counts from `respondedMs`, the earliest time at which the node
   * can have responded.
   */
  #addLease({ partition, holder }: InFlightRequest, job: LeasedJob, respondedMs: number): void {
    const { offset, attempt, uncountedAttempts = 0, leaseMs, record, suspect } = job
    const arrivedMs = this.#client.runtime.clock.monotonic()
    const { timestampMs, key, value, headers } = fromRecordMessage(record)
    const lease = new Lease({
      delivery: holder.recordDelivery(offset),
      partition: partition.partition,
      attempt,
      record: { offset, timestampMs, key, value, headers },
      options: validJobHeaders(headers, this.#settings.topic),
      countedAttempt: attempt - uncountedAttempts,
      isSuspect: suspect,
      arrivedMs,
      untilMs: respondedMs + leaseMs,
    })
    if (this.#settings.results !== undefined) lease.result = null
    this.#leases.add(lease)
    const isExcess = this.#requests.pausingCount > 0 || (!this.mayPrefetch && !suspect && this.#events.capacity() <= 0)
    // A job that arrives for a retired id may have been released already.
    if (this.#requests.state === 'running' && !isExcess && holder === partition.holder) this.#events.onJob(lease)
    else this.release(lease)
  }

  #checkDeadlines(): void {
    this.#blocks.tick(this.#settings.leaseMs)
    const nowMs = this.#client.runtime.clock.monotonic()
    for (const lease of [...this.#leases]) this.#checkLease(lease, nowMs)
    this.#requests.expireUnsent(nowMs)
    // The remaining polls of a worker with long jobs would take jobs from idle workers. With priorities, `setSaturated` ends them.
    if (!this.#hasBegun && this.#settings.hasPriority !== true && this.#requests.endPollsIfBusy()) this.schedule()
    this.#hasBegun = false
    this.#events.onOutlook?.()
    this.#checkDrained()
  }

  #checkLease(lease: Lease, nowMs: number): void {
    const { leaseMs, startTimeoutMs } = this.#settings
    const leftMs = lease.untilMs - nowMs
    // An automatically extended lease is treated as lost slightly before it expires. A lease that the application extends itself is kept
    // slightly longer, so that the node decides whether it has expired.
    if (leftMs <= (lease.isAutoExtended ? leaseMs / 10 : -leaseMs / 10)) this.#lose(lease, 'expired')
    else if (lease.state === 'waiting' && !lease.isSuspect && nowMs - lease.arrivedMs > startTimeoutMs) this.release(lease)
    else if (lease.isAutoExtended && !lease.isExtending && leftMs < (leaseMs * 2) / 3) {
      lease.isExtending = true
      // Even an extension that arrives too late tells the queue that the job has not crashed this worker.
      this.settle(lease, JobOutcome.EXTEND, { afterMs: leaseMs, timeoutMs: Number.POSITIVE_INFINITY }).catch(
        () => (lease.isExtending = false),
      )
    }
  }

  release(lease: Lease, hasStarted = false): void {
    // If the release fails, the lease expires instead.
    this.settle(lease, JobOutcome.RETURN, { isStart: hasStarted }).catch(() => {})
  }

  /** Releases a job that a shutdown has interrupted, so that it uses no attempt. */
  releaseInterrupted(lease: Lease): void {
    if (lease.state === 'ended') return
    this.warnings.unfinished(lease, true)
    this.release(lease, true)
    lease.endError = () => new TidemarkError('CLOSED', `${jobName(this.#settings, lease)}: the worker is closed`)
  }

  /** Whether other jobs wait for this lease. It must then be kept while the job may still be running. */
  blocksOthers({ record }: Lease): boolean {
    const { ordering, limits } = this.#settings
    return limits.concurrency > 0 || (record.key !== null && (ordering !== 'none' || limits.perKey > 0))
  }

  #lose(lease: Lease, how: string): void {
    if (lease.state === 'ended') return
    const error = this.#lostError(lease, `: its lease ${how}`)
    if (!lease.isInTransaction) lease.abort(error)
    this.#endLease(lease, () => error)
    if (!lease.isInTransaction) this.#events.onLeaseLost(lease, error)
  }

  #lostError(lease: Lease, detail: string): TidemarkError {
    return this.#leaseError(lease, `is no longer leased to this worker${detail}${this.#blocks.explain(this.#settings.leaseMs, 'lease')}`)
  }

  #leaseError(lease: Lease, what: string): TidemarkError {
    return new TidemarkError('INVALID_RECORD_STATE', `${jobName(this.#settings, lease)} ${what}`, { outcome: 'failed' })
  }

  #checkDrained(): void {
    if (this.#waiters.size === 0 || !this.#requests.isSettled) return
    for (const waiter of this.#waiters) {
      if (waiter.isForLeases && this.#leases.size > 0) continue
      this.#waiters.delete(waiter)
      waiter.resolve()
    }
  }
}

function endsLease(outcome: JobOutcome): boolean {
  return outcome !== JobOutcome.EXTEND && outcome !== JobOutcome.PROGRESS && outcome !== JobOutcome.DONE_IN_TRANSACTION
}
