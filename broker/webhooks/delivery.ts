/**
 * Delivers one push subscription on one node: leases the records of the partitions that the node leads as queue jobs, sends each, and settles
 * it according to the response.
 *
 * The queue provides at-least-once delivery, per-key order, retries and dead letters. `CircuitBreaker` decides when to back off.
 */
import { deletedOwnerOf, type StoredSubscription } from '../../controller/metadata/push.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Access } from '../access/access.ts'
import { ownerAccess } from '../access/owner-access.ts'
import type { Broker } from '../broker.ts'
import { groupConfigOf, setPaused } from '../groups/group-config.ts'
import { memoryOfJobs } from '../queues/operations/job-search.ts'
import { receiveJobs, type ReceivedJob, settleJobs, type Worker } from '../queues/operations/jobs.ts'
import { nodeContext } from '../records/node-context.ts'
import type { Outcome, Settlement } from '../queues/work.ts'
import { ReadLease } from '../limits/read-memory.ts'
import { CircuitBreaker, type RequestKind } from './circuit-breaker.ts'
import type { Endpoint, Posted } from './endpoint.ts'
import { Filter } from './filter.ts'
import type { PushAttempt, PushHistory } from './history.ts'
import { LeaseKeeper, leaseDurationMs } from './lease-keeper.ts'
import { messageOf } from './message.ts'
import { pauseAfter, retryAfterMs } from './pace.ts'
import { Settler } from './settler.ts'

/** Duration of one long poll for records. */
const WAIT_MS = 30_000

/** Records leased per request slot, so that the next record is at hand when a request ends. */
const PREFETCH_PER_REQUEST = 3

/** The most jobs or settlements that one queue request may carry. */
const BATCH_MAX = 1000

/** Backoff after a 410, until all nodes know that the group is paused. */
const GONE_MS = 1000

/** Backoff after leasing has failed. */
const TROUBLE_PAUSE_MS = 1000

/** How often a delivery that holds records checks whether the node has read memory for more. */
const MEMORY_PAUSE_MS = 100

/** Largest batch leased while no record matches the filter. */
const FILTER_BATCH_MAX = 500

/** How far into the backlog the search for a probe goes. */
const SCAN_RECORDS_MAX = 10_000
const SCAN_BYTES_MAX = 32 * 1024 * 1024

/** Minimum interval between two searches for a probe. Each record of the last search adds a millisecond. */
const SCAN_INTERVAL_MS = 500

const GONE = 410

/** With these statuses, `retry-after` applies to the endpoint and not only to the record. */
const THROTTLING: ReadonlySet<number> = new Set([429, 503])

const PURPOSE = 'push subscriptions'

/** What one node has sent for a subscription. */
export interface PushProgress {
  readonly nodeId: number
  readonly delivered: number
  readonly failed: number
  readonly passedOver: number
  /** Records that are dead letters now. */
  readonly givenUp: number
  readonly underWay: number
  /** Why nothing is sent at the moment; empty: that is not so. */
  readonly trouble: string
  /** End of the current backoff from a failing endpoint, in milliseconds since 1970; 0 if there is none. */
  readonly heldUntilMs: number
  /** The newest first. */
  readonly attempts: readonly PushAttempt[]
}

export interface DeliveryParts {
  readonly subscription: StoredSubscription
  /** Those that this node leads. */
  readonly partitions: readonly number[]
  /** Is closed with the delivery. */
  readonly endpoint: Endpoint
  readonly history: PushHistory
}

export class Delivery {
  readonly subscription: StoredSubscription
  readonly partitions: readonly number[]
  readonly #broker: Broker
  readonly #endpoint: Endpoint
  readonly #filter: Filter
  readonly #worker: Worker
  /** Records are read with the rights of who has made the subscription. */
  readonly #access: Access
  /** Set if the owner has been deleted. An ACL for `*` may still allow the name, so the ACLs alone do not stop the delivery. */
  readonly #ownerDeleted: TidemarkError | undefined
  readonly #closed = new AbortController()
  readonly #running: Promise<void>
  readonly #history: PushHistory
  readonly #settler: Settler
  readonly #breaker: CircuitBreaker
  readonly #leases: LeaseKeeper
  readonly #leaseMs: number
  /** Leased records in the order in which they will be sent. */
  #waiting: { readonly job: ReceivedJob; readonly kind: RequestKind }[] = []
  /** Leased records that will be sent if the probe in flight succeeds. */
  #bypass: readonly ReceivedJob[] = []
  /** Records that are leased and not settled yet. */
  #leasedCount = 0
  /** The memory of those records. */
  readonly #memory: ReadLease
  #underWay = 0
  #trouble = ''
  /** Grows while no record matches the filter. */
  #filterBatch = 1
  /** Monotonic. */
  #nextScanMs = 0
  /** Resolvers of the pending `#pause` calls. */
  readonly #pauses = new Set<() => void>()

  constructor(broker: Broker, { subscription, partitions, endpoint, history }: DeliveryParts) {
    const { name, topic, filter } = subscription
    this.subscription = subscription
    this.partitions = partitions
    this.#broker = broker
    this.#endpoint = endpoint
    this.#history = history
    this.#memory = new ReadLease(broker.readMemory)
    this.#filter = new Filter(filter)
    this.#worker = { topic, group: name, worker: `push-${broker.config.nodeId}-${broker.runtime.random.bytes(6).toString('hex')}` }
    this.#access = ownerAccess(broker.guard, deletedOwnerOf(subscription) ?? subscription.owner, subscription.ownerHost)
    this.#ownerDeleted = ownerDeleted(broker, subscription)
    if (this.#ownerDeleted !== undefined)
      broker.runtime.log.warn('push.blocked', { subscription: name, reason: this.#ownerDeleted.message })
    this.#breaker = new CircuitBreaker(subscription)
    this.#leaseMs = leaseDurationMs(broker.config.sessionTimeoutMs)
    const { clock, timers } = broker.runtime
    const submit = this.#submit.bind(this)
    this.#leases = new LeaseKeeper({ clock, timers, leaseMs: this.#leaseMs, extend: submit })
    // A record that cannot be settled is redelivered when its lease expires.
    this.#settler = new Settler(async (partition, settlements) => void (await submit(partition, settlements).catch(() => {})))
    this.#running = this.#run()
  }

  get progress(): PushProgress {
    const { clock } = this.#broker.runtime
    const backoffMs = Math.ceil(this.#breaker.backoffMs(clock.monotonic()))
    return {
      nodeId: this.#broker.config.nodeId,
      delivered: this.#history.delivered,
      failed: this.#history.failed,
      passedOver: this.#history.passedOver,
      givenUp: this.#history.givenUp,
      underWay: this.#underWay,
      trouble: this.#trouble,
      heldUntilMs: backoffMs > 0 ? clock.now() + backoffMs : 0,
      attempts: this.#history.attempts,
    }
  }

  /** Takes no more records. What is under way goes on, and is settled. */
  stop(): void {
    this.#closed.abort()
    this.#releaseWaiting()
    this.#release(this.#bypass)
    this.#bypass = []
    this.#wake()
  }

  /** Requests that are under way fail, and their records are sent again by whoever leads the partitions next. Only for one that was stopped. */
  giveUp(): void {
    this.#endpoint.close()
  }

  /** Resolves when nothing is in hand any more. Only for one that was stopped. */
  async finished(): Promise<void> {
    // Records that came too late are given back by then.
    await this.#running
    while (this.#leasedCount > 0) await this.#pause(undefined)
    this.#endpoint.close()
  }

  /** Never rejects. */
  async #run(): Promise<void> {
    const { concurrency } = this.subscription
    const leasedMax = concurrency === 1 ? 1 : Math.min(BATCH_MAX, concurrency * PREFETCH_PER_REQUEST)
    while (!this.#closed.signal.aborted) {
      const nowMs = this.#broker.runtime.clock.monotonic()
      const { isOpen } = this.#breaker
      const waitMs = Math.max(this.#breaker.waitMs(nowMs), isOpen ? this.#nextScanMs - nowMs : 0)
      const room = leasedMax - this.#leasedCount
      if (waitMs > 0) await this.#pause(Number.isFinite(waitMs) ? Math.ceil(waitMs) : undefined)
      else if (isOpen ? this.#underWay >= concurrency : room < concurrency) await this.#pause(undefined)
      else if (isOpen) await this.#probe()
      else if (!this.#hasMemory) await this.#pause(MEMORY_PAUSE_MS)
      else await this.#prefetch(room)
    }
  }

  /** A slow endpoint must not make the records of its subscription fill the read memory of the node. */
  get #hasMemory(): boolean {
    return !this.#memory.isCharged || this.#broker.readMemory.hasSpare()
  }

  async #prefetch(room: number): Promise<void> {
    const jobs = await this.#lease(Math.max(room, this.#filterBatch), WAIT_MS)
    const matching = this.#applyFilter(jobs)
    this.#filterBatch = matching.length > 0 || this.#filter.isEmpty ? 1 : Math.min(FILTER_BATCH_MAX, Math.max(room, jobs.length) * 4)
    this.#release(matching.slice(room))
    for (const job of matching.slice(0, room)) this.#waiting.push({ job, kind: 'regular' })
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

  /** The queue delivers the oldest records first, so the only way to reach the newest is to lease all before them. */
  async #scan(): Promise<readonly ReceivedJob[]> {
    const found: ReceivedJob[] = []
    let [count, bytes] = [0, 0]
    while (count < SCAN_RECORDS_MAX && bytes < SCAN_BYTES_MAX && (count === 0 || this.#hasMemory) && this.#breaker.isOpen) {
      const jobs = await this.#lease(Math.min(BATCH_MAX, SCAN_RECORDS_MAX - count), count === 0 ? WAIT_MS : 0)
      if (jobs.length === 0) break
      count += jobs.length
      for (const { record } of jobs) bytes += sizeOf(record)
      found.push(...this.#applyFilter(jobs))
    }
    return found
  }

  /** Never rejects: after an error it backs off and returns no jobs. */
  async #lease(max: number, waitMs: number): Promise<readonly ReceivedJob[]> {
    const { attemptsMax, name } = this.subscription
    // Not `fromEnd`: creating the subscription has set the start positions, and partitions added later are read from their first record.
    const wanted = { max, leaseMs: this.#leaseMs, attemptsMax, isOrdered: true, fromEnd: false, partitions: this.partitions }
    try {
      if (this.#ownerDeleted !== undefined) throw this.#ownerDeleted
      const context = nodeContext(this.#broker, PURPOSE, { access: this.#access, signal: this.#closed.signal })
      const jobs = await receiveJobs(context, this.#broker, this.#worker, wanted, waitMs)
      this.#trouble = ''
      this.#leasedCount += jobs.length
      this.#memory.resize(this.#memory.bytes + memoryOfJobs(jobs))
      this.#leases.keep(jobs)
      return jobs
    } catch (error) {
      const { code, message } = TidemarkError.from(error)
      this.#trouble = message
      this.#broker.runtime.log.debug('push.not-taken', { subscription: name, code, error: message })
      await this.#pause(TROUBLE_PAUSE_MS)
      return []
    }
  }

  /** Acknowledges the records that do not match the filter, and returns the others. */
  #applyFilter(jobs: readonly ReceivedJob[]): readonly ReceivedJob[] {
    const { matching = [], skipped = [] } = Object.groupBy(jobs, ({ record }) => (this.#filter.matches(record) ? 'matching' : 'skipped'))
    this.#history.passedOver += skipped.length
    this.#settle(skipped, { kind: 'done' })
    return matching
  }

  /** Records that were leased before a pause or a revocation must not be sent after it. */
  get #maySend(): boolean {
    const { topic, group } = this.#worker
    if (this.#closed.signal.aborted || groupConfigOf(this.#broker.view.image, group).paused) return false
    return this.#access.allows('read', 'topic', topic) && this.#access.allows('read', 'group', group)
  }

  #sendNext(): void {
    if (!this.#maySend || this.#breaker.isOpen || this.#breaker.waitMs(this.#broker.runtime.clock.monotonic()) > 0) this.#releaseWaiting()
    while (this.#underWay < this.subscription.concurrency) {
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

  /** Never rejects. */
  async #send(job: ReceivedJob, kind: RequestKind): Promise<void> {
    this.#underWay++
    const outcome = await this.#attempt(job, kind)
    this.#settle([job], outcome)
    this.#underWay--
    if (kind === 'fresh') {
      // `#sendNext` releases them if the circuit is still open.
      this.#waiting.unshift(...this.#bypass.map((next) => ({ job: next, kind: 'bypass' as const })))
      this.#bypass = []
    }
    this.#sendNext()
  }

  /** Sends the record, and reports the result to the circuit breaker. */
  async #attempt(job: ReceivedJob, kind: RequestKind): Promise<Outcome> {
    const { clock } = this.#broker.runtime
    const leaseLost = this.#leases.watch(job)
    if (leaseLost !== undefined) {
      const { partition, record, attempt } = job
      const timeMs = clock.now()
      const topicId = this.#broker.view.image.topics.get(this.subscription.topic)?.topicId ?? ''
      const posted = await this.#endpoint.post(messageOf(this.subscription, record, { partition, attempt, topicId }, timeMs), leaseLost)
      const { status, problem, tookMs } = posted
      this.#remember({ timeMs, partition, offset: record.offset, attempt, status, tookMs, problem })
      if (status === GONE) {
        await this.#pauseGroup()
        this.#breaker.hold(clock.monotonic(), GONE_MS)
      } else if (status !== 0 || !leaseLost.aborted) return this.#outcomeOf(job, kind, posted)
    }
    // Neither a lost lease nor a 410 is the fault of the record.
    this.#breaker.cancelled(kind)
    return { kind: 'return' }
  }

  #outcomeOf({ attempt, isLast }: ReceivedJob, kind: RequestKind, { status, problem, retryAfter, tookMs }: Posted): Outcome {
    if (problem === '') {
      this.#breaker.succeeded(kind)
      return { kind: 'done' }
    }
    const { clock, random } = this.#broker.runtime
    const nowMs = clock.monotonic()
    const askedMs = retryAfterMs(retryAfter, clock.now())
    this.#breaker.failed(kind, nowMs - tookMs, nowMs)
    if (askedMs !== undefined && THROTTLING.has(status)) this.#breaker.hold(nowMs, askedMs)
    if (isLast ?? attempt >= this.subscription.attemptsMax) this.#history.givenUp++
    return { kind: 'retry', delayMs: pauseAfter(attempt, this.subscription.backoffMs, askedMs, random.float()), reason: problem }
  }

  #remember(attempt: PushAttempt): void {
    this.#history.add(attempt)
    if (attempt.problem === '') return
    const { topic, name } = this.subscription
    const { partition, offset, problem } = attempt
    this.#broker.runtime.log.debug('push.refused', { subscription: name, topic, partition, offset, attempt: attempt.attempt, problem })
  }

  #settle(jobs: readonly ReceivedJob[], outcome: Outcome): void {
    for (const job of jobs) this.#leases.release(job)
    this.#memory.resize(this.#memory.bytes - memoryOfJobs(jobs))
    for (const [partition, own] of Map.groupBy(jobs, (job) => job.partition)) {
      const settlements = own.map(({ record, attempt }) => ({ offset: record.offset, attempt, outcome }))
      void this.#settler.settle(partition, settlements).then(() => {
        this.#leasedCount -= settlements.length
        this.#wake()
      })
    }
  }

  /** Sends settlements or lease extensions to the queue. Resolves with those whose lease was lost. */
  async #submit(partition: number, settlements: readonly Settlement[]): Promise<readonly Settlement[]> {
    // As the node: a record that was sent or released must be settled even if the owner has just lost its permissions.
    const context = nodeContext(this.#broker, PURPOSE)
    const lost: Settlement[] = []
    try {
      for (let at = 0; at < settlements.length; at += BATCH_MAX)
        lost.push(...(await settleJobs(context, this.#broker, this.#worker, partition, settlements.slice(at, at + BATCH_MAX))).lost)
      return lost
    } catch (error) {
      const { code, message } = TidemarkError.from(error)
      this.#broker.runtime.log.debug('push.not-settled', { subscription: this.subscription.name, partition, code, error: message })
      throw error
    }
  }

  /** As an administrator would do it. */
  async #pauseGroup(): Promise<void> {
    const { name, url } = this.subscription
    const { log } = this.#broker.runtime
    try {
      await setPaused(this.#broker, name, true)
      log.warn('push.gone', { subscription: name, url: URL.parse(url)?.origin ?? '', hint: `\`tidemark push resume ${name}\`` })
    } catch (error) {
      log.warn('push.not-paused', { subscription: name, error: TidemarkError.from(error) })
    }
  }

  #wake(): void {
    for (const end of this.#pauses) end()
  }

  /** Until something has changed, or for so long. */
  async #pause(ms: number | undefined): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const timer = ms === undefined ? undefined : this.#broker.runtime.timers.after(ms, resolve)
    this.#pauses.add(resolve)
    await promise
    this.#pauses.delete(resolve)
    timer?.cancel()
  }
}

function sizeOf({ key, value, headers }: ReceivedJob['record']): number {
  return headers.reduce((sum, [name, data]) => sum + name.length + (data?.length ?? 0), (key?.length ?? 0) + (value?.length ?? 0))
}

/** Super users are named in the configuration, so they cannot be deleted. */
function ownerDeleted({ guard }: Broker, subscription: StoredSubscription): TidemarkError | undefined {
  const owner = deletedOwnerOf(subscription)
  if (owner === undefined || guard?.control.isEnforced !== true || guard.control.isAdmin(owner)) return undefined
  const remedy = `\`tidemark push update ${subscription.name}\` makes the caller the owner`
  return new TidemarkError('UNAUTHENTICATED', `its owner ${owner} was deleted; ${remedy}`)
}
