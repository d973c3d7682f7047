/**
 * Writes the dead letters of one queue. A message is acknowledged only after its dead letter is stored. If the first attempt fails, its
 * lease passes to a holder that belongs to no node, and the queue's home repeats the write. No consumer can receive it meanwhile.
 */
import type { StoredQueue } from '../../../protocol/gen/tidemark/v1/topology.ts'
import type { Access } from '../../access/access.ts'
import { accessOfOwner, isOwnerDeleted } from '../../access/owner-access.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { DEAD_LETTER_HOLDER_PREFIX, isDeadLetterHolder } from '../../queues/exchange-workers.ts'
import { resourceOf } from '../names.ts'
import { route, routingKeysOf } from '../routing.ts'
import type { Usage } from '../services.ts'
import {
  type AppendResult,
  type DeadMessage,
  DEFER_MS,
  type HomeStore,
  NO_WORK,
  type QueuedMessage,
  WORK_MESSAGES_MAX,
} from '../stores/store.ts'
import type { TopologyClient } from '../topology-client.ts'
import { deadLetterOf } from './dead-letters.ts'
import type { Lease } from './leases.ts'
import type { DeathReason, QueueParts } from './queue-parts.ts'

const TASK = 'exchange-dead-letters'
/** A letter is routed only while fewer copies are being written, because it can reach any number of queues. */
const COPIES_MAX = 4000
/** Beyond this many remembered copies, a retry can duplicate a letter. */
const REACHED_MAX = 20_000

export interface DeadLetterHost {
  readonly usage: Usage
  readonly topology: TopologyClient
  queueOf(stored: StoredQueue): { append(message: QueuedMessage, done: (result: AppendResult) => void, isDeadLetter: true): void }
}

export class DeadLetterWriter {
  readonly #host: DeadLetterHost
  readonly #queue: QueueParts
  /** The ids of the queues that have a dead letter which others still lack, by the offset of its message. */
  readonly #reached = new Map<number, ReadonlySet<string>>()
  #reachedCount = 0
  /** Start the letters that wait for `COPIES_MAX`, oldest first. */
  readonly #unrouted = new Set<() => void>()
  #copyCount = 0
  #isHome = false
  #isRetrying = false
  /** Monotonic. */
  #retryAtMs = 0
  /** Where the current pass over the waiting messages continues. */
  #fromOffset = 0
  /** Whether a retry of that pass has failed. */
  #hasFailed = false

  constructor(host: DeadLetterHost, queue: QueueParts) {
    this.#host = host
    this.#queue = queue
  }

  /** See `QueueParts.drop`. */
  async drop(lease: Lease, message: QueuedMessage | undefined, reason: DeathReason): Promise<void> {
    if (this.#queue.signal.aborted) return
    try {
      if (message === undefined || this.#queue.options.deadLetterExchange === undefined) this.#host.usage.discarded++
      else await this.#write(lease.offset, message, reason)
    } catch {
      // The home reports the error if it persists.
      await lease.holder.settle(lease, 'defer', reason)
      if (!this.#hasFailed) this.#retryAtMs = 0
      return
    }
    await lease.holder.settle(lease, 'ack')
  }

  /** Must be called periodically, with the store if this node is the home. Never rejects. */
  async tick(store: HomeStore | undefined): Promise<void> {
    const { broker, options } = this.#queue
    const { clock } = broker.runtime
    this.#isHome = store !== undefined
    if (store === undefined) {
      this.#reached.clear()
      this.#reachedCount = 0
      return
    }
    if (options.deadLetterExchange === undefined || this.#isRetrying || clock.monotonic() < this.#retryAtMs) return
    this.#isRetrying = true
    try {
      while (await this.#retryNext(store));
    } catch (error) {
      this.#report(error)
    }
    this.#retryAtMs = clock.monotonic() + DEFER_MS
    this.#isRetrying = false
  }

  /** Retries one page of messages. Returns false at the end of a pass, and if a whole page has failed, which bounds the cost of an outage. */
  async #retryNext(store: HomeStore): Promise<boolean> {
    const { broker, subject } = this.#queue
    if (this.#fromOffset === 0) this.#hasFailed = false
    const page = store.isDrained ? [] : await store.peekDead(this.#fromOffset, WORK_MESSAGES_MAX)
    this.#fromOffset = (page.at(-1)?.offset ?? -1) + 1
    if (page.length === 0) {
      if (!this.#hasFailed) broker.failingTasks.succeeded(TASK, subject.name)
      return false
    }
    const held = page.filter(({ worker }) => isDeadLetterHolder(worker))
    const written = (await Promise.all(held.map((dead) => this.#retry(dead)))).flat()
    for (const [worker, own] of Map.groupBy(written, (dead) => dead.worker))
      await store.work({ ...NO_WORK, worker, settlements: own.map(({ offset, attempt }) => ({ offset, attempt, action: 'ack' })) })
    if (written.length > 0 || held.length === 0) return true
    if ((await store.peekDead(this.#fromOffset, 1)).length === 0) this.#fromOffset = 0
    return false
  }

  /** Returns the message if its dead letter is stored. */
  async #retry(dead: DeadMessage): Promise<DeadMessage[]> {
    try {
      await this.#write(dead.offset, dead.message, dead.worker.slice(DEAD_LETTER_HOLDER_PREFIX.length) as DeathReason)
      return [dead]
    } catch (error) {
      this.#hasFailed = true
      this.#report(error)
      return []
    }
  }

  #report(error: unknown): void {
    const { broker, subject, signal } = this.#queue
    broker.failingTasks.failed(TASK, { ...subject, isCurrent: () => this.#isHome && !signal.aborted }, error)
  }

  async #write(offset: number, message: QueuedMessage, reason: DeathReason): Promise<void> {
    await this.#host.topology.refresh()
    return new Promise((resolve) => {
      this.#unrouted.add(() => resolve(this.#store(offset, message, reason)))
      this.#routeNext()
    })
  }

  #routeNext(): void {
    for (const start of this.#unrouted) {
      if (this.#copyCount >= COPIES_MAX) return
      this.#unrouted.delete(start)
      start()
    }
  }

  async #store(offset: number, message: QueuedMessage, reason: DeathReason): Promise<void> {
    const { broker, stored, options } = this.#queue
    const { letter, headers } = deadLetterOf(this.#queue, message, reason, broker.time.now())
    const keys = routingKeysOf(letter.routingKey, headers)
    const routed = route(broker.view.image, stored.virtualHost, letter.exchange, keys, headers, this.#authorize(letter.exchange))
    const reached = new Set(this.#reached.get(offset))
    // A cycle without a rejection would never end.
    const targets = [...routed].filter(([target]) => !letter.path.includes(target.resource) && !reached.has(target.id))
    const appends = targets.map(async ([target, delayMs]) => {
      const result = await new Promise<AppendResult>((done) => this.#host.queueOf(target).append({ ...letter, delayMs }, done, true))
      if (result === 'stored') reached.add(target.id)
      return result
    })
    this.#copyCount += targets.length
    const results = await Promise.all(appends).finally(() => {
      this.#copyCount -= targets.length
      this.#routeNext()
    })
    let error = results.find((result) => typeof result !== 'string')
    if (options.keepsDeadLetters && (reached.size === 0 || results.includes('full')))
      error ??= invalidRequest('its dead-letter exchange routes to no queue, or to a full one')
    this.#remember(offset, error === undefined ? undefined : reached)
    if (error !== undefined) throw error
    this.#host.usage[reached.size > 0 ? 'deadLettered' : 'discarded']++
  }

  #remember(offset: number, reached: ReadonlySet<string> | undefined): void {
    this.#reachedCount -= this.#reached.get(offset)?.size ?? 0
    this.#reached.delete(offset)
    if (reached === undefined || reached.size === 0 || this.#reachedCount >= REACHED_MAX) return
    this.#reached.set(offset, reached)
    this.#reachedCount += reached.size
  }

  /** Returns the permissions of the queue's owner, who needs those of a publisher. */
  #authorize(exchange: string): Access {
    const { broker, stored } = this.#queue
    const owned = broker.view.image.topology.queues.get(stored.resource) ?? stored
    if (isOwnerDeleted(broker.guard, owned)) throw invalidRequest('its owner was deleted; declare the queue again as another user')
    const access = accessOfOwner(broker.guard, owned)
    access.check('read', 'topic', stored.resource)
    if (exchange !== '') access.check('write', 'topic', resourceOf(stored.virtualHost, exchange))
    return access
  }
}
