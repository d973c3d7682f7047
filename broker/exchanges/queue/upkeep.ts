/** The work of a queue's home node, which needs no connection: TTL, `drop-head`, `x-expires`, and the leases of failed nodes. */
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import { sleep } from '../../../protocol/retry.ts'
import type { Timer } from '../../../runtime/runtime.ts'
import { Batcher } from '../../limits/batcher.ts'
import type { Partition } from '../../partitions/partition.ts'
import { isFencedWorker } from '../../queues/exchange-workers.ts'
import { type HomeStore, WORK_MESSAGES_MAX } from '../stores/store.ts'
import type { Leases } from './leases.ts'
import { EXPIRY_GRACE_MS, expiryOf, type QueueParts } from './queue-parts.ts'

/** The time that waiting consumers have to take a message before it counts as excess. */
const CONSUMER_GRACE_MS = 100
/** The review interval of a durable queue in which only the `expiration` property can discard a message. */
const PLAIN_REVIEW_MS = 60_000
/** A longer review continues in the background, because a client may be waiting for its count. */
const REVIEW_MAX_MS = 1000

/** What must precede the deletion of an expired queue with a dead-letter exchange. Later messages cannot delay it. */
interface Expiry {
  /** The messages whose TTL has ended by this cluster time must be dead-lettered. */
  readonly dueMs: number
  /** The log must be visible up to this offset. */
  readonly endOffset: number
  isComplete: boolean
}

export class Upkeep {
  readonly #queue: QueueParts
  readonly #store: HomeStore
  readonly #leases: Leases
  readonly #reviews = new Batcher<undefined, number>(async () => {
    const count = await this.#review()
    if (this.#isUnused && !this.isExpired) await this.#checkExpiry(count)
    return count
  })
  #timer: Timer | undefined
  #usedAtMs: number
  #reviewedAtMs: number
  /** The nodes at the last recovery. */
  #nodes: MetadataImage['nodes'] | undefined
  #expiry: Expiry | undefined
  #isTicking = false
  #isClosed = false

  constructor(queue: QueueParts, store: HomeStore, leases: Leases) {
    this.#queue = queue
    this.#store = store
    this.#leases = leases
    this.#usedAtMs = this.#reviewedAtMs = this.#nowMs
  }

  /** Whether the period of `x-expires` is over, and the dead letters that were due at its end are written. */
  get isExpired(): boolean {
    return this.#isUnused && (this.#queue.options.deadLetterExchange === undefined || this.#expiry?.isComplete === true)
  }

  /** Restarts the period of `x-expires`. */
  touch(): void {
    this.#usedAtMs = this.#nowMs
    this.#expiry = undefined
  }

  /** Removes the expired and the excess messages, and counts the ready ones. */
  review(): Promise<number> {
    return this.#reviews.add(undefined)
  }

  /** Also counts the records that are not visible yet, because an open transaction or a failover can hide confirmed messages. */
  async countRemaining(): Promise<number> {
    // The count stays valid only if this leader has the announcement of the deletion, and therefore refuses writes.
    await this.#queue.broker.catchUp.requireSync()
    const partition = this.#partition
    partition?.checkLeadership(undefined)
    const hiddenCount = partition === undefined ? 0 : partition.log.logEndOffset - partition.stableOffset
    return hiddenCount + (await this.review())
  }

  /** Finds the work that no node has announced, such as the records of other protocols. Never rejects. */
  async tick(): Promise<void> {
    if (this.#isTicking) return
    const { broker, options, stored, subject } = this.#queue
    const isWatched =
      stored.node !== undefined || options.deadLetterExchange !== undefined || Number.isFinite(Math.min(options.ttlMs, options.lengthMax))
    this.#isTicking = true
    try {
      await this.recover()
      const isDue = (isWatched || this.#nowMs - this.#reviewedAtMs > PLAIN_REVIEW_MS) && !this.#store.isDrained
      if (isDue || (this.#isUnused && !this.isExpired)) await this.review()
      broker.failingTasks.succeeded('exchange-queues', subject.name)
    } catch (error) {
      broker.failingTasks.failed('exchange-queues', { ...subject, isCurrent: () => !this.#isClosed }, error)
    }
    this.#isTicking = false
  }

  close(): void {
    this.#isClosed = true
    this.#timer?.cancel()
  }

  /** Requeues the messages that failed nodes held. */
  async recover(metadataVersion = 0): Promise<void> {
    const { view, catchUp } = this.#queue.broker
    if (view.image.nodes === this.#nodes && view.image.version >= metadataVersion) return
    await catchUp.requireSync()
    const { nodes } = view.image
    await this.#store.recover((worker) => isFencedWorker(view.image, worker))
    this.#nodes = nodes
  }

  async #review(): Promise<number> {
    const { options, broker } = this.#queue
    // A client that reconnects after a restart would otherwise find messages missing. The next tick repeats and reports a failure.
    if (this.#queue.stored.node === undefined) await this.recover().catch(() => {})
    this.#reviewedAtMs = this.#nowMs
    let count = await this.#store.countReady()
    if (count > 0 && (await this.#expire())) count = await this.#store.countReady()
    if (options.rejectsPublish || count <= options.lengthMax) return count
    let { lengthMax } = options
    if (this.#hasConsumers) {
      await sleep(CONSUMER_GRACE_MS, broker.runtime.timers)
      // A message that a consumer has credit for is not excess, however long its lease takes.
      lengthMax += await this.#queue.credit()
      count = Math.min(count, await this.#store.countReady())
    }
    while (count > lengthMax) {
      const excess = await this.#leases.take(count - lengthMax)
      if (excess.length === 0) break
      await Promise.all(excess.map(({ lease, message }) => this.#queue.drop(lease, message, 'maxlen')))
      count = Math.min(count - excess.length, await this.#store.countReady())
    }
    return count
  }

  /** Runs between reviews, when this node holds no message for them. */
  async #checkExpiry(readyCount: number): Promise<void> {
    const { options, broker } = this.#queue
    const partition = this.#partition
    this.#expiry ??= { dueMs: broker.time.now(), endOffset: partition?.log.logEndOffset ?? 0, isComplete: false }
    const expiry = this.#expiry
    if ((partition?.stableOffset ?? 0) < expiry.endOffset || (readyCount > options.lengthMax && !options.rejectsPublish)) return
    // Any held message may be a dead letter that has failed, or that another node, such as the previous home, is writing.
    if ((await this.#store.countHeld()) > 0) return
    if ((await this.#store.peek(1)).length > 0) {
      // A peek returns the oldest message, which is not the head if it was requeued at the back.
      const [head] = await this.#leases.take(1)
      if (head === undefined) return
      if (expiryOf(options, head) <= expiry.dueMs) return this.#queue.drop(head.lease, head.message, 'expired')
      await this.#leases.settle(head.lease, 'release')
    }
    expiry.isComplete = true
  }

  /** As in RabbitMQ, messages expire only at the head of the queue. Returns whether any did. */
  async #expire(): Promise<boolean> {
    const { options, broker } = this.#queue
    for (let max = 1; ; max = Math.min(8 * max, WORK_MESSAGES_MAX)) {
      const expiries = (await this.#store.peek(max)).map((entry) => expiryOf(options, entry))
      const cutoffMs = broker.time.now() - (this.#hasConsumers ? EXPIRY_GRACE_MS : 0)
      const dueCount = [...expiries, Number.POSITIVE_INFINITY].findIndex((expiryMs) => expiryMs > cutoffMs)
      const isLate = max > 1 && this.#nowMs - this.#reviewedAtMs > REVIEW_MAX_MS
      if (dueCount === 0 || isLate) {
        this.#reviewAfter((expiries[0] ?? Number.POSITIVE_INFINITY) - cutoffMs)
        return max > 1
      }
      const batch = await this.#leases.take(dueCount)
      // The group is paused, or a consumer was faster.
      if (batch.length === 0) return true
      await Promise.all(
        batch.map((taken) =>
          expiryOf(options, taken) <= cutoffMs
            ? this.#queue.drop(taken.lease, taken.message, 'expired')
            : this.#leases.settle(taken.lease, 'release'),
        ),
      )
      // The oldest message was requeued at the back, and expires when it reaches the head.
      if (batch.every((taken) => expiryOf(options, taken) > cutoffMs)) return true
    }
  }

  #reviewAfter(delayMs: number): void {
    this.#timer?.cancel()
    if (this.#isClosed || delayMs > PLAIN_REVIEW_MS) return
    // A later tick repeats and reports a failed review.
    this.#timer = this.#queue.broker.runtime.timers.after(Math.max(1, delayMs), () => void this.review().catch(() => {}))
  }

  get #isUnused(): boolean {
    return !this.#hasConsumers && this.#nowMs - this.#usedAtMs > this.#queue.options.expiresMs
  }

  /** Undefined for a temporary queue. */
  get #partition(): Partition | undefined {
    const { broker, stored } = this.#queue
    return stored.node === undefined ? broker.partitions.find(stored.resource, 0, undefined) : undefined
  }

  get #hasConsumers(): boolean {
    return this.#queue.broker.view.image.topology.consumers.has(this.#queue.stored.resource)
  }

  get #nowMs(): number {
    return this.#queue.broker.runtime.clock.monotonic()
  }
}
