/**
 * Delivers one webhook on one node: leases the records of the partitions that the node leads as queue jobs, sends each, and settles it
 * according to the response.
 *
 * The queue provides at-least-once delivery, per-key order, retries and dead letters. `CircuitBreaker` decides when to back off.
 */
import type { StoredSubscription } from '../../controller/metadata/webhooks.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { PushAttempt, PushProgress } from '../../protocol/gen/tidemark/v1/push.ts'
import type { Access } from '../access/access.ts'
import { accessOfOwner, isOwnerDeleted } from '../access/owner-access.ts'
import { groupConfigOf, setPaused } from '../groups/group-config.ts'
import { Batcher } from '../limits/batcher.ts'
import { LastingError } from '../limits/lasting-error.ts'
import { ReadLease } from '../limits/read-memory.ts'
import type { PartitionServices } from '../partitions/services.ts'
import { memoryOfJobs } from '../queues/operations/job-search.ts'
import type { JobsDeps } from '../queues/operations/jobs.ts'
import { type ReceivedJob, receiveJobs, settleJobs, type Worker } from '../queues/operations/jobs.ts'
import type { Settlement, SettlementOutcome } from '../queues/state/round.ts'
import { webhookWorkerId } from '../queues/webhook-queues.ts'
import { DecodingFilter, type DecodingFilterDeps, inPartition, isMalformed, MALFORMED_REASON } from '../records/decoding-filter.ts'
import { nodeContext } from '../records/node-context.ts'
import { retryAfterMs, retryDelayMs } from './backoff.ts'
import { BLOCKED_BACKOFF_MS, BlockedPartitions } from './blocked-partitions.ts'
import { CircuitBreaker, type RequestKind } from './circuit-breaker.ts'
import type { Endpoint, PostResult } from './endpoint.ts'
import type { WebhookHistory } from './history.ts'
import { LeaseKeeper, leaseDurationMs } from './lease-keeper.ts'
import { messageOf, TRUNCATED_HEADER } from './message.ts'
import { ownerProblem } from './permissions.ts'

export type DeliveryDeps = Pick<PartitionServices, 'connectionBudget' | 'controller' | 'counters' | 'guard' | 'isUpToDate' | 'time'> &
  JobsDeps &
  DecodingFilterDeps

/** Duration of one long poll for records. */
const LONG_POLL_MS = 30_000

/**
 * How many records are leased for each concurrent request that the webhook allows, so that the next record is ready when a request
 * completes.
 */
const PREFETCH_PER_REQUEST = 3

/** The most jobs or settlements that one queue request may carry. */
const BATCH_MAX = 1000

/** Backoff after the endpoint responds with 410 Gone, which pauses the webhook. It is long enough for the pause to reach all nodes. */
const GONE_BACKOFF_MS = 1000

const LEASE_ERROR_BACKOFF_MS = 1000

/** While read memory is too short to lease more records, the delivery checks again at this interval. */
const MEMORY_CHECK_INTERVAL_MS = 100

/** The maximum number of records leased at once while the filter rejects all of them. Larger leases skip such records faster. */
const FILTER_BATCH_MAX = 500

/** Limits on how much of the backlog is leased to choose a record for a circuit breaker probe. */
const SCAN_RECORDS_MAX = 10_000
const SCAN_BYTES_MAX = 32 * 1024 * 1024

/**
 * Minimum interval between two scans of the backlog for a circuit breaker probe. One millisecond is added for each record that the last
 * scan found.
 */
const SCAN_INTERVAL_MS = 500

const GONE = 410

/** HTTP statuses for which `retry-after` delays all requests to the endpoint, not only the retry of this record. */
const THROTTLING: ReadonlySet<number> = new Set([429, 503])

const PURPOSE = 'push subscriptions'

export interface DeliveryOptions {
  readonly webhook: StoredSubscription
  /** The partitions that this node leads. */
  readonly partitions: readonly number[]
  /** The HTTP client for the webhook's URL. The delivery closes it when it finishes. */
  readonly endpoint: Endpoint
  readonly history: WebhookHistory
}

export class Delivery {
  readonly webhook: StoredSubscription
  readonly partitions: readonly number[]
  readonly #broker: DeliveryDeps
  readonly #endpoint: Endpoint
  readonly #filter: DecodingFilter
  readonly #blocked: BlockedPartitions
  readonly #worker: Worker
  /** The permissions of the webhook's owner, with which the records are read. */
  readonly #access: Access
  /**
   * The error that blocks delivery if the owner's user has been deleted. It needs a separate check, because a wildcard ACL may still allow
   * the deleted user's name.
   */
  readonly #ownerDeleted: TidemarkError | undefined
  readonly #closed = new AbortController()
  readonly #running: Promise<void>
  readonly #history: WebhookHistory
  /** Each request waits for a disk write, so a partition has one in flight, and the settlements that arrive meanwhile share the next. */
  readonly #settlers = new Map<number, Batcher<readonly Settlement[], unknown>>()
  readonly #breaker: CircuitBreaker
  readonly #leases: LeaseKeeper
  readonly #leaseMs: number
  /** Leased records in the order in which they will be sent. */
  #waiting: { readonly job: ReceivedJob; readonly kind: RequestKind }[] = []
  /** Leased records that will be sent if the probe in flight succeeds. */
  #bypass: readonly ReceivedJob[] = []
  /** The number of records that are leased and not settled yet. */
  #leasedCount = 0
  /** The read memory charged for the leased records. */
  readonly #memory: ReadLease
  #inFlight = 0
  #hasLoggedTruncation = false
  readonly #leaseError: LastingError
  /** The minimum number of records to lease next. It grows while the filter rejects all records, to skip them faster. */
  #filterBatch = 1
  /** The earliest monotonic time for the next scan of the backlog for a circuit breaker probe. */
  #nextScanMs = 0
  /** Resolvers of the pending `#sleep` calls. */
  readonly #sleepers = new Set<() => void>()

  constructor(broker: DeliveryDeps, { webhook, partitions, endpoint, history }: DeliveryOptions) {
    const { name, topic, filter } = webhook
    this.webhook = webhook
    this.partitions = partitions
    this.#broker = broker
    this.#endpoint = endpoint
    this.#history = history
    this.#leaseError = new LastingError(broker.runtime.clock, broker.router.failoverMs)
    this.#memory = new ReadLease(broker.readMemory)
    this.#worker = { topic, group: name, worker: webhookWorkerId(broker.config.nodeId, broker.runtime.random) }
    this.#access = accessOfOwner(broker.guard, webhook)
    const onUndecodable = broker.counters.undecodable.counterOf({ kind: 'webhook', group: name, topic })
    this.#filter = new DecodingFilter(broker, filter, { access: this.#access, onUndecodable })
    this.#blocked = new BlockedPartitions(broker.runtime.clock, broker.router.failoverMs)
    this.#ownerDeleted = ownerDeletedError(broker, webhook)
    if (this.#ownerDeleted !== undefined)
      broker.runtime.log.warn('push.blocked', { subscription: name, reason: this.#ownerDeleted.message })
    this.#breaker = new CircuitBreaker(webhook)
    this.#leaseMs = leaseDurationMs(broker.config.sessionTimeoutMs)
    const { clock, timers } = broker.runtime
    this.#leases = new LeaseKeeper({ clock, timers, leaseMs: this.#leaseMs, extend: this.#submit.bind(this) })
    this.#running = this.#run()
  }

  get progress(): PushProgress {
    const { clock } = this.#broker.runtime
    const backoffMs = Math.ceil(this.#breaker.backoffMs(clock.monotonic()))
    return {
      nodeId: this.#broker.config.nodeId,
      delivered: this.#history.delivered,
      failed: this.#history.failed,
      passedOver: this.#history.filteredOut,
      givenUp: this.#history.deadLettered,
      underWay: this.#inFlight,
      trouble: (this.#leaseError.last ?? this.#blocked.error?.last)?.message ?? '',
      heldUntilMs: backoffMs > 0 ? this.#broker.time.now() + backoffMs : 0,
      attempts: this.#history.attempts,
    }
  }

  /** The error that keeps this node from leasing or filtering records, unless it may be part of a failover. */
  get error(): string | undefined {
    return (this.#leaseError.blocking ?? this.#blocked.error?.blocking)?.message
  }

  /** Whether the node is waiting to probe a failing endpoint, or the endpoint has asked for a delay. */
  get isBackingOff(): boolean {
    return this.#breaker.backoffMs(this.#broker.runtime.clock.monotonic()) > 0
  }

  /** Shortens the circuit breaker's backoff, for the test clock. */
  skip(ms: number): void {
    this.#breaker.skip(ms)
    this.#nextScanMs = 0
    this.#wake()
  }

  /** Stops leasing records. Requests in flight continue and are settled. */
  stop(): void {
    this.#closed.abort()
    this.#releaseWaiting()
    this.#release(this.#bypass)
    this.#bypass = []
    this.#wake()
  }

  /** Aborts the requests in flight; the next partition leader redelivers their records. Call `stop` first. */
  abort(): void {
    this.#endpoint.close()
  }

  /** Resolves when all leased records are settled. Call `stop` first. */
  async finished(): Promise<void> {
    // Wait for the main loop first. It may still lease records after `stop`, and releases them before it ends.
    await this.#running
    while (this.#leasedCount > 0) await this.#sleep(undefined)
    this.#endpoint.close()
  }

  /** The main loop: leases and sends records, or sends probes while the circuit is open, until `stop` is called. Never rejects. */
  async #run(): Promise<void> {
    const { concurrency } = this.webhook
    const leasedMax = concurrency === 1 ? 1 : Math.min(BATCH_MAX, concurrency * PREFETCH_PER_REQUEST)
    while (!this.#closed.signal.aborted) {
      const nowMs = this.#broker.runtime.clock.monotonic()
      const { isOpen } = this.#breaker
      const waitMs = Math.max(this.#breaker.waitMs(nowMs), isOpen ? this.#nextScanMs - nowMs : 0)
      const capacity = leasedMax - this.#leasedCount
      if (waitMs > 0) await this.#sleep(Number.isFinite(waitMs) ? Math.ceil(waitMs) : undefined)
      else if (isOpen ? this.#inFlight >= concurrency : capacity < concurrency) await this.#sleep(undefined)
      else if (isOpen) await this.#probe()
      else if (!this.#hasMemory) await this.#sleep(MEMORY_CHECK_INTERVAL_MS)
      else await this.#prefetch(capacity)
    }
  }

  /**
   * Whether read memory allows leasing more records. This keeps records that wait for a slow endpoint from filling the node's read memory.
   */
  get #hasMemory(): boolean {
    return !this.#memory.isCharged || this.#broker.readMemory.hasSpare()
  }

  async #prefetch(capacity: number): Promise<void> {
    const jobs = await this.#lease(Math.max(capacity, this.#filterBatch), LONG_POLL_MS)
    const matching = await this.#applyFilter(jobs)
    this.#filterBatch = matching.length > 0 || this.#filter.isEmpty ? 1 : Math.min(FILTER_BATCH_MAX, Math.max(capacity, jobs.length) * 4)
    this.#release(matching.slice(capacity))
    for (const job of matching.slice(0, capacity)) this.#waiting.push({ job, kind: 'regular' })
    this.#sendNext()
  }

  async #probe(): Promise<void> {
    const { clock, random } = this.#broker.runtime
    const jobs = await this.#scan()
    this.#nextScanMs = clock.monotonic() + SCAN_INTERVAL_MS + jobs.length
    const probe = this.#maySend ? this.#breaker.startProbe(jobs, clock.monotonic(), random.float()) : undefined
    const bypass = probe?.bypass.slice(0, BATCH_MAX) ?? []
    const kept = new Set([probe?.job, ...bypass])
    this.#release([...this.#bypass, ...jobs.filter((job) => !kept.has(job))])
    this.#bypass = bypass
    if (probe !== undefined) void this.#send(probe.job, probe.kind)
  }

  /**
   * Leases the backlog, up to the scan limits, so that the circuit breaker can choose a recent record as its probe. The queue delivers the
   * oldest records first, so the only way to reach the newest is to lease all records before them.
   */
  async #scan(): Promise<readonly ReceivedJob[]> {
    const found: ReceivedJob[] = []
    let [count, bytes] = [0, 0]
    while (count < SCAN_RECORDS_MAX && bytes < SCAN_BYTES_MAX && (count === 0 || this.#hasMemory) && this.#breaker.isOpen) {
      const jobs = await this.#lease(Math.min(BATCH_MAX, SCAN_RECORDS_MAX - count), count === 0 ? LONG_POLL_MS : 0)
      if (jobs.length === 0) break
      count += jobs.length
      for (const { record } of jobs) bytes += sizeOf(record)
      found.push(...(await this.#applyFilter(jobs)))
    }
    return found
  }

  /** Leases up to `max` records, waiting up to `waitMs` for the first. Never rejects: after an error it backs off and returns no jobs. */
  async #lease(max: number, waitMs: number): Promise<readonly ReceivedJob[]> {
    const { attemptsMax, name } = this.webhook
    const partitions = this.partitions.filter((partition) => !this.#blocked.isBackingOff(partition))
    const pollMs = this.#blocked.error === undefined ? waitMs : Math.min(waitMs, BLOCKED_BACKOFF_MS)
    if (partitions.length === 0) {
      await this.#sleep(pollMs)
      return []
    }
    // `fromEnd` is false, because the start positions were already set when the webhook was created. Partitions that were added later must
    // be read from their first record.
    const request = { max, leaseMs: this.#leaseMs, attemptsMax, isOrdered: true, fromEnd: false, partitions }
    try {
      if (this.#ownerDeleted !== undefined) throw this.#ownerDeleted
      const context = nodeContext(this.#broker, PURPOSE, { access: this.#access, signal: this.#closed.signal })
      // Do not long-poll after an error, which would otherwise be reported until the poll ends.
      const jobs = await receiveJobs(context, this.#broker, this.#worker, request, this.#leaseError.last === undefined ? pollMs : 0)
      this.#leaseError.clear()
      // The record that blocked a partition without jobs was deleted or skipped.
      if (this.#blocked.error !== undefined && jobs.length < max)
        for (const partition of new Set(partitions).difference(new Set(jobs.map((job) => job.partition))))
          this.#blocked.pass(partition, Number.POSITIVE_INFINITY)
      this.#leasedCount += jobs.length
      this.#memory.resize(this.#memory.bytes + memoryOfJobs(jobs))
      this.#leases.keep(jobs)
      return jobs
    } catch (error) {
      const failure = TidemarkError.from(error)
      const { code, message } = failure
      this.#leaseError.failed(failure)
      this.#broker.runtime.log.debug('push.not-taken', { subscription: name, code, error: message })
      await this.#sleep(LEASE_ERROR_BACKOFF_MS)
      return []
    }
  }

  /**
   * Returns the records that match the filter, acknowledges those that do not, and dead-letters malformed ones. A record that cannot be
   * decoded yet is released, together with the later ones of its partition.
   */
  async #applyFilter(jobs: readonly ReceivedJob[]): Promise<readonly ReceivedJob[]> {
    const matching: ReceivedJob[] = []
    const skipped: ReceivedJob[] = []
    const malformed: ReceivedJob[] = []
    for (const [partition, own] of Map.groupBy(jobs, (job) => job.partition)) {
      const records = own.map(({ record }) => record)
      for (const [at, job] of own.entries()) {
        const verdict = this.#filter.test(job.record) ?? (await this.#filter.decide(job.record, records))
        if (typeof verdict !== 'boolean' && !isMalformed(verdict)) {
          this.#blocked.block(partition, job.record.offset, inPartition(`${this.webhook.topic}-${partition}`, verdict))
          this.#release(own.slice(at))
          break
        }
        this.#blocked.pass(partition, job.record.offset)
        if (verdict === true) matching.push(job)
        else if (verdict === false) skipped.push(job)
        else malformed.push(job)
      }
    }
    this.#history.filteredOut += skipped.length
    this.#settle(skipped, { kind: 'done' })
    this.#history.deadLettered += malformed.length
    this.#settle(malformed, { kind: 'reject', reason: MALFORMED_REASON })
    return matching
  }

  /**
   * Whether the webhook is still running, not paused and authorized. This is checked before sending, because records that were leased
   * before a pause or a revoked permission must not be sent afterwards.
   */
  get #maySend(): boolean {
    const { topic, group } = this.#worker
    if (this.#closed.signal.aborted || !this.#broker.isUpToDate() || groupConfigOf(this.#broker.view.image, group).paused) return false
    return this.#access.allows('read', 'topic', topic) && this.#access.allows('read', 'group', group)
  }

  #sendNext(): void {
    if (!this.#maySend || this.#breaker.isOpen || this.#breaker.waitMs(this.#broker.runtime.clock.monotonic()) > 0) this.#releaseWaiting()
    while (this.#inFlight < this.webhook.concurrency) {
      const next = this.#waiting.shift()
      if (next === undefined) return
      void this.#send(next.job, next.kind)
    }
  }

  #releaseWaiting(): void {
    this.#release(this.#waiting.map(({ job }) => job))
    this.#waiting = []
  }

  /** Returns jobs to the queue without counting an attempt. */
  #release(jobs: readonly ReceivedJob[]): void {
    this.#settle(jobs, { kind: 'return' })
  }

  /** Sends one record, settles its job according to the response, and starts the next request. Never rejects. */
  async #send(job: ReceivedJob, kind: RequestKind): Promise<void> {
    this.#inFlight++
    const outcome = await this.#attempt(job, kind)
    this.#settle([job], outcome)
    this.#inFlight--
    if (kind === 'fresh') {
      // Queue the records that were leased together with the probe. If the probe failed and the circuit is still open, `#sendNext` releases
      // them.
      this.#waiting.unshift(...this.#bypass.map((next) => ({ job: next, kind: 'bypass' as const })))
      this.#bypass = []
    }
    this.#sendNext()
  }

  /** Sends the record, and reports the result to the circuit breaker. */
  async #attempt(job: ReceivedJob, kind: RequestKind): Promise<SettlementOutcome> {
    const { clock } = this.#broker.runtime
    const leaseLost = this.#leases.watch(job)
    if (leaseLost !== undefined) {
      const { partition, record, attempt } = job
      const timeMs = this.#broker.time.now()
      const topicId = this.#broker.view.image.topics.get(this.webhook.topic)?.topicId ?? ''
      const message = messageOf(this.webhook, record, { partition, attempt, topicId }, timeMs)
      const parts = message.headers[TRUNCATED_HEADER]
      if (parts !== undefined && !this.#hasLoggedTruncation) {
        this.#hasLoggedTruncation = true
        this.#broker.runtime.log.warn('push.truncated', { subscription: this.webhook.name, partition, offset: record.offset, parts })
      }
      const result = await this.#endpoint.post(message, leaseLost)
      const { status, problem, tookMs } = result
      this.#recordAttempt({ timeMs, partition, offset: record.offset, attempt, status, tookMs, problem })
      if (status === GONE) {
        this.#history.isGone = true
        await this.#pauseGroup()
        this.#breaker.hold(clock.monotonic(), GONE_BACKOFF_MS)
      } else if (status !== 0 || !leaseLost.aborted) return this.#outcomeOf(job, kind, result)
    }
    // Release the job without counting an attempt, because neither a lost lease nor a 410 Gone response is the record's fault.
    this.#breaker.cancelled(kind)
    return { kind: 'return' }
  }

  #outcomeOf(
    { attempt, isLast, uncountedAttempts = 0 }: ReceivedJob,
    kind: RequestKind,
    { status, problem, retryAfter, tookMs }: PostResult,
  ): SettlementOutcome {
    if (problem === '') {
      this.#breaker.succeeded(kind)
      return { kind: 'done' }
    }
    const { clock, random } = this.#broker.runtime
    const nowMs = clock.monotonic()
    const requestedDelayMs = retryAfterMs(retryAfter, this.#broker.time.now())
    this.#breaker.failed(kind, nowMs - tookMs, nowMs)
    if (requestedDelayMs !== undefined && THROTTLING.has(status)) this.#breaker.hold(nowMs, requestedDelayMs)
    if (isLast ?? attempt >= this.webhook.attemptsMax) this.#history.deadLettered++
    return {
      kind: 'retry',
      delayMs: retryDelayMs(attempt - uncountedAttempts, this.webhook.backoffMs, requestedDelayMs, random.float()),
      reason: problem,
    }
  }

  #recordAttempt(attempt: PushAttempt): void {
    this.#history.add(attempt)
    if (attempt.problem === '') return
    const { topic, name } = this.webhook
    const { partition, offset, problem } = attempt
    this.#broker.runtime.log.debug('push.refused', { subscription: name, topic, partition, offset, attempt: attempt.attempt, problem })
  }

  #settle(jobs: readonly ReceivedJob[], outcome: SettlementOutcome): void {
    for (const job of jobs) this.#leases.release(job)
    this.#memory.resize(this.#memory.bytes - memoryOfJobs(jobs))
    for (const [partition, partitionJobs] of Map.groupBy(jobs, (job) => job.partition)) {
      const settlements = partitionJobs.map(({ record, attempt }) => ({ offset: record.offset, attempt, outcome }))
      // Ignore settlement errors: a record that cannot be settled is redelivered when its lease expires.
      const send = (batch: readonly (readonly Settlement[])[]) => this.#submit(partition, batch.flat()).catch(() => {})
      const settler = this.#settlers.getOrInsertComputed(partition, () => new Batcher(send))
      void settler.add(settlements).then(() => {
        this.#leasedCount -= settlements.length
        this.#wake()
      })
    }
  }

  /** Sends settlements or lease extensions to the queue. Resolves with those whose lease was lost. */
  async #submit(partition: number, settlements: readonly Settlement[]): Promise<readonly Settlement[]> {
    // Use the node's own permissions, because a record that was sent or released must be settled even if the webhook's owner has just lost
    // access.
    const context = nodeContext(this.#broker, PURPOSE)
    const lost: Settlement[] = []
    try {
      for (let at = 0; at < settlements.length; at += BATCH_MAX)
        lost.push(...(await settleJobs(context, this.#broker, this.#worker, partition, settlements.slice(at, at + BATCH_MAX))).lost)
      return lost
    } catch (error) {
      const { code, message } = TidemarkError.from(error)
      this.#broker.runtime.log.debug('push.not-settled', { subscription: this.webhook.name, partition, code, error: message })
      throw error
    }
  }

  /** Pauses the webhook after its endpoint responded with 410 Gone. This has the same effect as `tidemark webhook pause`. */
  async #pauseGroup(): Promise<void> {
    const { name, url } = this.webhook
    const { log } = this.#broker.runtime
    try {
      await setPaused(this.#broker, name, true)
      log.warn('push.gone', { subscription: name, url: URL.parse(url)?.origin ?? '', hint: `\`tidemark webhook resume ${name}\`` })
    } catch (error) {
      log.warn('push.not-paused', { subscription: name, error: TidemarkError.from(error) })
    }
  }

  #wake(): void {
    for (const end of this.#sleepers) end()
  }

  /** Waits for `#wake`, or for at most `ms` if it is defined. */
  async #sleep(ms: number | undefined): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const timer = ms === undefined ? undefined : this.#broker.runtime.timers.after(ms, resolve)
    this.#sleepers.add(resolve)
    await promise
    this.#sleepers.delete(resolve)
    timer?.cancel()
  }
}

function sizeOf({ key, value, headers }: ReceivedJob['record']): number {
  return headers.reduce((sum, [name, data]) => sum + name.length + (data?.length ?? 0), (key?.length ?? 0) + (value?.length ?? 0))
}

/** Returns the error that blocks a webhook whose owner was deleted. */
function ownerDeletedError({ guard }: DeliveryDeps, webhook: StoredSubscription): TidemarkError | undefined {
  return isOwnerDeleted(guard, webhook) ? new TidemarkError('UNAUTHENTICATED', ownerProblem(guard, webhook)) : undefined
}
