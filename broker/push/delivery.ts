/**
 * One push subscription at work on one node: takes the records of the partitions that the node leads as jobs of a queue, sends each, and
 * settles it by what the receiver answers.
 *
 * Each is sent at least once, and those of one key one after the other: that, leases, attempts and dead letters are the queue's doing.
 */
import { deletedOwnerOf, type StoredSubscription } from '../../controller/metadata/push.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Access } from '../access/access.ts'
import { ownerAccess } from '../access/owner-access.ts'
import type { Broker } from '../broker.ts'
import { setPaused } from '../group-config.ts'
import { receiveJobs, type ReceivedJob, settleJobs, type Worker } from '../operations/jobs.ts'
import { nodeContext } from '../operations/node-context.ts'
import type { Outcome, Settlement } from '../queues/work.ts'
import type { Endpoint, Posted } from './endpoint.ts'
import { Filter } from './filter.ts'
import type { PushAttempt, PushHistory } from './history.ts'
import { messageOf } from './message.ts'
import { pauseAfter, retryAfterMs } from './pace.ts'
import { Patience } from './patience.ts'
import { Settler } from './settler.ts'

/** One request for records waits so long; then the next one does. */
const WAIT_MS = 30_000

/** Settling a record may take so long. */
const SETTLE_MS = 10_000

/** For each request that may be under way so many records are taken: the next are there when one is done, and few requests bring many. */
const TAKEN_PER_REQUEST = 3

/** As many as one request to a queue may name. */
const TOGETHER_MAX = 1000

/** After a 410, until the nodes have heard that the group is paused. */
const GONE_MS = 1000

/** After an error that keeps records from being taken. */
const TROUBLE_PAUSE_MS = 1000

/** Records that a filter looks at together. */
const LOOKED_AT_MAX = 500

/** The receiver wants no more, ever. */
const GONE = 410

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
  /** Until when the address is left alone, in milliseconds since 1970; 0: it is not. */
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

/** A record that is this node's to send until `untilMs` (monotonic). */
interface TakenRecord extends ReceivedJob {
  readonly untilMs: number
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
  /** Records that were taken and wait for their turn, the oldest first. */
  #waiting: TakenRecord[] = []
  /** Records that were taken and are not settled yet. */
  #inHand = 0
  #underWay = 0
  readonly #patience = new Patience()
  #trouble = ''
  /** How many records to look at, while none meets the filter. */
  #lookAt = 1
  /** Ends the pauses that are under way. */
  readonly #pauses = new Set<() => void>()

  constructor(broker: Broker, { subscription, partitions, endpoint, history }: DeliveryParts) {
    const { name, topic, filter } = subscription
    this.subscription = subscription
    this.partitions = partitions
    this.#broker = broker
    this.#endpoint = endpoint
    this.#history = history
    this.#filter = new Filter(filter)
    this.#worker = { topic, group: name, worker: `push-${broker.config.nodeId}-${broker.runtime.random.bytes(6).toString('hex')}` }
    this.#access = ownerAccess(broker.guard, deletedOwnerOf(subscription) ?? subscription.owner, subscription.ownerHost)
    this.#ownerDeleted = ownerDeleted(broker, subscription)
    if (this.#ownerDeleted !== undefined)
      broker.runtime.log.warn('push.blocked', { subscription: name, reason: this.#ownerDeleted.message })
    this.#settler = new Settler((partition, settlements) => this.#tell(partition, settlements))
    this.#running = this.#run()
  }

  get progress(): PushProgress {
    const { heldUntilMs } = this.#patience
    return {
      nodeId: this.#broker.config.nodeId,
      delivered: this.#history.delivered,
      failed: this.#history.failed,
      passedOver: this.#history.passedOver,
      givenUp: this.#history.givenUp,
      underWay: this.#underWay,
      trouble: this.#trouble,
      heldUntilMs: heldUntilMs > this.#broker.runtime.clock.now() ? heldUntilMs : 0,
      attempts: this.#history.attempts,
    }
  }

  /** Takes no more records. What is under way goes on, and is settled. */
  stop(): void {
    this.#closed.abort()
    this.#giveBack()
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
    while (this.#inHand > 0) await this.#pause(undefined)
    this.#endpoint.close()
  }

  /** Never rejects. */
  async #run(): Promise<void> {
    while (!this.#closed.signal.aborted) {
      const heldMs = this.#patience.heldUntilMs - this.#broker.runtime.clock.now()
      const requestsMax = this.#requestsMax
      const room = (requestsMax === 1 ? 1 : Math.min(TOGETHER_MAX, requestsMax * TAKEN_PER_REQUEST)) - this.#inHand
      if (heldMs > 0) await this.#pause(heldMs)
      else if (room < requestsMax) await this.#pause(undefined)
      else await this.#take(room)
    }
  }

  get #requestsMax(): number {
    return this.#patience.requestsMax(this.subscription.concurrency)
  }

  async #take(room: number): Promise<void> {
    const { attemptsMax, timeoutMs } = this.subscription
    const { clock, log } = this.#broker.runtime
    // Long enough to wait for a request before it.
    const leaseMs = 2 * timeoutMs + SETTLE_MS
    const wanted = { max: Math.max(room, this.#lookAt), leaseMs, attemptsMax, isOrdered: true, fromEnd: false, partitions: this.partitions }
    try {
      if (this.#ownerDeleted !== undefined) throw this.#ownerDeleted
      const context = nodeContext(this.#broker, PURPOSE, { access: this.#access, signal: this.#closed.signal })
      const jobs = await receiveJobs(context, this.#broker, this.#worker, wanted, WAIT_MS)
      this.#trouble = ''
      const nowMs = clock.monotonic()
      this.#inHand += jobs.length
      this.#sort(
        jobs.map((job) => ({ ...job, untilMs: nowMs + job.leaseMs })),
        room,
      )
    } catch (error) {
      const { code, message } = TidemarkError.from(error)
      this.#trouble = message
      log.debug('push.not-taken', { subscription: this.subscription.name, code, error: message })
      await this.#pause(TROUBLE_PAUSE_MS)
    }
  }

  /** Keeps what meets the filter and has room. */
  #sort(records: readonly TakenRecord[], room: number): void {
    const wanted = records.filter(({ record }) => this.#filter.matches(record))
    const others = records.filter((one) => !wanted.includes(one))
    this.#lookAt = wanted.length > 0 || this.#filter.isEmpty ? 1 : Math.min(LOOKED_AT_MAX, Math.max(room, records.length) * 4)
    this.#history.passedOver += others.length
    this.#settle(others, { kind: 'done' })
    this.#settle(wanted.slice(room), { kind: 'return' })
    this.#waiting.push(...wanted.slice(0, room))
    this.#sendNext()
  }

  #sendNext(): void {
    const { topic, group } = this.#worker
    // Records that were taken before a revocation must not be sent after it.
    const isAllowed = this.#access.allows('read', 'topic', topic) && this.#access.allows('read', 'group', group)
    if (!isAllowed || this.#closed.signal.aborted || this.#patience.heldUntilMs > this.#broker.runtime.clock.now()) {
      this.#giveBack()
      return
    }
    while (this.#underWay < this.#requestsMax) {
      const next = this.#waiting.shift()
      if (next === undefined) return
      const leftMs = next.untilMs - this.#broker.runtime.clock.monotonic()
      if (leftMs > this.subscription.timeoutMs) void this.#send(next)
      // Another node may have it before the receiver answers.
      else this.#settle([next], { kind: 'return' })
    }
  }

  /** What was not begun is no attempt. */
  #giveBack(): void {
    this.#settle(this.#waiting, { kind: 'return' })
    this.#waiting = []
  }

  /** Never rejects. */
  async #send(taken: TakenRecord): Promise<void> {
    this.#underWay++
    const { partition, record, attempt } = taken
    const timeMs = this.#broker.runtime.clock.now()
    const topicId = this.#broker.view.image.topics.get(this.subscription.topic)?.topicId ?? ''
    const posted = await this.#endpoint.post(messageOf(this.subscription, record, { partition, attempt, topicId }, timeMs))
    const { status, problem, tookMs } = posted
    this.#remember({ timeMs, partition, offset: record.offset, attempt, status, tookMs, problem })
    if (status === GONE) await this.#pauseGroup()
    this.#settle([taken], this.#outcomeOf(taken, timeMs, posted))
    this.#underWay--
    this.#sendNext()
  }

  #outcomeOf({ attempt }: TakenRecord, sentMs: number, { status, problem, retryAfter }: Posted): Outcome {
    if (problem === '') {
      this.#patience.succeeded()
      return { kind: 'done' }
    }
    const { clock, random } = this.#broker.runtime
    const nowMs = clock.now()
    if (status === GONE) {
      this.#patience.hold(nowMs, GONE_MS)
      // It was no fault of the record, and the next receiver may take it.
      return { kind: 'return' }
    }
    const askedMs = retryAfterMs(retryAfter, nowMs)
    this.#patience.failed({ sentMs, nowMs, askedMs })
    if (attempt >= this.subscription.attemptsMax) this.#history.givenUp++
    return { kind: 'retry', delayMs: pauseAfter(attempt, this.subscription.backoffMs, askedMs, random.float()), reason: problem }
  }

  #remember(attempt: PushAttempt): void {
    this.#history.add(attempt)
    if (attempt.problem === '') return
    const { topic, name } = this.subscription
    const { partition, offset, problem } = attempt
    this.#broker.runtime.log.debug('push.refused', { subscription: name, topic, partition, offset, attempt: attempt.attempt, problem })
  }

  #settle(taken: readonly TakenRecord[], outcome: Outcome): void {
    for (const [partition, its] of Map.groupBy(taken, (one) => one.partition)) {
      const settlements = its.map(({ record, attempt }) => ({ offset: record.offset, attempt, outcome }))
      void this.#settler.settle(partition, settlements).then(() => {
        this.#inHand -= its.length
        this.#wake()
      })
    }
  }

  /** Never rejects: a record that cannot be settled comes again when its lease ends. */
  async #tell(partition: number, settlements: readonly Settlement[]): Promise<void> {
    // As the node: what has been sent or given back must be settled even if the owner has just lost its permissions.
    const context = nodeContext(this.#broker, PURPOSE)
    try {
      for (let at = 0; at < settlements.length; at += TOGETHER_MAX)
        await settleJobs(context, this.#broker, this.#worker, partition, settlements.slice(at, at + TOGETHER_MAX))
    } catch (error) {
      const { code, message } = TidemarkError.from(error)
      this.#broker.runtime.log.debug('push.not-settled', { subscription: this.subscription.name, partition, code, error: message })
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

/** Super users are named in the configuration, so they cannot be deleted. */
function ownerDeleted({ guard }: Broker, subscription: StoredSubscription): TidemarkError | undefined {
  const owner = deletedOwnerOf(subscription)
  if (owner === undefined || guard?.control.isEnforced !== true || guard.control.isAdmin(owner)) return undefined
  const remedy = `\`tidemark push update ${subscription.name}\` makes the caller the owner`
  return new TidemarkError('UNAUTHENTICATED', `its owner ${owner} was deleted; ${remedy}`)
}
