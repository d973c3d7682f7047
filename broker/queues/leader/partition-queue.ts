/**
 * Serves the workers of one group on one partition. Runs on the partition leader.
 *
 * Requests are batched into rounds, so that many workers share one commit. A round takes the pending requests, scans the next records of the
 * log, sends both to the queue's coordinator, and delivers the records of the leased jobs. A request that gets no job waits for a later
 * round, which starts when records are committed, a job is released, or a lease or backoff expires. While the group is paused, rounds only
 * apply settlements.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import { backoffMs, sleep } from '../../../protocol/retry.ts'
import type { Log, Random, Timer } from '../../../runtime/runtime.ts'
import { nextTurn } from '../../../runtime/turns.ts'
import type { Deadlines } from '../../limits/deadlines.ts'
import type { ReadMemory } from '../../limits/read-memory.ts'
import type { Partition } from '../../partitions/partition.ts'
import type { ParkedFetch, Purgatory } from '../../partitions/purgatory.ts'
import type { DecodingFilter } from '../../records/decoding-filter.ts'
import { AdvanceDelivery, reportOn } from './advance-delivery.ts'
import { CoordinatorView } from './coordinator-view.ts'
import type { ScannedRange } from '../state/intake.ts'
import { JobReader, type LeasedRecords, type Scan } from './job-reader.ts'
import { changesQueue, type JobRequest, type JobResponse } from './job-request.ts'
import { JobShares, type JobSharesParts } from './job-shares.ts'
import { LeaderOptions, type LeaderOptionsParts } from './leader-options.ts'
import { OrderingMonitor } from '../coordinator/ordering-monitor.ts'
import { packBatches, packRecords, splitOverdue } from './pack-jobs.ts'
import { PendingCall, type ResponseCallback } from './pending-call.ts'
import { PriorityScans, type UrgentScan } from './priority-scans.ts'
import { LeaderPolicies, orderingOf, type SharedQueue } from './leader-policies.ts'
import {
  type DecidedLease,
  type LeaseRequest,
  onlyRetires,
  type QueueStatus,
  resultBytesOf,
  type RoundPolicy,
  type RoundRequest,
  type RoundResponse,
  type Settlement,
  type WorkerCall,
  type WorkerResponse,
} from '../state/round.ts'

/**
 * Maximum number of settlements, and of requested jobs, in one round (a batch of worker requests). The last request that is added may
 * exceed the limit.
 */
const ROUND_MAX = 2000

/** A round has at most this many more long polls than known jobs, so that its cost does not grow with the number of idle workers. */
const SPARE_POLLS_MAX = 16

/** The same limit for the size of the results in a round, all of which are stored in one batch of the state log. */
const ROUND_RESULT_BYTES_MAX = 2 * 1024 * 1024

/** How long requests wait while the queue has no available coordinator, for example during a failover. */
const COORDINATOR_WAIT_MS = 10_000

/**
 * The range of the random id that serves as a coordinator request's idempotency key. It is large enough that a collision with the previous
 * id, from any leader, is very unlikely.
 */
const ROUND_IDS = 2 ** 48

/** The maximum backoff between coordinator requests. It is short, because it adds to the time for which a failover stalls the jobs. */
const RETRY_BACKOFF_MAX_MS = 250

/** Errors after which a coordinator request is retried. Its result is unknown, and a retry will soon reach a working coordinator. */
const RETRIED_CODES: ReadonlySet<string> = new Set([
  'NOT_COORDINATOR',
  'COORDINATOR_NOT_AVAILABLE',
  'COORDINATOR_LOAD_IN_PROGRESS',
  'NOT_ENOUGH_REPLICAS_AFTER_APPEND',
  'REQUEST_TIMED_OUT',
  'SHUTTING_DOWN',
  'UNAVAILABLE',
])

/** How long a request that does not long-poll stays pending while a queue with a policy looks for its next job. */
const SEARCH_MS = 1000

/** Backoff of a blocked scan. Settlements and redeliveries continue meanwhile. */
const BLOCKED_BACKOFF_MS = 1000

const EMPTY_RESPONSE: JobResponse = { jobs: [], bytes: 0, lost: [], waitedMs: 0 }
const NO_JOBS: LeaseRequest = { max: 0, leaseMs: 0, attemptsMax: 0 }
/** Causes a round. It retires an id that no worker has, which changes nothing and does not create the queue. */
const EMPTY_CALL: WorkerCall = { worker: '', settlements: [], wanted: NO_JOBS, retirement: { received: [] } }

export interface PartitionQueueParts extends JobSharesParts {
  readonly partition: Partition
  readonly random: Random
  readonly purgatory: Purgatory
  readonly deadlines: Deadlines
  readonly readMemory: ReadMemory
  /** Whether the group is paused initially. `setPaused` reports later changes. */
  readonly isPaused: boolean
  /** Sends a batch of worker requests to the queue's coordinator, on this or another node. */
  readonly decide: (request: RoundRequest) => Promise<RoundResponse>
  /** Whether the queue is new and its partition was added after the group started. */
  readonly isAddedLater: () => Promise<boolean>
  /** Whether all nodes can store jobs that overtake unread records. */
  readonly supportsPriorities: () => boolean
  readonly shared: SharedQueue
  readonly options: LeaderOptionsParts
  readonly createFilter: (conditions: readonly string[]) => DecodingFilter
  /** Called after a scan, with an error if it has stopped at a record that the filter cannot decode or a worker may not run yet. */
  readonly onScanned: (blocked: TidemarkError | undefined) => void
  /** The warning for workers that disagree on ordering. */
  readonly mixedOrdering: string
  readonly log: Pick<Log, 'warn'>
}

export class PartitionQueue {
  readonly #parts: PartitionQueueParts
  readonly #view: CoordinatorView
  readonly #reader: JobReader
  readonly #ordering: OrderingMonitor
  readonly #policies: LeaderPolicies
  readonly #options: LeaderOptions
  readonly #priorities: PriorityScans
  readonly #advance: AdvanceDelivery
  readonly #shares: JobShares
  /** The pending worker requests, in order of arrival. */
  #calls: PendingCall[] = []
  #isRunning = false
  #isPaused: boolean
  #isClosed = false
  #cachesRecords = true
  #parked: ParkedFetch | undefined
  #timer: Timer | undefined
  /** The time (monotonic) of the last request. */
  usedMs: number

  constructor(parts: PartitionQueueParts) {
    this.#parts = parts
    this.#isPaused = parts.isPaused
    this.#view = new CoordinatorView(parts.partition, parts.clock)
    this.#reader = new JobReader(parts.partition, parts.options, parts.readMemory, () => this.#mayWaitForMemory, parts.timers)
    this.#policies = new LeaderPolicies(parts.shared, parts.clock, parts.createFilter)
    this.#options = new LeaderOptions(parts.options, parts.clock, parts.log)
    this.#priorities = new PriorityScans(parts.partition, parts.clock)
    this.#ordering = new OrderingMonitor(parts.clock)
    this.#advance = new AdvanceDelivery(parts, () => this.#submitOwn(EMPTY_CALL))
    this.#shares = new JobShares(parts, this.#view, () => this.#leasesNothing)
    this.usedMs = parts.clock.monotonic()
  }

  get waitingCount(): number {
    return this.#calls.length
  }

  /** Like `waitingCount`, but without the leader's own reports. */
  get workerCallCount(): number {
    return this.#calls.filter(({ request }) => request.worker !== EMPTY_CALL.worker).length
  }

  /** Whether jobs may be available now. If false, a request for jobs would have to wait. */
  get mayHaveJobs(): boolean {
    return this.#mayHaveReadyJobs && !this.#view.lacksPermits
  }

  /** Like `mayHaveJobs`, but disregards `limits.concurrency`. */
  get #mayHaveReadyJobs(): boolean {
    return this.#view.mayHaveJobs(this.#leasesNothing) && this.#policies.slot.beginsAtMs === undefined
  }

  /** Whether an operator has paused the group, or a rate-limited job has paused the queue. */
  get #leasesNothing(): boolean {
    return this.#isPaused || this.#policies.pausedUntilMs !== undefined
  }

  /** Whether the queue has reserved a time slot under its rate limit, which dropping the queue would waste. */
  get hasRateSlot(): boolean {
    return this.#policies.slot.isReserved
  }

  /** Queues a worker's request. Calls `onResponse` once, unless the request is cancelled first. */
  submit(request: JobRequest, onResponse: ResponseCallback): { cancel(): void } {
    const { clock, deadlines, log, mixedOrdering } = this.#parts
    this.usedMs = clock.monotonic()
    if (request.wanted.max > 0 && this.#ordering.record(orderingOf(request), this.usedMs))
      log.warn('queue.ordering-mismatch', { hint: mixedOrdering })
    this.#policies.record(request)
    if (request.isLeaving === true)
      for (const other of this.#calls)
        if (other.request.worker === request.worker && !changesQueue(other.request)) other.complete(EMPTY_RESPONSE)
    const respond: ResponseCallback = (response) => {
      if (!TidemarkError.is(response)) this.#shares.answered(call, response.jobs.length)
      onResponse(response)
    }
    const call = new PendingCall(request, this.usedMs, respond, () => this.#expire(call))
    this.#calls.push(call)
    if (request.wanted.max > 0) this.#shares.arrived(request.worker)
    // Interrupt any read that is waiting for memory, because the settled jobs' leases might expire during that wait.
    if (changesQueue(request)) this.#reader.stopWaiting()
    if (request.deadlineMs > this.usedMs) deadlines.add(call)
    const isPlainPoll =
      request.deadlineMs > this.usedMs && !changesQueue(request) && request.policy === undefined && request.isLeaving !== true
    // A parked queue wakes up for the poll's jobs anyway. Parking it again would visit all waiting polls.
    if (!isPlainPoll || this.#parked === undefined || this.mayHaveJobs) void this.#runRounds()
    return {
      cancel: () => {
        call.isDone = true
        if (!this.#isRunning) this.#sweep()
      },
    }
  }

  /** Releases jobs that were leased to a worker but will not reach it. */
  release(worker: string, jobs: readonly { readonly offset: number; readonly attempt: number }[]): void {
    if (jobs.length === 0) return
    const settlements = jobs.map(({ offset, attempt }): Settlement => ({ offset, attempt, outcome: { kind: 'return' } }))
    this.#settle(worker, settlements)
  }

  /** Shortens leases so that they expire. Unlike a release, an expiry counts against a job that keeps crashing its workers. */
  expireLeases(worker: string, jobs: readonly { readonly offset: number; readonly attempts: number }[]): void {
    const settlements = jobs.map(
      ({ offset, attempts }): Settlement => ({ offset, attempt: attempts, outcome: { kind: 'extend', leaseMs: 1 } }),
    )
    this.#settle(worker, settlements)
  }

  /** Pauses or resumes delivery. When the group resumes, the waiting requests are served immediately. */
  setPaused(isPaused: boolean): void {
    if (isPaused === this.#isPaused) return
    this.#isPaused = isPaused
    void this.#runRounds()
  }

  /** Discards the cached position of the queue, so that it is fetched from the coordinator again. */
  refresh(): void {
    this.#view.invalidate()
    this.#advance.end()
    void this.#runRounds()
  }

  /** Serves the waiting requests after a transaction has ended, which may have unblocked a key or resumed a lease. */
  wake(): void {
    this.#view.markOutdated()
    this.#advance.end()
    void this.#runRounds()
  }

  /** Causes a round, which reports on the advance lease of this or an earlier leader. */
  reportAdvanceLease(): void {
    if (this.workerCallCount === this.waitingCount) this.#submitOwn(EMPTY_CALL)
  }

  get isBusy(): boolean {
    return this.#isRunning || this.#advance.isOpen
  }

  /** When the rate limit or a pause next allows a job to start (monotonic). Undefined unless the queue is waiting for that. */
  get nextStartMs(): number | undefined {
    return this.#policies.pausedUntilMs ?? this.#policies.slot.beginsAtMs
  }

  /** Shortens the wait for the rate limit, and checks for jobs whose backoff the test clock has ended. */
  skip(ms: number): void {
    this.#policies.skip(ms)
    this.wake()
  }

  close(reason: TidemarkError): void {
    this.#isClosed = true
    this.#advance.drop()
    this.#failAll(reason)
    this.#reader.stopWaiting()
    this.dropRecords()
  }

  /** Frees the cached records of a queue that is no longer used. If requests are being processed, the records are freed afterwards. */
  dropRecords(): void {
    this.#cachesRecords = false
    if (!this.#isRunning) this.#releaseMemory()
  }

  #releaseMemory(): void {
    if (this.#cachesRecords) this.#reader.idle()
    else this.#reader.clear()
  }

  /** Whether a log read may wait for memory. It must not while a settlement is pending, or after the queue is closed. */
  get #mayWaitForMemory(): boolean {
    return !this.#isClosed && !this.#calls.some(({ isDone, request }) => !isDone && changesQueue(request))
  }

  #failAll(reason: TidemarkError): void {
    for (const call of this.#calls) call.complete(reason)
    this.#sweep()
  }

  #settle(worker: string, settlements: readonly Settlement[]): void {
    this.#submitOwn({ worker, settlements, wanted: NO_JOBS })
  }

  #submitOwn(call: WorkerCall): void {
    this.submit({ ...call, maxBytes: 0, deadlineMs: 0, isOrdered: false, fromEnd: false, check: () => {} }, (response) => {
      if (!TidemarkError.is(response)) return
      // The settlement failed, typically because leadership has moved. The new leader does not know about these jobs, so settle them
      // directly with the coordinator.
      const request = {
        calls: [call],
        scanned: { from: 0, upTo: 0, jobs: [] },
        logStartOffset: 0,
        advance: { report: this.#advance.report },
      }
      // If the coordinator request fails too, the jobs are redelivered when their leases expire.
      this.#parts.decide(request).catch(() => {})
    })
  }

  #expire(call: PendingCall): void {
    // Do not time out the call yet, because the coordinator request in progress may still lease jobs for it.
    if (this.#isRunning) return
    call.complete(EMPTY_RESPONSE)
    this.#sweep()
  }

  /** Completes the long polls that have timed out, and removes the calls that are done. */
  #sweep(): void {
    const nowMs = this.#parts.clock.monotonic()
    for (const call of this.#calls) {
      const isLate = call.atMs <= nowMs && !changesQueue(call.request)
      if (isLate && (call.isTried || !this.#needsRound())) call.complete(EMPTY_RESPONSE)
      if (call.isDone) this.#parts.deadlines.remove(call)
    }
    this.#calls = this.#calls.filter(({ isDone }) => !isDone)
    if (this.#calls.length === 0 && !this.#isRunning) this.#unpark()
    this.#advance.review()
  }

  #needsRound(): boolean {
    const mayLease = this.mayHaveJobs
    return this.#calls.some(
      ({ isDone, request }) =>
        !isDone && (changesQueue(request) || (mayLease && request.wanted.max > 0) || this.#policies.hasOtherFilter(request)),
    )
  }

  async #runRounds(): Promise<void> {
    if (this.#isRunning) return
    this.#isRunning = true
    this.#unpark()
    try {
      while (this.#needsRound()) {
        await (this.#shares.gather(this.#calls) ?? this.#runRound())
        // Yield to the event loop, so that the calls that arrive meanwhile are batched into the next round.
        await nextTurn(this.#parts.timers)
      }
    } finally {
      this.#isRunning = false
    }
    if (!this.#cachesRecords) this.#releaseMemory()
    this.#sweep()
    this.#park()
  }

  async #runRound(): Promise<void> {
    const { partition, random } = this.#parts
    if (!this.#view.isCurrentEpoch) this.#beginEpoch()
    let calls = this.#selectCalls()
    if (calls.length === 0) return
    this.#view.beginRound()
    try {
      const leader = this.#view.leaderInfo()
      partition.checkLeadership(leader.epoch)
      partition.checkWatermarkKnown()
      if (this.#policies.concerns(calls)) calls = await this.#policies.accept(calls)
      if (calls.length === 0) return
      const requests = calls.map(({ request }) => request)
      const { isLeaderAccepted, status } = this.#view
      if (status?.advanceLeaseId !== undefined && status.advanceLeaseId !== this.#advance.report?.id)
        await this.#inheritAdvanceLease(status.advanceLeaseId, status, requests)
      const { policy, scanned, rescanned, urgent, warning, stalledUntilMs } = await this.#readRound(requests)
      // Check leadership again, because the leader epoch may have changed while the records were being read.
      partition.checkLeadership(leader.epoch)
      const delivery = this.#deliverInAdvance(calls, scanned, policy)
      if (delivery !== undefined) return await delivery
      const round = Math.floor(random.float() * ROUND_IDS)
      const { response, sentMs } = await this.#callCoordinator(calls, {
        calls: this.#shares.workerCallsOf(calls, scanned),
        scanned,
        rescanned,
        urgent,
        isDedupeFull: this.#options.isDedupeFull,
        fromEnd: requests.some(({ fromEnd }) => fromEnd),
        hasMixedOrdering: this.#ordering.isMixed,
        policy,
        concurrency: this.#policies.concurrency,
        pool: this.#policies.pool,
        logStartOffset: partition.records.logStartOffset,
        gaps: partition.gaps,
        endOffset: partition.stableOffset,
        leader,
        round,
        advance: this.#advance.beginRound(round, partition.stableOffset, calls, this.#allowsAdvanceLease ? this.#calls : []),
      })
      if (!this.#isClosed) this.#advance.endRound(response)
      if (response.isDeferred === true) return this.#view.deferred(response)
      // A first round that only retires ids may have found no queue, in which case the response has no valid position.
      if (status !== undefined || !onlyRetires(requests))
        this.#view.update(response, scanned, stalledUntilMs, rescanned?.blocked !== undefined)
      if (urgent !== undefined) this.#priorities.complete(urgent, response.hasAdmittedUrgent === true)
      if (this.#view.isLeaderAccepted) this.#options.accepted(leader.epoch, response)
      // Until the coordinator has accepted this leader's epoch, it leases no jobs and only reports the queue's position. Such a round does
      // not count as a try.
      if (isLeaderAccepted) for (const call of calls) call.isTried = !response.hasSkippedJobs && !this.#keepsSearching(call, policy, urgent)
      if (this.#policies.hasDemand && !this.#view.mayHaveJobs(this.#leasesNothing)) this.#policies.endDemand()
      const isInTime = this.#policies.complete(policy, response)
      await this.#deliver(calls, isInTime ? response.answers : this.#releaseAll(requests, response.answers), sentMs, warning)
    } catch (caught) {
      const error = TidemarkError.from(caught)
      for (const call of calls) call.complete(error)
    } finally {
      this.#releaseMemory()
      this.#sweep()
    }
  }

  /** Reads the records that a round reports, and determines its policy. */
  async #readRound(requests: readonly JobRequest[]) {
    const { status, isLeaderAccepted } = this.#view
    let policy = this.#policies.policyOf(requests, this.#ordering.isMixed, this.#parts.partition.stableOffset, status)
    const rescanned = await this.#rescan(requests, policy)
    const mayScan = policy !== undefined && status?.isFull !== true && status?.isRechecking !== true
    const unreadPriority = mayScan ? this.#priorities.highest(isLeaderAccepted ? status?.nextOffset : undefined) : 0
    let scanned = await this.#scan(requests, policy, unreadPriority)
    if (this.#options.concerns(scanned)) scanned = await this.#options.authorize(scanned, requests)
    const warning = rescanned?.warning ?? scanned.warning
    const blockedUntilMs = this.#reviewScans(requests, scanned, rescanned)
    if (this.#options.concerns(scanned)) scanned = await this.#options.prepare(scanned, requests)
    const { stalledUntilMs = blockedUntilMs } = this.#options
    const mayOvertake = unreadPriority > 0 && stalledUntilMs === undefined && this.#parts.supportsPriorities()
    const urgent = mayOvertake && policy?.ordering === 'none' ? await this.#scanUrgent(requests, policy, scanned) : undefined
    if (stalledUntilMs !== undefined && policy?.scanTarget !== undefined) policy = { ...policy, scanTarget: scanned.upTo }
    if (policy !== undefined && this.#policies.hasRate)
      policy = { ...policy, startsMax: await this.#policies.allowedStarts(status, requests) }
    return { policy, scanned, rescanned, urgent, warning, stalledUntilMs }
  }

  async #scanUrgent(requests: readonly JobRequest[], policy: RoundPolicy, { upTo }: Scan): Promise<UrgentScan | undefined> {
    const { status, isLeaderAccepted } = this.#view
    if (status === undefined || !isLeaderAccepted) return this.#priorities.unread()
    const { filter } = this.#policies
    const urgent = await this.#priorities.scan(status, upTo, (from, endOffset) => this.#reader.scanAhead(from, endOffset, filter, policy))
    if (urgent === undefined || urgent.jobs.length === 0) return urgent
    const allowed = await this.#options.authorize({ from: upTo, upTo, jobs: urgent.jobs }, requests)
    const { jobs } = await this.#options.prepare(allowed, requests)
    return jobs.length === urgent.jobs.length ? { ...urgent, jobs } : this.#priorities.stall()
  }

  #beginEpoch(): void {
    this.#view.beginEpoch()
    this.#advance.end()
    this.#policies.reset()
    this.#options.reset()
    this.#priorities.reset()
    // Drop the cached records, because the log may have been truncated while another node was the leader.
    this.#reader.clear()
  }

  get #allowsAdvanceLease(): boolean {
    const { filter, concurrency, hasRate } = this.#policies
    return filter === undefined && concurrency === undefined && !hasRate && !this.#leasesNothing
  }

  /** Delivers scanned jobs without calling the coordinator. Returns undefined unless an advance lease allows that. */
  #deliverInAdvance(calls: readonly PendingCall[], scanned: Scan, policy: RoundPolicy | undefined): Promise<void> | undefined {
    const isAllowed = policy?.ordering === 'none' && policy.scanTarget === undefined && this.#allowsAdvanceLease
    const taken = isAllowed ? this.#advance.take(scanned, calls) : undefined
    if (taken === undefined) return undefined
    this.#view.skipTo((taken.leased.at(-1) as DecidedLease).offset + 1)
    return this.#deliver([taken.poll], [{ lost: [], leased: taken.leased }], taken.sentMs, undefined)
  }

  /** An earlier leader's lease counts as used for the records that exist. The worker's retirement releases the jobs that it has not received. */
  async #inheritAdvanceLease(id: number, { nextOffset, advanceLeaseEnd }: QueueStatus, requests: readonly JobRequest[]): Promise<void> {
    const scan = await this.#reader.scanAll(nextOffset, advanceLeaseEnd ?? nextOffset + 1)
    const { jobs } = await this.#options.authorize(scan, requests)
    this.#advance.report = reportOn(id, nextOffset, advanceLeaseEnd, jobs)
  }

  /** Reports whether a scan is blocked. If it is, returns when to scan again (monotonic). */
  #reviewScans(requests: readonly JobRequest[], scanned: Scan, rescanned: Scan | undefined): number | undefined {
    const blocked = rescanned?.blocked ?? scanned.blocked
    // A round that only settles or redelivers jobs does not scan.
    const hasScanned = scanned.upTo > scanned.from || (this.#view.status?.hasMore !== true && requests.some(({ wanted }) => wanted.max > 0))
    if (blocked !== undefined || hasScanned) this.#parts.onScanned(blocked)
    return blocked && this.#parts.clock.monotonic() + BLOCKED_BACKOFF_MS
  }

  /** Whether a call stays pending although its round leased no job to it. A filter, a limit or a priority can take several rounds. */
  #keepsSearching({ arrivedMs }: PendingCall, policy: RoundPolicy | undefined, urgent: UrgentScan | undefined): boolean {
    if (policy === undefined) return false
    const hasPolicy = (this.#policies.filter ?? policy.scanTarget ?? policy.startsMax ?? urgent) !== undefined
    const mayTakeRounds = hasPolicy || this.#policies.concurrency !== undefined || this.#options.aheadCount > 0
    return mayTakeRounds && this.#parts.clock.monotonic() - arrivedMs < SEARCH_MS
  }

  /** Releases the jobs of a round, and returns its responses without them. */
  #releaseAll(requests: readonly JobRequest[], responses: readonly WorkerResponse[]): WorkerResponse[] {
    requests.forEach(({ worker }, at) => this.release(worker, responses[at]?.leased ?? []))
    return responses.map((response) => ({ ...response, leased: [] }))
  }

  /** Selects the calls for the next coordinator request. Calls with settlements do not queue behind calls that only request jobs. */
  #selectCalls(): PendingCall[] {
    // Do not lease jobs if memory is short and a settlement is pending. The log read could not wait for memory, so the same jobs would be
    // leased and released in an endless loop.
    const mayLease = this.#mayHaveReadyJobs && (!this.#reader.isShortOfMemory || this.#mayWaitForMemory)
    let [settledCount, wantedCount, resultBytes] = [0, 0, 0]
    let pollsLeft = this.#view.knownJobsMax + SPARE_POLLS_MAX
    // A node with unlimited credit must not keep the others out of the round.
    let evenShare: number | undefined
    const nowMs = this.#parts.clock.monotonic()
    const calls: PendingCall[] = []
    for (const call of this.#calls) {
      const { settlements, wanted } = call.request
      const isPoll = !changesQueue(call.request)
      const isRoundFull = isPoll ? wantedCount >= ROUND_MAX : settledCount >= ROUND_MAX || resultBytes >= ROUND_RESULT_BYTES_MAX
      if (isRoundFull || (isPoll && !mayLease && !this.#policies.hasOtherFilter(call.request))) continue
      const mayWait = isPoll && call.atMs > nowMs
      if ((mayWait && pollsLeft <= 0) || !this.#authorize(call)) continue
      if (mayWait && wanted.max > 0) pollsLeft--
      settledCount += settlements.length
      if (call.servesConsumers) evenShare ??= this.#shares.evenShare(this.#calls)
      wantedCount += call.servesConsumers ? Math.min(wanted.max, evenShare as number) : wanted.max
      resultBytes += resultBytesOf(call.request)
      calls.push(call)
    }
    return calls
  }

  /** Fails the call if its permission was revoked. Returns whether it is still pending. */
  #authorize(call: PendingCall): boolean {
    if (call.isDone) return false
    try {
      call.request.check()
      return true
    } catch (error) {
      call.complete(TidemarkError.from(error))
      return false
    }
  }

  async #rescan(requests: readonly JobRequest[], policy: RoundPolicy | undefined): Promise<Scan | undefined> {
    const { status, isLeaderAccepted } = this.#view
    // The filter and the ordering are known only in a round that requests jobs.
    if (status?.rescanOffset === undefined || !isLeaderAccepted || requests.every(({ wanted }) => wanted.max === 0)) return undefined
    const range = await this.#reader.rescan(
      status.rescanOffset,
      this.#policies.filter,
      status.isRechecking === true || policy?.ordering === 'latest',
    )
    return this.#options.authorize(range, requests)
  }

  #scan(requests: readonly JobRequest[], policy: RoundPolicy | undefined, unreadPriority: number): Promise<Scan> {
    const { status } = this.#view
    if (status === undefined) return this.#initialRange(requests)
    return this.#reader.scan(status, {
      requests,
      wantedCount: this.#shares.demandOf(requests),
      hasMixedOrdering: this.#ordering.isMixed,
      policy,
      filter: this.#policies.filter,
      unreadPriority,
      aheadCount: this.#options.aheadCount,
    })
  }

  /**
   * Returns the empty range that the first coordinator request reports as scanned, while the queue's position is still unknown. If the
   * queue does not exist yet, it is created at this range's offset.
   */
  async #initialRange(requests: readonly JobRequest[]): Promise<ScannedRange> {
    const { partition } = this.#parts
    const start = requests.some(({ fromEnd }) => fromEnd) ? partition.stableOffset : partition.records.logStartOffset
    // Start at offset 0 in a partition that was added after the group started. All its records are jobs, and those that retention has
    // already deleted count as expired.
    const from = start > 0 && (await this.#parts.isAddedLater()) ? 0 : start
    return { from, upTo: from, jobs: [] }
  }

  /**
   * Sends a round to the coordinator, and retries the identical request after transient errors. Without the retry, the jobs in a lost
   * response would stay leased, unknown to their workers, until the leases expire. `sentMs` is the start of the successful attempt.
   */
  async #callCoordinator(
    calls: readonly PendingCall[],
    request: RoundRequest,
  ): Promise<{ readonly response: RoundResponse; readonly sentMs: number }> {
    const { decide, clock, timers, random } = this.#parts
    let untilMs: number | undefined
    for (let attempt = 1; ; attempt++) {
      // No attempt of such a round has been applied, so it has leased no jobs and can be abandoned.
      if (calls.some(({ isRefused }) => isRefused))
        throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', "the queue's coordinator is not available", { outcome: 'failed' })
      const sentMs = clock.monotonic()
      for (const call of calls) call.sentCount++
      try {
        return { response: await decide(request), sentMs }
      } catch (caught) {
        const error = TidemarkError.from(caught)
        if (error.outcome === 'failed') for (const call of calls) call.sentCount--
        // Start the retry period at the first failure, because an attempt that timed out may already have taken longer than
        // `COORDINATOR_WAIT_MS`.
        untilMs ??= clock.monotonic() + COORDINATOR_WAIT_MS
        if (!RETRIED_CODES.has(error.code) || clock.monotonic() > untilMs || this.#isClosed) throw error
        this.#onCoordinatorUnavailable(error)
        await sleep(backoffMs(attempt, random, error.retryAfterMs, RETRY_BACKOFF_MAX_MS), timers)
        // A node that has lost its leadership meanwhile is not notified of a pause, so it must not deliver the jobs of this round.
        this.#onCoordinatorUnavailable(error)
      }
    }
  }

  /** Fails the calls that have waited too long, or all calls if this node is no longer the leader. */
  #onCoordinatorUnavailable(error: TidemarkError): void {
    const nowMs = this.#parts.clock.monotonic()
    try {
      this.#parts.partition.checkLeadership(undefined)
      for (const call of this.#calls) if (nowMs - call.arrivedMs > COORDINATOR_WAIT_MS) call.complete(error)
      this.#sweep()
    } catch (notLeader) {
      this.#failAll(TidemarkError.from(notLeader))
    }
  }

  /**
   * Sends the leased jobs to their workers, and releases the jobs of calls that have ended in the meantime. The leases in `responses`
   * started no earlier than `sentMs`.
   */
  async #deliver(
    calls: readonly PendingCall[],
    responses: readonly WorkerResponse[],
    sentMs: number,
    scanWarning: string | undefined,
  ): Promise<void> {
    const requests = calls.map(({ request }) => request)
    let records: LeasedRecords
    try {
      records = await this.#reader.read(requests, responses)
    } catch (error) {
      this.#releaseAll(requests, responses)
      throw error
    }
    const nowMs = this.#parts.clock.monotonic()
    const warning = scanWarning ?? (this.#ordering.isMixed ? this.#parts.mixedOrdering : this.#policies.poolWarning)
    calls.forEach((call, at) => {
      const { leased, lost, blocked, cancelled } = responses[at] as WorkerResponse
      const { worker, settlements, wanted, maxBytes, takesBatches } = call.request
      if (call.isDone) {
        this.release(worker, leased)
        return
      }
      const { timely, overdue } = splitOverdue(leased, nowMs - sentMs)
      const { excess, gone, ...packed } = takesBatches
        ? packBatches(timely, records.batches, maxBytes)
        : packRecords(timely, records.found, maxBytes, nowMs - sentMs)
      const count = packed.jobs.length + (packed.leased?.length ?? 0)
      this.release(worker, [...overdue, ...excess])
      if (gone.length > 0) this.#settle(worker, gone)
      if (count > 0) this.#shares.recordBytes = packed.bytes / count
      if (count === 0 && settlements.length === 0 && wanted.max > 0 && scanWarning === undefined) return
      const settlementAt = (index: number): Settlement => settlements[index] as Settlement
      const refused = { lost: lost.map(settlementAt), blocked: blocked?.map(settlementAt), cancelled: cancelled?.map(settlementAt) }
      call.complete({ ...packed, ...refused, waitedMs: nowMs - call.arrivedMs, warning, isStalled: scanWarning !== undefined || undefined })
    })
  }

  #park(): void {
    if (this.#calls.length === 0 || this.#isRunning) return
    const { partition, purgatory, clock, timers } = this.#parts
    try {
      // Check leadership before parking. The queue was not parked while it processed requests, so it would have missed a topic deletion or
      // a failover in that time.
      partition.checkLeadership(undefined)
      const deadlineMs = Math.max(...this.#calls.map(({ atMs }) => atMs))
      // New records do not wake a paused group, but a leader change or a revoked permission does.
      this.#parked = purgatory.park([partition], this.#isPaused ? Number.POSITIVE_INFINITY : 1, deadlineMs, () => {
        this.#parked = undefined
        this.#onWakeUp()
      })
      // A time slot of the rate limit may have begun since the last check for a round.
      const waitMs = (this.nextStartMs ?? (this.#needsRound() ? 0 : this.#view.staleAtMs)) - clock.monotonic()
      if (Number.isFinite(waitMs) && !this.#isPaused) this.#timer = timers.after(Math.max(1, waitMs), () => this.#onWakeUp())
    } catch (error) {
      this.#failAll(TidemarkError.from(error))
    }
  }

  #unpark(): void {
    if (this.#parked !== undefined) this.#parts.purgatory.remove(this.#parked)
    this.#parked = undefined
    this.#timer?.cancel()
    this.#timer = undefined
  }

  /** Called when jobs may be available, leadership has changed, or a permission was revoked. */
  #onWakeUp(): void {
    try {
      this.#parts.partition.checkLeadership(undefined)
      for (const call of this.#calls) this.#authorize(call)
      void this.#runRounds()
    } catch (error) {
      this.#failAll(TidemarkError.from(error))
    }
  }
}
