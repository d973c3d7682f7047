/**
 * A worker: takes jobs from all partitions of a topic, keeps their leases, and tells what became of them.
 *
 * - Each partition has at most two requests under way. One is answered at once: it carries settlements, and takes jobs where there are
 *   some. The other waits at the node until there are jobs.
 * - Partitions with jobs share what the owner has room for, in turns. Those that wait may bring a few jobs more than that. What nobody
 *   begins in time is given back, and does not count as an attempt.
 * - A lease is extended until its job is settled. When no extension gets through, its signal aborts a little before others can have the job.
 * - A lease counts from when the node answered, not from when the answer was read: it may have been held up, or the process have stood still.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { JobOutcome, type LeasedJob, type WorkResponse } from '../../protocol/gen/tidemark/v1/queues.ts'
import { fromRecordMessage } from '../../protocol/record-message.ts'
import { createDeferred } from '../../runtime/deferred.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { WATCH_EVERY_MS } from '../consumer/consumer.ts'
import { refusalOf } from '../leader-calls.ts'
import { backoffMs } from '../../protocol/retry.ts'
import { Lease, type Settling } from './lease.ts'
import { QueuePartition } from './queue-partition.ts'
import type { TakingSettings } from './settings.ts'
import { type Ask, WorkStreams } from './work-streams.ts'

/** A node gives no more in one answer. */
const JOBS_PER_REQUEST = 1000
/** How long a node may wait for jobs. */
const MAX_WAIT_MS = 30_000
/** A request that waits is lost so long after the node was to answer it. */
const ANSWER_GRACE_MS = 30_000
/** A node that was to wait, and says at once that there are no jobs, is not asked again at once. */
const SOON_MS = 100
const SETTLEMENTS_PER_REQUEST = 1000
/** Of jobs that nobody has begun, over all partitions. */
const AHEAD_BYTES_MAX = 16 * 1024 * 1024
const LOOK_EVERY_MS = 1000

export interface WorkerSettings extends TakingSettings {
  readonly group: string
  readonly topic: string
  readonly fromEnd: boolean
  /** A job that was not begun for so long is given back. */
  readonly patienceMs: number
  /** Called at most once. */
  readonly onWarning: (message: string) => void
}

export interface WorkerEvents {
  /** How many more jobs can be used, those under way included. */
  room(): number
  arrived(lease: Lease): void
  /** What retries cannot solve. */
  failed(error: TidemarkError): void
}

export interface Told {
  readonly afterMs?: number
  readonly reason?: string
  readonly isStart?: boolean
}

export class Worker {
  readonly #id: string
  readonly #client: ClusterClient
  readonly #settings: WorkerSettings
  readonly #events: WorkerEvents
  readonly #streams: WorkStreams
  /** In the order of their turns. */
  #partitions: QueuePartition[] = []
  readonly #leases = new Set<Lease>()
  readonly #timers = new Set<Timer>()
  #hasWarned = false
  /** Jobs that requests under way may bring. */
  #expectedCount = 0
  #state: 'new' | 'taking' | 'stopping' | 'ended' = 'new'
  #isDue = false
  readonly #waiters = new Set<{ readonly isForLeases: boolean; readonly resolve: () => void }>()

  constructor(client: ClusterClient, settings: WorkerSettings, events: WorkerEvents) {
    this.#client = client
    this.#settings = settings
    this.#events = events
    this.#id = client.runtime.random.bytes(16).toString('base64url')
    this.#streams = new WorkStreams(client, {
      answered: (ask, response) => this.#answered(ask, response),
      lost: (ask, error) => this.#lost(ask, error),
    })
  }

  /** Throws `UNKNOWN_TOPIC`. */
  async start(): Promise<void> {
    const { partitions } = await this.#client.refresh(this.#settings.topic, true)
    if (this.#state !== 'new') return
    this.#state = 'taking'
    this.#addUpTo(partitions.length)
    const { timers } = this.#client.runtime
    this.#timers.add(timers.every(Math.min(LOOK_EVERY_MS, this.#settings.leaseMs / 10), () => this.#look()))
    this.#timers.add(timers.every(WATCH_EVERY_MS, () => void this.#refresh()))
  }

  /** Sends what is to be sent, at the end of this turn. */
  schedule(): void {
    if (this.#isDue || this.#state === 'ended') return
    this.#isDue = true
    queueMicrotask(() => {
      this.#isDue = false
      if (this.#state !== 'ended') this.#ask()
    })
  }

  /** The work on a job begins. False when it must not: the job was given back, or its lease may have run out. */
  begin(lease: Lease): boolean {
    if (lease.state !== 'waiting') return false
    if (lease.untilMs <= this.#client.runtime.clock.monotonic()) {
      this.#lose(lease, 'ran out before anyone began')
      return false
    }
    lease.state = 'inHand'
    return true
  }

  /**
   * Call before `begin` of a suspect, when no other job is running. From then on an expiry of its lease counts against it, so the
   * settlements of other jobs go first. If the start cannot be reported, the job is given back.
   */
  async startAlone(lease: Lease): Promise<void> {
    await this.drained()
    if (lease.state !== 'waiting') return
    await this.settle(lease, JobOutcome.EXTEND, { afterMs: this.#settings.leaseMs, isStart: true }).catch(() => this.giveBack(lease))
  }

  /** Gives back the jobs that have not begun, except suspects. */
  giveBackWaiting(): void {
    for (const lease of [...this.#leases]) if (lease.state === 'waiting' && !lease.isSuspect) this.giveBack(lease)
  }

  /** Tells what became of a job. Resolves when that is durable. Rejects with `INVALID_RECORD_STATE` when the job is not this worker's. */
  settle(lease: Lease, outcome: JobOutcome, { afterMs = 0, reason = '', isStart = false }: Told = {}): Promise<void> {
    if (this.#state === 'ended') lease.end ??= () => new TidemarkError('CLOSED', `${this.#nameOf(lease)}: the worker is closed`)
    if (lease.end !== undefined) return Promise.reject(lease.end())
    if (outcome !== JobOutcome.EXTEND) this.#over(lease, () => this.#gone(lease, 'was settled before'))
    const { promise, resolve, reject } = createDeferred<void>()
    const nowMs = this.#client.runtime.clock.monotonic()
    const deadlineMs = Math.max(nowMs + this.#client.requestTimeoutMs, lease.untilMs)
    const settling = { lease, outcome, afterMs, reason, isStart, deadlineMs, mayBeDone: false, resolve, reject }
    this.#partitions.find(({ partition }) => partition === lease.partition)?.unsettled.push(settling)
    this.schedule()
    return promise
  }

  /** Takes no more jobs, and gives back those that were not begun. */
  stop(): void {
    if (this.#state !== 'new' && this.#state !== 'taking') return
    this.#state = 'stopping'
    for (const lease of [...this.#leases]) if (lease.state === 'waiting') this.giveBack(lease)
    this.schedule()
  }

  /** Resolves when everything has got through that was settled. `isForLeases`: and when there is no lease left. */
  drained(isForLeases = false): Promise<void> {
    const { promise, resolve } = createDeferred<void>()
    this.#waiters.add({ isForLeases, resolve })
    this.schedule()
    return this.#state === 'ended' ? Promise.resolve() : promise
  }

  abortAll(reason: TidemarkError): void {
    for (const lease of this.#leases) lease.abort(reason)
  }

  /** Ends at once. What was not settled is handed out again when its lease has run out. */
  end(): void {
    if (this.#state === 'ended') return
    this.#state = 'ended'
    for (const timer of this.#timers) timer.cancel()
    this.#streams.close()
    const closed = new TidemarkError('CLOSED', 'the worker was closed')
    for (const partition of this.#partitions)
      for (const settling of [...(partition.asked?.settlements ?? []), ...partition.unsettled]) settling.reject(closed)
    for (const lease of [...this.#leases]) {
      lease.abort(closed)
      this.#over(lease, () => closed)
    }
    for (const { resolve } of this.#waiters) resolve()
  }

  #addUpTo(count: number): void {
    for (let partition = this.#partitions.length; partition < count; partition++) this.#partitions.push(new QueuePartition(partition))
    this.schedule()
  }

  #ask(): void {
    const isTaking = this.#state === 'taking'
    let room = isTaking ? Math.max(0, this.#events.room() - this.#expectedCount) : 0
    const free = this.#partitions.filter(({ isWaiting, asked }) => !isWaiting && asked === undefined)
    const eager = free.filter((one) => one.unsettled.length > 0 || (one.hasMore && room > 0))
    const idle = free.filter((one) => !eager.includes(one) && one.parked === undefined)
    // One that waits at the node takes jobs by that request.
    let takerCount = eager.filter(({ parked }) => parked === undefined).length
    const mayPark = room > 0
    for (const partition of eager) {
      const maxJobs = partition.parked === undefined ? Math.min(JOBS_PER_REQUEST, Math.ceil(room / takerCount--)) : 0
      if (maxJobs === 0 && partition.unsettled.length === 0) continue
      if (this.#send(partition, maxJobs, false)) room -= maxJobs
    }
    const share = Math.min(JOBS_PER_REQUEST, Math.max(1, Math.floor(room / Math.max(1, idle.length))))
    if (mayPark) for (const partition of idle) this.#send(partition, share, true)
    this.#checkDrained()
  }

  /** False when the leader has to be found first. */
  #send(partition: QueuePartition, maxJobs: number, isParked: boolean): boolean {
    const { group, topic, leaseMs, attemptsMax, order, fromEnd } = this.#settings
    const address = this.#client.knownTopic(topic)?.partitions[partition.partition]?.address
    if (address === undefined) {
      void this.#findLeader(partition)
      return false
    }
    const sentMs = this.#client.runtime.clock.monotonic()
    const settlements = partition.unsettled.splice(0, SETTLEMENTS_PER_REQUEST)
    const answerMs = isParked ? MAX_WAIT_MS + ANSWER_GRACE_MS : Math.max(2000, leaseMs / 3)
    const ask = this.#streams.send(
      { partition, address, sentMs, settlements, maxJobs, isParked, deadlineMs: sentMs + answerMs },
      {
        group,
        topic,
        partition: partition.partition,
        worker: this.#id,
        settlements: settlements.map(({ lease, outcome, afterMs, reason, isStart }) => ({
          offset: lease.record.offset,
          attempt: lease.attempt,
          outcome,
          afterMs,
          reason,
          start: isStart,
          recordGone: false,
        })),
        maxJobs,
        maxBytes: Math.ceil(AHEAD_BYTES_MAX / this.#partitions.length),
        leaseMs,
        attemptsMax,
        maxWaitMs: isParked ? MAX_WAIT_MS : 0,
        order,
        fromEnd,
        retryNow: false,
        reportsStart: true,
      },
    )
    if (isParked) partition.parked = ask
    else {
      partition.asked = ask
      this.#expectedCount += maxJobs
    }
    return true
  }

  #over(lease: Lease, end: () => TidemarkError): void {
    lease.state = 'over'
    lease.end = end
    this.#leases.delete(lease)
  }

  /** The request is not under way any more. */
  #isBack(ask: Ask): void {
    const { partition } = ask
    if (partition.parked === ask) partition.parked = undefined
    if (partition.asked !== ask) return
    partition.asked = undefined
    this.#expectedCount -= ask.maxJobs
  }

  #answered(ask: Ask, response: WorkResponse): void {
    const { partition } = ask
    this.#isBack(ask)
    if (response.error !== undefined) {
      this.#failed(ask, refusalOf(response.error))
      return
    }
    if (response.warning !== '' && !this.#hasWarned) this.#warn(response.warning)
    const isTooSoon = ask.isParked && response.jobs.length === 0 && this.#client.runtime.clock.monotonic() - ask.sentMs < SOON_MS
    if (isTooSoon) this.#leaveAlone(partition)
    else partition.failureCount = 0
    if (ask.maxJobs > 0) partition.hasMore = response.jobs.length > 0
    for (const settling of ask.settlements) {
      const { offset } = settling.lease.record
      const isLost = response.lost.some((one) => one.offset === offset && one.attempt === settling.lease.attempt)
      this.#settledAs(settling, isLost, ask.sentMs)
    }
    if (response.jobs.length > 0) {
      this.#partitions = [...this.#partitions.filter((one) => one !== partition), partition]
      for (const job of response.jobs) this.#take(partition, job, ask.sentMs + response.waitedMs)
    }
    this.schedule()
  }

  #warn(message: string): void {
    this.#hasWarned = true
    try {
      this.#settings.onWarning(message)
    } catch (error) {
      this.#events.failed(TidemarkError.from(error))
    }
  }

  #settledAs(settling: Settling, isLost: boolean, sentMs: number): void {
    const { lease, outcome, afterMs, mayBeDone } = settling
    const isExtension = outcome === JobOutcome.EXTEND
    if (isExtension) lease.isExtending = false
    // An earlier request, whose answer was lost, has settled it: the lease has not run out yet, so nobody else can have.
    const wasSettled = mayBeDone && !isExtension && lease.untilMs > this.#client.runtime.clock.monotonic()
    if (!isLost || wasSettled) {
      if (isExtension) lease.untilMs = sentMs + afterMs
      settling.resolve()
      return
    }
    this.#lose(lease, 'went back when its lease had run out')
    settling.reject(this.#gone(lease, 'is not with this worker any more'))
  }

  /** `answeredMs`: not later than that. */
  #take({ partition }: QueuePartition, { offset, attempt, leaseMs, record, suspect }: LeasedJob, answeredMs: number): void {
    const arrivedMs = this.#client.runtime.clock.monotonic()
    const lease = new Lease({
      partition,
      attempt,
      record: { offset, ...fromRecordMessage(record) },
      isSuspect: suspect,
      arrivedMs,
      untilMs: answeredMs + leaseMs,
    })
    this.#leases.add(lease)
    if (this.#state === 'taking') this.#events.arrived(lease)
    else this.giveBack(lease)
  }

  #lost(ask: Ask, error: TidemarkError): void {
    this.#isBack(ask)
    this.#failed(ask, error)
  }

  /** The settlements go with the next request. This one may have been carried out, also where the node answered with an error. */
  #failed({ partition, settlements }: Ask, error: TidemarkError): void {
    for (const settling of settlements) {
      settling.mayBeDone = true
      settling.obstacle = error
    }
    partition.unsettled.unshift(...settlements)
    if (this.#state === 'ended') return
    if (error.retriable) this.#retryLater(partition, error)
    else this.#fail(error)
  }

  #fail(error: TidemarkError): void {
    for (const partition of this.#partitions) for (const { reject } of partition.unsettled.splice(0)) reject(error)
    this.#events.failed(error)
  }

  #retryLater(partition: QueuePartition, error: TidemarkError): void {
    if (error.code !== 'BUSY') this.#client.learnLeader(this.#settings.topic, partition.partition, error)
    this.#leaveAlone(partition, error.retryAfterMs)
  }

  #leaveAlone(partition: QueuePartition, retryAfterMs?: number): void {
    const { random, timers } = this.#client.runtime
    partition.isWaiting = true
    const timer = timers.after(backoffMs(++partition.failureCount, random, retryAfterMs), () => {
      this.#timers.delete(timer)
      partition.isWaiting = false
      this.schedule()
    })
    this.#timers.add(timer)
  }

  async #findLeader(partition: QueuePartition): Promise<void> {
    partition.isWaiting = true
    try {
      const info = await this.#client.refresh(this.#settings.topic)
      partition.isWaiting = false
      if (info.partitions[partition.partition]?.address === undefined) throw new TidemarkError('LEADER_NOT_AVAILABLE')
      this.schedule()
    } catch (caught) {
      const error = TidemarkError.from(caught)
      partition.isWaiting = false
      if (this.#state === 'ended') return
      if (error.retriable) this.#retryLater(partition, error)
      else this.#fail(error)
    }
  }

  /** Finds new partitions, and new leaders where the former is silent. */
  async #refresh(): Promise<void> {
    const info = await this.#client.refresh(this.#settings.topic).catch(() => undefined)
    if (info === undefined || this.#state === 'ended') return
    for (const partition of this.#partitions) {
      const address = info.partitions[partition.partition]?.address
      if (address !== undefined && partition.parked !== undefined && partition.parked.address !== address) partition.parked = undefined
    }
    this.#addUpTo(info.partitions.length)
  }

  #look(): void {
    const nowMs = this.#client.runtime.clock.monotonic()
    for (const lease of [...this.#leases]) this.#lookAt(lease, nowMs)
    for (const partition of this.#partitions) {
      const late = partition.unsettled.filter(({ deadlineMs }) => deadlineMs <= nowMs)
      if (late.length === 0) continue
      partition.unsettled = partition.unsettled.filter((one) => !late.includes(one))
      for (const { lease, reject, obstacle, mayBeDone } of late) {
        const why = obstacle === undefined ? 'no node has taken it' : obstacle.message
        const outcome = mayBeDone ? 'indeterminate' : 'failed'
        reject(new TidemarkError('REQUEST_TIMED_OUT', `${this.#nameOf(lease)} could not be settled: ${why}`, { cause: obstacle, outcome }))
      }
    }
    this.#checkDrained()
  }

  #lookAt(lease: Lease, nowMs: number): void {
    const { leaseMs, patienceMs } = this.#settings
    const leftMs = lease.untilMs - nowMs
    // The node has the last word on a lease that the application keeps itself.
    if (leftMs <= (lease.isKept ? leaseMs / 10 : -leaseMs / 10)) this.#lose(lease, 'ran out')
    else if (lease.state === 'waiting' && !lease.isSuspect && nowMs - lease.arrivedMs > patienceMs) this.giveBack(lease)
    else if (lease.isKept && !lease.isExtending && leftMs < (leaseMs * 2) / 3) {
      lease.isExtending = true
      this.settle(lease, JobOutcome.EXTEND, { afterMs: leaseMs }).catch(() => (lease.isExtending = false))
    }
  }

  giveBack(lease: Lease): void {
    // If that does not get through, the lease runs out.
    this.settle(lease, JobOutcome.RETURN).catch(() => {})
  }

  #lose(lease: Lease, how: string): void {
    if (lease.state === 'over') return
    const error = this.#gone(lease, `is not with this worker any more: its lease ${how}`)
    lease.abort(error)
    this.#over(lease, () => error)
  }

  #gone(lease: Lease, what: string): TidemarkError {
    return new TidemarkError('INVALID_RECORD_STATE', `${this.#nameOf(lease)} ${what}`, { outcome: 'failed' })
  }

  #nameOf({ partition, record }: Lease): string {
    return `the job ${this.#settings.topic}-${partition} at offset ${record.offset}`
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
