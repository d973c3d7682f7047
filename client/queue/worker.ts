/**
 * A queue worker: leases jobs from all partitions of a topic, extends their leases, and sends their settlements (acknowledge, retry or
 * reject).
 *
 * - Each partition has at most two requests in flight. One returns immediately: it carries settlements, and leases jobs if any are
 *   available. The other is a long poll for jobs.
 * - The number of jobs that the application can accept is divided among the partitions that have jobs, in round-robin order. Long polls may
 *   return a few more jobs than that. A job that is not started in time is released, which does not count as an attempt.
 * - A lease is extended until its job is settled. If the extensions fail, the job's signal aborts shortly before the job can be
 *   redelivered.
 * - A lease starts when the node responded, not when the response was read, because the response may have been delayed or this process may
 *   have stalled.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { JobOutcome, type JobTransaction, type LeasedJob, type WorkResponse } from '../../protocol/gen/tidemark/v1/queues.ts'
import { validJobHeaders } from '../../protocol/job-headers.ts'
import { REQUEST_RESULT_BYTES_MAX } from '../../protocol/job-results.ts'
import { policyOf } from '../../protocol/queue-policy.ts'
import { encodeOrdering, explainRefusedPolicy } from '../../protocol/queue-policy-wire.ts'
import { fromRecordMessage } from '../../protocol/record-message.ts'
import { createDeferred } from '../../runtime/deferred.ts'
import type { Timer } from '../../runtime/runtime.ts'
import { BlockDetector } from '../block-detector.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { WATCH_EVERY_MS } from '../consumer/consumer.ts'
import { partitionError } from '../leader-calls.ts'
import { backoffMs, cancelled, waitAtMost, withRetries } from '../../protocol/retry.ts'
import type { Codec } from '../topic.ts'
import { encodeProgress, requireResultSupport } from './job-output.ts'
import { Lease, type PendingSettlement } from './lease.ts'
import { type InFlightRequest, QueuePartition } from './queue-partition.ts'
import type { LeaseSettings } from './settings.ts'
import type { QueueName } from './types.ts'
import { jobName, QueueWarnings } from './warnings.ts'
import { WorkStreams } from './work-streams.ts'

/** The maximum number of jobs that a node returns in one response. */
const JOBS_PER_REQUEST = 1000
/** Maximum duration of a long poll. */
const MAX_WAIT_MS = 30_000
/** The extra time allowed for a long poll's response, on top of `MAX_WAIT_MS`. */
const RESPONSE_GRACE_MS = 30_000
/** The worker backs off if a long poll returns empty within this time. */
const MIN_POLL_MS = 100
const SETTLEMENTS_PER_REQUEST = 1000
/** Maximum size of prefetched jobs, across all partitions. */
const PREFETCH_BYTES_MAX = 16 * 1024 * 1024
/** A partition whose leader takes longer to respond no longer holds back the queues of lower priority. */
const EXPECT_MS = 1000
const CHECK_INTERVAL_MS = 1000
/** The minimum time between two progress reports of a job. */
const REPORT_INTERVAL_MS = 500

export interface WorkerSettings extends LeaseSettings {
  readonly group: string
  readonly topic: string
  readonly fromEnd: boolean
  readonly filter: readonly string[]
  /** Serializes the results of jobs. Undefined if the worker reports none. */
  readonly results?: Codec<unknown, unknown> | undefined
  /** A job that has not started within this time is released. */
  readonly startTimeoutMs: number
  /** True if the worker competes with others for slots, and must therefore keep `expectsJobs` accurate. */
  readonly hasPriority?: boolean
  /** Reports a warning from a node. Called at most once per worker. Default: a process warning. */
  readonly onWarning: ((message: string) => void) | undefined
}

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
}

export class Worker {
  readonly warnings: QueueWarnings
  /** False under a rate limit, where prefetched jobs would start in a burst, and under a concurrency limit, which they would use up. */
  readonly mayPrefetch: boolean
  readonly #id: string
  readonly #client: ClusterClient
  readonly #settings: WorkerSettings
  readonly #events: WorkerEvents
  readonly #streams: WorkStreams
  readonly #ordering: ReturnType<typeof encodeOrdering>
  /** The partitions of the topic, in round-robin order. */
  #partitions: QueuePartition[] = []
  readonly #leases = new Set<Lease>()
  readonly #timers = new Set<Timer>()
  readonly #blocks: BlockDetector
  readonly #checkIntervalMs: number
  #hasWarned = false
  /** The number of pauses that the worker has requested and the node has not confirmed yet. */
  #pausingCount = 0
  /** The number of jobs that in-flight requests have requested, not counting long polls. */
  #expectedCount = 0
  #state: 'new' | 'running' | 'stopping' | 'ended' = 'new'
  #isScheduled = false
  readonly #waiters = new Set<{ readonly isForLeases: boolean; readonly resolve: () => void }>()

  constructor(client: ClusterClient, settings: WorkerSettings, events: WorkerEvents) {
    this.#client = client
    this.#settings = settings
    this.#events = events
    this.mayPrefetch = settings.limits.startIntervalMs === 0 && settings.limits.concurrency === 0
    this.warnings = new QueueWarnings(client.warnings, settings)
    this.#checkIntervalMs = Math.min(CHECK_INTERVAL_MS, settings.leaseMs / 10)
    this.#blocks = new BlockDetector(client.runtime.clock, this.#checkIntervalMs)
    this.#ordering = encodeOrdering(settings.ordering !== 'none', policyOf(settings.filter, settings.ordering, settings.limits))
    this.#id = client.runtime.random.bytes(16).toString('base64url')
    this.#streams = new WorkStreams(client, {
      onResponse: (request, response) => this.#onResponse(request, response),
      onLost: (request, error) => this.#onLost(request, error),
    })
  }

  /** Looks up the topic's partitions and starts leasing jobs. Throws `UNKNOWN_TOPIC` if the topic does not exist. */
  async start(): Promise<void> {
    const describe = async () => {
      const info = await this.#client.refresh(this.#settings.topic, true)
      if (this.#settings.results !== undefined) await requireResultSupport(this.#client, this.#settings)
      return info
    }
    // A worker that starts during an outage waits for its end, as a running one does.
    const shouldRetry = (error: TidemarkError): boolean => {
      if (this.#state === 'new') this.warnings.cannotStart(error)
      return this.#state === 'new'
    }
    const { partitions } = await withRetries(this.#client.runtime, Number.POSITIVE_INFINITY, undefined, describe, { shouldRetry })
    if (this.#state !== 'new') return
    this.#state = 'running'
    this.#addPartitions(partitions.length)
    const { timers } = this.#client.runtime
    this.#blocks.tick(this.#settings.leaseMs)
    this.#timers.add(timers.every(this.#checkIntervalMs, () => this.#checkDeadlines()))
    this.#timers.add(timers.every(WATCH_EVERY_MS, () => void this.#refresh()))
  }

  get queue(): QueueName {
    return this.#settings
  }

  /** Whether a request for jobs is likely to return some at once. A partition with a long poll in flight has none. */
  get expectsJobs(): boolean {
    if (this.#state !== 'running' || this.#pausingCount > 0) return this.#state === 'new'
    const sinceMs = this.#client.runtime.clock.monotonic() - EXPECT_MS
    const isStalled = this.#partitions.some(
      ({ immediate }) => immediate !== undefined && immediate.maxJobs > 0 && immediate.sentMs < sinceMs,
    )
    // A stalled request can use up the capacity, so that the other partitions are not asked.
    if (isStalled) return false
    return this.#partitions.some(
      ({ hasMore, parked, immediate, isSuspended, failingSinceMs }) =>
        hasMore && parked === undefined && !isSuspended && failingSinceMs === undefined && (immediate?.sentMs ?? sinceMs) >= sinceMs,
    )
  }

  /** Sends the pending requests in a microtask. */
  schedule(): void {
    if (this.#isScheduled || this.#state === 'ended') return
    this.#isScheduled = true
    queueMicrotask(() => {
      this.#isScheduled = false
      if (this.#state !== 'ended') this.#sendRequests()
    })
  }

  /** Marks a job as started. Returns false if it must not start, because it was released or its lease may have expired. */
  begin(lease: Lease): boolean {
    if (lease.state !== 'waiting' || !this.#holds(lease)) return false
    lease.state = 'running'
    return true
  }

  /** The last check before a job is passed to the application. If the job must not run, releases it and returns false. */
  admit(lease: Lease): boolean {
    // The queue finishes an overdue job when it is released.
    const isOverdue = lease.hasBecomeOverdue(this.#client.runtime.clock)
    if (this.#state === 'running' && this.#pausingCount === 0 && !isOverdue && this.#holds(lease)) return true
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
    const settlements = this.#partitions.flatMap(({ pending }) => pending)
    await Promise.all(settlements.map(({ lease, promise }) => this.#succeedsWithinLease(lease, promise)))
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
    const { afterMs = 0, reason = '', isStart = false, transaction, signal } = options
    if (this.#state === 'ended')
      lease.endError ??= () => new TidemarkError('CLOSED', `${jobName(this.#settings, lease)}: the worker is closed`)
    if (lease.endError !== undefined) return Promise.reject(lease.endError())
    if (endsLease(outcome)) this.#endLease(lease, () => this.#leaseError(lease, 'was already settled'))
    const { promise, resolve, reject } = createDeferred<void>()
    const nowMs = this.#client.runtime.clock.monotonic()
    const deadlineMs = Math.max(nowMs + this.#client.requestTimeoutMs, lease.untilMs)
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
    this.#partitions.find(({ partition }) => partition === lease.partition)?.unsent.push(settlement)
    this.schedule()
    return promise
  }

  /** Releases a rate-limited job and the prefetched ones, and pauses the queue. No job starts until the node has responded. */
  async rateLimited(lease: Lease, pauseMs: number): Promise<void> {
    const settled = this.settle(lease, JobOutcome.RATE_LIMITED, { afterMs: pauseMs })
    if (this.#pausingCount++ === 0) for (const other of [...this.#leases]) if (other.state === 'waiting') this.release(other)
    await this.#succeedsWithinLease(lease, settled)
    this.#pausingCount--
    this.schedule()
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

  /** Ends a lease because the transaction that acknowledged the job has committed. */
  committed(lease: Lease): void {
    this.#endLease(lease, () => this.#leaseError(lease, 'was already settled'))
    this.schedule()
  }

  /** Stops leasing jobs, and releases those that have not started. */
  stop(): void {
    if (this.#state !== 'new' && this.#state !== 'running') return
    this.#state = 'stopping'
    // End the long polls explicitly. Otherwise they could lease jobs after the stream has closed, and those jobs would be stuck until their
    // leases expire.
    for (const partition of this.#partitions) partition.mustLeave = partition.parked !== undefined
    for (const lease of [...this.#leases]) if (lease.state === 'waiting') this.release(lease)
    this.schedule()
  }

  /**
   * Resolves when all job settlements have been confirmed or have failed. If `isForLeases` is true, also waits until the worker holds no
   * leases.
   */
  drained(isForLeases = false): Promise<void> {
    const { promise, resolve } = createDeferred<void>()
    this.#waiters.add({ isForLeases, resolve })
    this.schedule()
    return this.#state === 'ended' ? Promise.resolve() : promise
  }

  abortAll(reason: TidemarkError): void {
    for (const lease of this.#leases) lease.abort(reason)
  }

  /** Ends the worker immediately. Unsettled jobs are redelivered when their leases expire. */
  end(): void {
    if (this.#state === 'ended') return
    this.#state = 'ended'
    for (const timer of this.#timers) timer.cancel()
    this.#streams.close()
    const closed = new TidemarkError('CLOSED', 'the worker was closed')
    for (const partition of this.#partitions) for (const settlement of partition.pending) settlement.reject(closed)
    for (const lease of [...this.#leases]) {
      if (!lease.isInTransaction) this.warnings.unfinished(lease, false)
      lease.abort(closed)
      this.#endLease(lease, () => closed)
    }
    for (const { resolve } of this.#waiters) resolve()
  }

  #addPartitions(count: number): void {
    for (let partition = this.#partitions.length; partition < count; partition++)
      this.#partitions.push(new QueuePartition(partition, this.#settings.hasPriority === true))
    this.schedule()
  }

  #sendRequests(): void {
    const isRunning = this.#state === 'running'
    let capacity = isRunning && this.#pausingCount === 0 ? Math.max(0, this.#events.capacity() - this.#expectedCount) : 0
    // A busy worker ends its long polls under a low rate limit or a concurrency limit. It would release their jobs, and other workers would
    // lose those starts.
    const { startIntervalMs, concurrency } = this.#settings.limits
    if (isRunning && (startIntervalMs >= MIN_POLL_MS || concurrency > 0) && this.#events.capacity() <= 0)
      for (const partition of this.#partitions) partition.mustLeave = partition.parked !== undefined && partition.immediate === undefined
    const free = this.#partitions.filter(({ isSuspended, immediate }) => !isSuspended && immediate === undefined)
    const eager = free.filter((one) => one.unsent.length > 0 || one.mustLeave || (one.hasMore && capacity > 0))
    const idle = free.filter((one) => !eager.includes(one) && one.parked === undefined)
    // A partition with a long poll in flight receives its jobs through that poll.
    let requesterCount = eager.filter(({ parked }) => parked === undefined).length
    const mayPark = capacity > 0
    for (const partition of eager) {
      const maxJobs = partition.parked === undefined ? Math.min(JOBS_PER_REQUEST, Math.ceil(capacity / requesterCount--)) : 0
      if (maxJobs === 0 && partition.isSettled) continue
      if (this.#send(partition, maxJobs, false)) capacity -= maxJobs
    }
    const share = Math.min(JOBS_PER_REQUEST, Math.max(1, Math.floor(capacity / Math.max(1, idle.length))))
    if (mayPark) for (const partition of idle) this.#send(partition, share, true)
    else if (isRunning && this.#settings.hasPriority === true) this.#watch(idle)
    this.#checkDrained()
    this.#events.onOutlook?.()
  }

  /** Ensures that a busy worker notices new jobs in empty partitions: with a long poll, or else with a request once it has capacity. */
  #watch(idle: readonly QueuePartition[]): void {
    for (const partition of idle) {
      if (!this.mayPrefetch && this.#events.capacity() <= 0) partition.hasMore = true
      else if (!partition.hasMore) this.#send(partition, 1, true)
    }
  }

  /**
   * Sends a request that carries the partition's pending settlements and leases up to `maxJobs` jobs. Returns false, and starts a lookup
   * instead, if the leader is unknown.
   */
  #send(partition: QueuePartition, maxJobs: number, isParked: boolean): boolean {
    const { group, topic, leaseMs, attemptsMax, fromEnd } = this.#settings
    const address = this.#client.knownTopic(topic)?.partitions[partition.partition]?.address
    if (address === undefined) {
      void this.#findLeader(partition)
      return false
    }
    const sentMs = this.#client.runtime.clock.monotonic()
    const settlements = partition.unsent.splice(0, fittingCount(partition.unsent)).filter(isStillWanted)
    const timeoutMs = isParked ? MAX_WAIT_MS + RESPONSE_GRACE_MS : Math.max(2000, leaseMs / 3)
    const request = this.#streams.send(
      { partition, address, sentMs, settlements, maxJobs, isParked, deadlineMs: sentMs + timeoutMs },
      {
        group,
        topic,
        partition: partition.partition,
        worker: this.#id,
        settlements: settlements.map(({ lease, outcome, afterMs, reason, isStart, transaction }) => ({
          offset: lease.record.offset,
          attempt: lease.attempt,
          outcome,
          afterMs,
          reason,
          start: isStart,
          recordGone: false,
          transaction,
          result: isAcknowledgement(outcome) && lease.result !== undefined ? { value: lease.result ?? undefined } : undefined,
          progress: outcome === JobOutcome.EXTEND || outcome === JobOutcome.PROGRESS ? lease.progress : undefined,
        })),
        maxJobs,
        maxBytes: Math.ceil(PREFETCH_BYTES_MAX / this.#partitions.length),
        leaseMs,
        attemptsMax,
        maxWaitMs: isParked ? MAX_WAIT_MS : 0,
        order: this.#ordering.order,
        policy: this.#ordering.policy,
        fromEnd,
        retryNow: false,
        reportsStart: true,
        reportsResults: this.#settings.results !== undefined,
        leaving: partition.mustLeave,
      },
    )
    if (partition.mustLeave) partition.left = partition.parked
    partition.mustLeave = false
    if (isParked) partition.parked = request
    else {
      partition.immediate = request
      this.#expectedCount += maxJobs
    }
    return true
  }

  #endLease(lease: Lease, end: () => TidemarkError): void {
    lease.state = 'ended'
    lease.endError = end
    this.#leases.delete(lease)
  }

  #clearInFlight(request: InFlightRequest): void {
    const { partition } = request
    if (partition.parked === request) {
      partition.parked = undefined
      partition.mustLeave = false
    }
    if (partition.immediate !== request) return
    partition.immediate = undefined
    this.#expectedCount -= request.maxJobs
  }

  #onResponse(request: InFlightRequest, response: WorkResponse): void {
    const { partition } = request
    this.#clearInFlight(request)
    if (response.error !== undefined) {
      this.#onRequestError(request, explainRefusedPolicy(partitionError(response.error)))
      return
    }
    partition.failingSinceMs = undefined
    if (response.warning !== '' && !this.#hasWarned) this.#warn(response.warning)
    const isTooSoon =
      request.isParked && response.jobs.length === 0 && this.#client.runtime.clock.monotonic() - request.sentMs < MIN_POLL_MS
    if (isTooSoon && request !== partition.left) this.#backOff(partition)
    else partition.failureCount = 0
    // Under a concurrency limit, a partition whose poll was cut short takes its turn, or else faster partitions would starve it. A request
    // with settlements does not wait for a permit, so it does not show that the partition is empty either.
    const isCutShort = this.#settings.limits.concurrency > 0 && (request === partition.left || request.settlements.length > 0)
    if (request.maxJobs > 0) partition.hasMore = response.jobs.length > 0 || isCutShort
    this.#completeSettlements(request, response)
    if (response.jobs.length > 0) {
      this.#partitions = [...this.#partitions.filter((one) => one !== partition), partition]
      for (const job of response.jobs) this.#addLease(partition, job, request.sentMs + response.waitedMs)
    }
    this.schedule()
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
      if (lost?.cancelled === true) this.#onCancelled(settlement, sentMs)
      // An extension or a report is never blocked. Such an entry belongs to another settlement of the same lease.
      else if (lost?.blocked === true && outcome !== JobOutcome.EXTEND && outcome !== JobOutcome.PROGRESS) blocked.push(settlement)
      else this.#completeSettlement(settlement, lost?.blocked === false, sentMs)
    }
    if (blocked.length === 0) return
    const error = new TidemarkError('CONCURRENT_TRANSACTIONS', 'it is acknowledged in a transaction that has not ended')
    for (const settlement of blocked) settlement.lastError = error
    partition.unsent.unshift(...blocked)
    this.#backOff(partition)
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
    settlement.reject(this.#lostError(lease, ''))
  }

  /**
   * Starts tracking a job that the node has leased to this worker. The lease counts from `respondedMs`, the earliest time at which the node
   * can have responded.
   */
  #addLease({ partition }: QueuePartition, { offset, attempt, leaseMs, record, suspect }: LeasedJob, respondedMs: number): void {
    const arrivedMs = this.#client.runtime.clock.monotonic()
    const { timestampMs, key, value, headers } = fromRecordMessage(record)
    const lease = new Lease({
      partition,
      attempt,
      record: { offset, timestampMs, key, value, headers },
      options: validJobHeaders(headers, this.#settings.topic),
      isSuspect: suspect,
      arrivedMs,
      untilMs: respondedMs + leaseMs,
    })
    if (this.#settings.results !== undefined) lease.result = null
    this.#leases.add(lease)
    const isExcess = this.#pausingCount > 0 || (!this.mayPrefetch && !suspect && this.#events.capacity() <= 0)
    if (this.#state === 'running' && !isExcess) this.#events.onJob(lease)
    else this.release(lease)
  }

  #onLost(request: InFlightRequest, error: TidemarkError): void {
    this.#clearInFlight(request)
    this.#onRequestError(request, error)
  }

  /**
   * Handles a failed request: requeues its settlements, then backs off or fails the worker. The request may have been applied even if the
   * node returned an error.
   */
  #onRequestError({ partition, settlements }: InFlightRequest, error: TidemarkError): void {
    for (const settlement of settlements) {
      settlement.mayBeApplied = true
      settlement.lastError = error
    }
    partition.unsent.unshift(...settlements)
    if (this.#state === 'ended') return
    if (error.retriable) this.#retryLater(partition, error)
    else this.#fail(error)
  }

  #fail(error: TidemarkError): void {
    for (const partition of this.#partitions) for (const { reject } of partition.unsent.splice(0)) reject(error)
    this.#events.onFatalError(error)
  }

  #retryLater(partition: QueuePartition, error: TidemarkError): void {
    const nowMs = this.#client.runtime.clock.monotonic()
    partition.failingSinceMs ??= nowMs
    if (nowMs - partition.failingSinceMs >= this.#client.requestTimeoutMs) this.warnings.unreachable(partition.partition, error)
    if (error.code !== 'BUSY') this.#client.updateLeader(this.#settings.topic, partition.partition, error)
    this.#backOff(partition, error.retryAfterMs)
  }

  #backOff(partition: QueuePartition, retryAfterMs?: number): void {
    const { random, timers } = this.#client.runtime
    partition.isSuspended = true
    const timer = timers.after(backoffMs(++partition.failureCount, random, retryAfterMs), () => {
      this.#timers.delete(timer)
      partition.isSuspended = false
      this.schedule()
    })
    this.#timers.add(timer)
  }

  async #findLeader(partition: QueuePartition): Promise<void> {
    partition.isSuspended = true
    try {
      const info = await this.#client.refresh(this.#settings.topic)
      partition.isSuspended = false
      if (info.partitions[partition.partition]?.address === undefined) throw new TidemarkError('LEADER_NOT_AVAILABLE')
      this.schedule()
    } catch (caught) {
      const error = TidemarkError.from(caught)
      partition.isSuspended = false
      if (this.#state === 'ended') return
      if (error.retriable) this.#retryLater(partition, error)
      else this.#fail(error)
    }
  }

  /** Discovers new partitions, and leader changes that an unresponsive former leader does not report. */
  async #refresh(): Promise<void> {
    const info = await this.#client.refresh(this.#settings.topic).catch(() => undefined)
    if (info === undefined || this.#state === 'ended') return
    for (const partition of this.#partitions) {
      const address = info.partitions[partition.partition]?.address
      if (address !== undefined && partition.parked !== undefined && partition.parked.address !== address) partition.parked = undefined
    }
    this.#addPartitions(info.partitions.length)
  }

  #checkDeadlines(): void {
    this.#blocks.tick(this.#settings.leaseMs)
    const nowMs = this.#client.runtime.clock.monotonic()
    for (const lease of [...this.#leases]) this.#checkLease(lease, nowMs)
    for (const partition of this.#partitions) {
      const late = partition.unsent.filter(({ deadlineMs }) => deadlineMs <= nowMs)
      if (late.length === 0) continue
      partition.unsent = partition.unsent.filter((one) => !late.includes(one))
      for (const { lease, reject, lastError, mayBeApplied } of late) {
        const why = lastError === undefined ? 'no node accepted the settlement in time' : lastError.message
        const outcome = mayBeApplied ? 'indeterminate' : 'failed'
        reject(
          new TidemarkError('REQUEST_TIMED_OUT', `${jobName(this.#settings, lease)} could not be settled: ${why}`, {
            cause: lastError,
            outcome,
          }),
        )
      }
    }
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
      this.settle(lease, JobOutcome.EXTEND, { afterMs: leaseMs }).catch(() => (lease.isExtending = false))
    }
  }

  release(lease: Lease): void {
    // If the release fails, the lease expires instead.
    this.settle(lease, JobOutcome.RETURN).catch(() => {})
  }

  /** Releases a job that a shutdown has interrupted, so that it uses no attempt. */
  releaseInterrupted(lease: Lease): void {
    if (lease.state === 'ended') return
    this.warnings.unfinished(lease, true)
    this.release(lease)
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
    if (this.#waiters.size === 0 || !this.#partitions.every(({ isSettled }) => isSettled)) return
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

function isAcknowledgement(outcome: JobOutcome): boolean {
  return outcome === JobOutcome.DONE || outcome === JobOutcome.DONE_IN_TRANSACTION
}

/** How many of the settlements fit into the next request. */
function fittingCount(settlements: readonly PendingSettlement[]): number {
  let bytes = 0
  const count = settlements.findIndex(({ lease }, at) => {
    bytes += (lease.result?.length ?? 0) + (lease.progress?.length ?? 0)
    return at === SETTLEMENTS_PER_REQUEST || bytes > REQUEST_RESULT_BYTES_MAX
  })
  return count < 0 ? settlements.length : count
}

/** Rejects the settlement and returns false if it was withdrawn. */
function isStillWanted({ signal, reject }: PendingSettlement): boolean {
  if (signal?.aborted !== true) return true
  reject(cancelled(signal))
  return false
}
