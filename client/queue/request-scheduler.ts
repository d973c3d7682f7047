/**
 * Decides when a queue worker sends requests to the partition leaders and how many jobs each one leases, and retries those that fail.
 *
 * - Each partition has at most two requests in flight. One returns immediately: it carries settlements, and leases jobs if any are
 *   available. The other is a long poll for jobs.
 * - The number of jobs that the application can accept is divided among the partitions that have jobs, in round-robin order. Long polls may
 *   return a few more jobs than that.
 * - After a request for jobs has failed, the next one retires the worker id of that partition (`lease-holder.ts`).
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { JobOutcome, type WorkResponse } from '../../protocol/gen/tidemark/v1/queues.ts'
import { policyOf } from '../../protocol/jobs/queue-policy.ts'
import { encodeOrdering } from '../../protocol/jobs/queue-policy-wire.ts'
import { backoffMs, cancelled } from '../../protocol/retry.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { WATCH_EVERY_MS } from '../consumer/consumer.ts'
import { partitionError } from '../leader-calls.ts'
import type { PendingSettlement } from './lease.ts'
import { type InFlightRequest, QueuePartition } from './queue-partition.ts'
import type { WorkerSettings } from './settings.ts'
import { jobName, type QueueWarnings } from './warnings.ts'
import { WorkStreams } from './work-streams.ts'

/** The maximum number of jobs that a node returns in one response. */
const JOBS_PER_REQUEST = 1000
/** Maximum duration of a long poll. */
const MAX_WAIT_MS = 30_000
/** The extra time allowed for a long poll's response, on top of `MAX_WAIT_MS`. */
const RESPONSE_GRACE_MS = 30_000
/** The worker backs off if a long poll returns empty within this time. */
const MIN_POLL_MS = 100
/** Maximum size of prefetched jobs, across all partitions. */
const PREFETCH_BYTES_MAX = 16 * 1024 * 1024
/** A partition whose leader takes longer to respond no longer holds back the queues of lower priority. */
const EXPECT_MS = 1000

type WorkerState = 'new' | 'running' | 'stopping' | 'ended'

export interface SchedulerEvents {
  /** See `WorkerEvents.capacity`. */
  capacity(): number
  /** Reports a successful response. */
  onResponse(request: InFlightRequest, response: WorkResponse): void
  /** Reports that the requests that were due, if any, have been sent. */
  onSent(): void
  onFatalError(error: TidemarkError): void
}

export class RequestScheduler {
  /** See `Worker.setSaturated`. */
  isSaturated = false
  readonly #id: string
  readonly #client: ClusterClient
  readonly #settings: WorkerSettings
  readonly #warnings: QueueWarnings
  readonly #events: SchedulerEvents
  readonly #timers = new Set<Timer>()
  readonly #streams: WorkStreams
  readonly #ordering: ReturnType<typeof encodeOrdering>
  /** The partitions of the topic, in round-robin order. */
  #partitions: QueuePartition[] = []
  /** The number of pauses that the worker has requested and the node has not confirmed yet. */
  pausingCount = 0
  /** The number of jobs that in-flight requests have requested, not counting long polls. */
  #expectedCount = 0
  #state: WorkerState = 'new'
  #isScheduled = false

  constructor(client: ClusterClient, settings: WorkerSettings, warnings: QueueWarnings, events: SchedulerEvents) {
    this.#client = client
    this.#settings = settings
    this.#warnings = warnings
    this.#events = events
    this.#ordering = encodeOrdering(settings.ordering !== 'none', policyOf(settings.filter, settings.ordering, settings.limits))
    this.#id = client.runtime.random.bytes(16).toString('base64url')
    this.#streams = new WorkStreams(client, settings.topic, {
      onResponse: (request, response) => this.#onResponse(request, response),
      onLost: (request, error) => this.#onLost(request, error),
    })
  }

  get state(): WorkerState {
    return this.#state
  }

  /** False under a rate limit, where prefetched jobs would start in a burst, and under a concurrency limit, which they would use up. */
  get mayPrefetch(): boolean {
    const { startIntervalMs, keyIntervalMs = 0, concurrency } = this.#settings.limits
    return startIntervalMs === 0 && keyIntervalMs === 0 && concurrency === 0 && !this.isSaturated
  }

  /** The settlements that the nodes have not confirmed yet. */
  get pending(): PendingSettlement[] {
    return this.#partitions.flatMap(({ pending }) => pending)
  }

  get isSettled(): boolean {
    return this.#partitions.every(({ isSettled }) => isSettled)
  }

  /** Whether a request for jobs is likely to return some at once. A partition with a long poll in flight has none. */
  get expectsJobs(): boolean {
    if (this.#state !== 'running' || this.pausingCount > 0) return this.#state === 'new'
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

  start(partitionCount: number): void {
    this.#state = 'running'
    this.#addPartitions(partitionCount)
    this.#timers.add(this.#client.runtime.timers.every(WATCH_EVERY_MS, () => void this.#refresh()))
  }

  enqueue(settlement: PendingSettlement): void {
    this.#partitions.find(({ partition }) => partition === settlement.lease.partition)?.unsent.push(settlement)
    this.schedule()
  }

  /** Sends the settlements again after a backoff. */
  resend(partition: QueuePartition, settlements: readonly PendingSettlement[]): void {
    partition.unsent.unshift(...settlements)
    this.#backOff(partition)
  }

  /** Rejects the unsent settlements whose deadlines have passed. */
  expireUnsent(nowMs: number): void {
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
  }

  /** Marks the long polls to be ended if the worker has no capacity. Returns whether it has none. */
  endPollsIfBusy(): boolean {
    if (this.#state !== 'running' || this.#events.capacity() > 0) return false
    for (const partition of this.#partitions) partition.mustLeave = partition.parked !== undefined && partition.immediate === undefined
    return true
  }

  /** Stops leasing jobs. Settlements are still sent. */
  stop(): void {
    this.#state = 'stopping'
    // End the long polls explicitly. Otherwise they could lease jobs after the stream has closed, and those jobs would be stuck until their
    // leases expire.
    for (const partition of this.#partitions) partition.mustLeave = partition.parked !== undefined
  }

  /** Closes the streams, and rejects the pending settlements with `error`. */
  end(error: TidemarkError): void {
    this.#state = 'ended'
    for (const timer of this.#timers) timer.cancel()
    this.#streams.close()
    for (const { reject } of this.pending) reject(error)
  }

  #addPartitions(count: number): void {
    for (let partition = this.#partitions.length; partition < count; partition++)
      this.#partitions.push(new QueuePartition(partition, this.#id, this.#settings.hasPriority === true))
    this.schedule()
  }

  #sendRequests(): void {
    const isRunning = this.#state === 'running'
    let capacity = isRunning && this.pausingCount === 0 ? Math.max(0, this.#events.capacity() - this.#expectedCount) : 0
    // A busy worker ends its long polls under a low rate limit or a concurrency limit. It would release their jobs, and other workers would
    // lose those starts.
    const { startIntervalMs, keyIntervalMs = 0, concurrency } = this.#settings.limits
    if (Math.max(startIntervalMs, keyIntervalMs) >= MIN_POLL_MS || concurrency > 0 || this.isSaturated) this.endPollsIfBusy()
    // Requests under a retired id lease no jobs.
    for (const one of this.#partitions)
      if (one.isFree && one.nextHolder !== one.holder && (isRunning || !one.isSettled)) this.#send(one, 0, false)
    const free = this.#partitions.filter(({ isFree }) => isFree)
    const eager = free.filter((one) => one.unsent.length > 0 || one.mustLeave || (one.hasMore && capacity > 0))
    const idle = free.filter((one) => !eager.includes(one) && one.parked === undefined)
    // A partition with a long poll in flight receives its jobs through that poll.
    let requesterCount = eager.filter(({ parked }) => parked === undefined).length
    const mayPark = capacity > 0
    for (const partition of eager) {
      // The empty partitions that a saturated worker has not watched are checked in parallel.
      const minJobs = mayPark && partition.hasMore && partition.wasEmpty && this.mayPrefetch ? 1 : 0
      const maxJobs =
        partition.parked === undefined ? Math.min(JOBS_PER_REQUEST, Math.max(minJobs, Math.ceil(capacity / requesterCount--))) : 0
      if (maxJobs === 0 && partition.isSettled) continue
      if (this.#send(partition, maxJobs, false)) capacity -= maxJobs
    }
    const share = Math.min(JOBS_PER_REQUEST, Math.max(1, Math.floor(capacity / Math.max(1, idle.length))))
    if (mayPark) for (const partition of idle) this.#send(partition, share, true)
    else if (isRunning && this.#settings.hasPriority === true) this.#watch(idle)
    this.#events.onSent()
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
    const holder = partition.nextHolder
    const isRetiring = holder === partition.retiring
    const isLeaving = isRetiring || (partition.mustLeave && holder === partition.holder)
    const settlements = partition.takeSettlements(holder).filter(isStillWanted)
    const timeoutMs = isParked ? MAX_WAIT_MS + RESPONSE_GRACE_MS : Math.max(2000, leaseMs / 3)
    const request = this.#streams.send(
      { partition, holder, isRetiring, address, sentMs, settlements, maxJobs, isParked, deadlineMs: sentMs + timeoutMs },
      {
        group,
        topic,
        partition: partition.partition,
        worker: holder.id,
        settlements: settlements.map(({ lease, outcome, afterMs, reason, isStart, transaction }) => ({
          offset: lease.record.offset,
          attempt: lease.attempt,
          outcome,
          afterMs,
          reason,
          stack: lease.stack,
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
        leaving: isLeaving,
        retirement: isRetiring ? holder.retirement : undefined,
      },
    )
    if (isLeaving) {
      partition.left = partition.parked
      partition.mustLeave = false
    }
    if (isParked) partition.parked = request
    else {
      partition.immediate = request
      this.#expectedCount += maxJobs
    }
    return true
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
      this.#onRequestError(request, partitionError(response.error))
      return
    }
    // A retirement follows every failure, so its success does not show that the partition has recovered.
    if (request.isRetiring) partition.retiring = undefined
    else this.#recordSuccess(request, response)
    this.#events.onResponse(request, response)
    this.schedule()
  }

  #recordSuccess(request: InFlightRequest, response: WorkResponse): void {
    const { partition } = request
    partition.failingSinceMs = undefined
    const isQuick = request.isParked && this.#client.runtime.clock.monotonic() - request.sentMs < MIN_POLL_MS
    if (isQuick && response.jobs.length === 0 && request !== partition.left) this.#backOff(partition)
    else partition.failureCount = 0
    // Under a concurrency limit, a partition whose poll was cut short takes its turn, or else faster partitions would starve it. The same
    // applies to a request that has not waited for a permit: one with settlements, or one that a busy worker cannot follow with a poll.
    const isCutShort =
      this.#settings.limits.concurrency > 0 &&
      (request === partition.left || request.settlements.length > 0 || this.#events.capacity() <= 0)
    if (request.maxJobs > 0) {
      // While single jobs arrive in quick succession, the next long poll starts at once, so that the node can lease its job in advance.
      const isSingle = isQuick && partition.wasEmpty && response.jobs.length === 1 && request.maxJobs > 1
      const isPlain = this.#settings.ordering === 'none' && this.#ordering.policy === undefined && this.#settings.hasPriority !== true
      partition.wasEmpty = response.jobs.length === 0 || (isSingle && isPlain)
      partition.hasMore = !partition.wasEmpty || isCutShort
    }
    if (response.jobs.length > 0) this.#partitions = [...this.#partitions.filter((one) => one !== partition), partition]
  }

  #onLost(request: InFlightRequest, error: TidemarkError): void {
    this.#clearInFlight(request)
    this.#onRequestError(request, error)
  }

  /**
   * Handles a failed request: requeues its settlements, then backs off or fails the worker. The request may have been applied even if the
   * node returned an error.
   */
  #onRequestError(request: InFlightRequest, error: TidemarkError): void {
    const { partition, settlements } = request
    if (error.retriable && error.code !== 'BUSY') partition.retireHolderOf(request)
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
    if (nowMs - partition.failingSinceMs >= this.#client.requestTimeoutMs) this.#warnings.unreachable(partition.partition, error)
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
      if (address === undefined || partition.parked === undefined || partition.parked.address === address) continue
      partition.retireHolderOf(partition.parked)
      partition.parked = undefined
    }
    this.#addPartitions(info.partitions.length)
  }
}

function isAcknowledgement(outcome: JobOutcome): boolean {
  return outcome === JobOutcome.DONE || outcome === JobOutcome.DONE_IN_TRANSACTION
}

/** Rejects the settlement and returns false if it was withdrawn. */
function isStillWanted({ signal, reject }: PendingSettlement): boolean {
  if (signal?.aborted !== true) return true
  reject(cancelled(signal))
  return false
}
