/** This node's handle on a queue, which all its sessions share. The queue's *home* is its partition leader, or the node that has it in memory. */
import { consumersOf } from '../../../controller/metadata/topology-lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { QueueHomeResponse } from '../../../protocol/gen/tidemark/v1/exchange_nodes.ts'
import type { StoredQueue } from '../../../protocol/gen/tidemark/v1/topology.ts'
import { NODE_ACCESS } from '../../access/access.ts'
import { groupConfigOf } from '../../groups/group-config.ts'
import { Batcher } from '../../limits/batcher.ts'
import type { TaskSubject } from '../../limits/failing-tasks.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { Caller, RoutedCall } from '../../records/router.ts'
import { type QueueOptions, queueOptionsOf } from '../arguments.ts'
import { argumentsOf } from '../fields.ts'
import { queueNameOf, titleOf } from '../names.ts'
import { CALL_TIMEOUT_MS, type ExchangeDeps, type Usage } from '../services.ts'
import { DurableStore } from '../stores/durable-store.ts'
import { MemoryStore } from '../stores/memory-store.ts'
import { type HomeCall, remoteStore } from '../stores/remote-store.ts'
import { type AppendResult, type HomeStore, LEASE_MS, memoryOf, type QueuedMessage, type Store } from '../stores/store.ts'
import type { TopologyClient } from '../topology-client.ts'
import { DeadLetterWriter } from './dead-letter-writer.ts'
import { Deletion } from './deletion.ts'
import { Dispatcher } from './dispatcher.ts'
import { type Lease, Leases, type Taken } from './leases.ts'
import { type Append, MemoryWait } from './memory-wait.ts'
import { type DeathReason, expiryOf, type QueueParts } from './queue-parts.ts'
import { Reservation } from './reservation.ts'
import { Upkeep } from './upkeep.ts'

const UNLIMITED_CREDIT = 2 ** 40
/** Shorter than the timeout of the review that waits for it. */
const CREDIT_TIMEOUT_MS = CALL_TIMEOUT_MS / 3

export interface QueueHost {
  readonly broker: ExchangeDeps
  readonly usage: Usage
  readonly topology: TopologyClient
  queueOf(stored: StoredQueue): LiveQueue
}

export function homeOf({ view }: ExchangeDeps, { node, resource }: StoredQueue): number | undefined {
  return node?.nodeId ?? view.image.topics.get(resource)?.partitions[0]?.leader
}

export class LiveQueue implements QueueParts {
  readonly broker: ExchangeDeps
  readonly stored: StoredQueue
  readonly options: QueueOptions
  readonly subject: TaskSubject
  readonly signal: AbortSignal
  readonly store: Store
  readonly dispatcher: Dispatcher
  readonly deletion: Deletion
  readonly #deadLetters: DeadLetterWriter
  readonly #abort = new AbortController()
  /** The consumers have their own worker, so that their long poll does not delay `get` and the upkeep. */
  readonly #consumerLeases: Leases
  readonly #leases: Leases
  readonly #consumerReservation: Reservation
  readonly #getReservation: Reservation
  /** The ready messages at the last count for a `get`, adjusted by this node's gets and publishes since. */
  #getCount = 0
  /** Undefined for a durable queue. */
  readonly #memoryWait: MemoryWait | undefined
  readonly #appends = new Batcher<Append, void>((appends) => this.#write(appends))
  /** The dead letters for a durable queue do not wait behind publishers, whom a full disk blocks. */
  readonly #letterAppends = new Batcher<Append, void>((appends) => this.#write(appends, true))
  readonly #reviews = new Batcher<boolean, QueueHomeResponse>((uses) =>
    this.#callHome({ $case: 'review', value: { isUse: uses.includes(true) } }),
  )
  readonly #recoveries = new Batcher<undefined, void>(async () => {
    // After that time, the leases have expired anyway.
    await this.#callHome({ $case: 'recover', value: this.broker.view.image.version }, LEASE_MS).catch(() => {})
  })
  #upkeep: Upkeep | undefined
  #isDeleted = false

  constructor(host: QueueHost, stored: StoredQueue) {
    const { broker } = host
    const { signal } = this.#abort
    this.#deadLetters = new DeadLetterWriter(host, this)
    this.broker = broker
    this.stored = stored
    this.signal = signal
    this.deletion = new Deletion(broker, host.topology, stored)
    this.options = queueOptionsOf(argumentsOf(stored))
    this.subject = { name: titleOf('queue', stored), topic: stored.resource, isCurrent: () => !signal.aborted }
    if (stored.node === undefined) this.store = new DurableStore(broker, stored, signal)
    else if (stored.node.nodeId === broker.config.nodeId)
      this.store = new MemoryStore(broker, host.usage, stored.resource, this.options, signal)
    else this.store = remoteStore(broker, (call, retryMs) => this.#callHome(call, retryMs))
    this.#memoryWait = stored.node && new MemoryWait(this, this.store)
    const leaderEpoch = (): number | undefined => broker.view.image.topics.get(stored.resource)?.partitions[0]?.leaderEpoch
    // A requeued message must precede the reserved ones.
    const parts = { broker, store: this.store, signal, leaderEpoch, onReturn: (): void => void this.endReservations() }
    this.#leases = new Leases(parts)
    this.#consumerLeases = new Leases(parts)
    const { group } = queueNameOf(stored.resource)
    // A length limit needs a count for each publish, and an urgent message must not wait behind reserved ones.
    const mayReserve = stored.node === undefined && !Number.isFinite(this.options.lengthMax) && this.options.priorityMax === 0
    const isAllowed = (): boolean => mayReserve && broker.isUpToDate() && !groupConfigOf(broker.view.image, group).paused
    this.#getReservation = new Reservation({ runtime: broker.runtime, leases: this.#leases, isAllowed })
    this.#consumerReservation = new Reservation({ runtime: broker.runtime, leases: this.#consumerLeases, isAllowed })
    this.dispatcher = new Dispatcher(this, this.#consumerLeases, this.#consumerReservation)
  }

  /** Undefined unless this node is the home. */
  get upkeep(): Upkeep | undefined {
    if (!this.signal.aborted && homeOf(this.broker, this.stored) === this.broker.config.nodeId)
      this.#upkeep ??= new Upkeep(this, this.store as HomeStore, this.#leases)
    else {
      this.#upkeep?.close()
      this.#upkeep = undefined
    }
    return this.#upkeep
  }

  /** Published messages are stored in the order of the calls, and so are dead letters. */
  append(message: QueuedMessage, done: Append['done'], isDeadLetter = false): void {
    const append = { message, isDeadLetter, done }
    this.#memoryWait?.enqueued(append)
    const batcher = isDeadLetter && this.stored.node === undefined ? this.#letterAppends : this.#appends
    void batcher.add(append, memoryOf(message))
  }

  /** Counts the ready messages. `isUse` restarts the period of `x-expires`. */
  async count(isUse = false): Promise<number> {
    const { count } = await this.#reviews.add(isUse)
    if (isUse && this.deletion.mayBePending('expired')) await this.deletion.cancel('expired')
    this.signal.throwIfAborted()
    if (count === 0 || this.dispatcher.credit === 0) return count
    await this.dispatcher.catchUp()
    return (await this.#reviews.add(false)).count
  }

  async isEmpty(): Promise<boolean> {
    return (await this.#callHome({ $case: 'remaining', value: true })).count === 0
  }

  /** Resolves when the messages of failed nodes and of reservations are ready again, because they must precede newer ones. Never rejects. */
  recover(): Promise<void> {
    return this.#recoveries.add(undefined)
  }

  /** Resolves when this node has released the messages that it has reserved. Never rejects. */
  async endReservations(): Promise<void> {
    await Promise.all([this.#getReservation.end(), this.#consumerReservation.end()])
  }

  /** Has the home apply the TTL and the length limit now. If that fails, its next tick applies them. */
  reviewSoon(): void {
    void this.#reviews.add(false)
  }

  /** Takes the next message, and counts the others. Unless the message is reserved, `flush` must first complete the caller's settlements. */
  async get(flush: () => Promise<void>): Promise<{ readonly taken: Taken; readonly count: number } | undefined> {
    const { router, time } = this.broker
    for (let isCounted = false; ;) {
      let [taken] = this.#getReservation.takeReserved(1)
      if (taken === undefined) {
        if (!isCounted) this.#getCount = await flush().then(() => this.count(true))
        if (!isCounted && this.#getCount === 0) return undefined
        isCounted = true
        ;[taken] = await router.retry({ access: NODE_ACCESS }, router.failoverMs, () => this.#getReservation.take(1))
      }
      if (taken === undefined) return undefined
      this.#getCount = Math.max(0, this.#getCount - 1)
      if (expiryOf(this.options, taken) > time.now()) return { taken, count: this.#getCount }
      await this.drop(taken.lease, taken.message, 'expired')
    }
  }

  drop(lease: Lease, message: QueuedMessage | undefined, reason: DeathReason): Promise<void> {
    return this.#deadLetters.drop(lease, message, reason)
  }

  async credit(): Promise<number> {
    const { view, router } = this.broker
    const nodeIds = new Set(consumersOf(view.image, this.stored.resource).flatMap(({ node }) => node?.nodeId ?? []))
    const call = this.#routed({ $case: 'credit', value: true })
    const responses = await Promise.allSettled(Array.from(nodeIds, (nodeId) => router.toNode(this.#caller, nodeId, call)))
    return responses.reduce((sum, response) => sum + (response.status === 'fulfilled' ? response.value.count : 0), 0)
  }

  /** Runs a call on this node, which must be the home unless the call is `credit` or `departures`. */
  async serve({ $case, value }: HomeCall): Promise<QueueHomeResponse> {
    if ($case === 'credit') return { count: Math.min(this.dispatcher.credit, UNLIMITED_CREDIT), leased: [] }
    if ($case === 'departures') return this.deletion.awaitDepartures().then(() => ({ count: 0, leased: [] }))
    const { upkeep, store } = this
    if (upkeep === undefined) throw new TidemarkError('NOT_LEADER', `this node is not the home of ${this.subject.name}`)
    if ($case === 'review') {
      if (value.isUse) upkeep.touch()
      const count = await upkeep.review()
      // The period must not be used up before the client gets its response.
      if (value.isUse) upkeep.touch()
      return { count, leased: [] }
    }
    if ($case === 'count') return { count: await (store as HomeStore).countReady(), leased: [] }
    if ($case === 'remaining') return { count: await this.#countRemaining(upkeep), leased: [] }
    if ($case === 'recover') {
      await upkeep.recover(value)
      if (store instanceof DurableStore) await store.awaitReservations()
      return { count: 0, leased: [] }
    }
    if (!(store instanceof MemoryStore)) throw invalidRequest(`${this.subject.name} is not temporary`)
    if ($case === 'append') return { count: store.appendOnce(value.nodeId, value.appendId, value.messages), leased: [] }
    if ($case === 'work') return { count: 0, leased: await store.work(value) }
    await store.purge()
    return { count: 0, leased: [] }
  }

  reviewLeader(): void {
    this.#consumerLeases.reviewLeader()
  }

  tick(nowMs: number): void {
    this.#leases.extendDue(nowMs)
    this.#consumerLeases.extendDue(nowMs)
    if (this.store instanceof MemoryStore) this.store.expireLeases()
    const { upkeep } = this
    void upkeep?.tick()
    void this.#deadLetters.tick(upkeep && (this.store as HomeStore))
  }

  /** Without a reason, the queue was deleted. */
  close(reason?: TidemarkError): void {
    this.#isDeleted = reason === undefined
    this.#upkeep?.close()
    this.#abort.abort(reason ?? new TidemarkError('UNKNOWN_TOPIC', `no ${this.subject.name}`))
  }

  /** A message that waits for its dead letter keeps the queue from being empty. */
  async #countRemaining(upkeep: Upkeep): Promise<number> {
    const count = await upkeep.countRemaining()
    if (count > 0 || this.options.deadLetterExchange === undefined) return count
    return (await (this.store as HomeStore).peekDead(0, 1)).length
  }

  async #write(batch: readonly Append[], areDeadLetters = false): Promise<void> {
    const appends = this.#memoryWait?.started(batch) ?? batch
    const { ttlMs, lengthMax, rejectsPublish, deadLetterExchange } = this.options
    const messages = appends.map(({ message }) => message)
    let results: AppendResult[]
    try {
      const room = rejectsPublish ? Math.max(0, await this.#roomFor(messages.length)) : messages.length
      results = await (this.#memoryWait?.append(appends.slice(0, room)) ?? this.store.append(messages.slice(0, room), areDeadLetters))
    } catch (error) {
      results = messages.map(() => TidemarkError.from(error))
    }
    // The home may have seen a deletion first. The messages then count as deleted with the queue.
    if (!this.signal.aborted && results.some((result) => result instanceof TidemarkError)) await this.broker.catchUp.sync()
    this.#getCount += messages.filter(({ delayMs }, at) => results[at] === 'stored' && delayMs === 0).length
    const kept = this.deletion.mayBePending('empty') ? await this.#keepMessages() : 'stored'
    for (const [at, { done }] of appends.entries()) done(kept !== 'stored' || this.#isDeleted ? kept : (results[at] ?? 'full'))
    const mayExpire = deadLetterExchange !== undefined && messages.some((message) => Number.isFinite(message.ttlMs ?? ttlMs))
    if (mayExpire || (Number.isFinite(lengthMax) && !rejectsPublish)) this.reviewSoon()
  }

  /** Must precede the confirmation of stored messages. They are refused if the queue was deleted as empty. Never rejects. */
  #keepMessages(): Promise<AppendResult> {
    return this.deletion.cancel('empty').then(
      (exists) => (exists ? 'stored' : 'full'),
      (error: unknown) => TidemarkError.from(error),
    )
  }

  /** The number of messages that the length limit admits. Asks the consumers only if the queue itself has less room than `wanted`. */
  async #roomFor(wanted: number): Promise<number> {
    // A review could wait for a dead letter that is behind this batch, so count without one.
    const room = this.options.lengthMax - (await this.#callHome({ $case: 'count', value: true })).count
    return room >= wanted ? room : room + (await this.credit())
  }

  async #callHome(call: HomeCall, retryMs = 2 * this.broker.router.failoverMs): Promise<QueueHomeResponse> {
    const { router } = this.broker
    const { resource, id, node } = this.stored
    const [caller, routed] = [this.#caller, this.#routed(call)]
    try {
      if (node === undefined) return await router.toLeader(caller, { topic: resource, topicId: id, partition: 0 }, { ...routed, retryMs })
      return await router.retry(caller, retryMs, () => router.toNode(caller, node.nodeId, routed))
    } catch (error) {
      this.signal.throwIfAborted()
      throw error
    }
  }

  get #caller(): Caller {
    return { access: NODE_ACCESS, signal: this.signal }
  }

  #routed(call: HomeCall): RoutedCall<QueueHomeResponse> {
    const { resource, id } = this.stored
    return {
      kind: 'idempotent',
      timeoutMs: call.$case === 'credit' ? CREDIT_TIMEOUT_MS : CALL_TIMEOUT_MS,
      local: () => this.serve(call),
      remote: (node) => node.call('ExchangeNodes/CallQueueHome', { resource, id, call }),
    }
  }
}
