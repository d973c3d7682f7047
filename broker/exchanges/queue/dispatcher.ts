/** Serves this node's consumers of one queue: leases as many messages as they can take together, and delivers them round-robin. */
import { consumersOf } from '../../../controller/metadata/topology-lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { backoffMs, sleep } from '../../../protocol/retry.ts'
import { nextTurn } from '../../../runtime/turns.ts'
import type { Leases, Taken } from './leases.ts'
import { EXPIRY_GRACE_MS, expiryOf, type QueueParts } from './queue-parts.ts'
import type { Reservation } from './reservation.ts'

const POLL_MS = 5000
const END_POLL_RETRY_MS = 100

export interface Consumer {
  readonly id: string
  /** The number of further messages that its prefetch limits and the node's memory allow. */
  credit(): number
  /** False while its connection is congested or over its quota. */
  isReady(): boolean
  deliver(taken: Taken): void
  /** Without an error, the queue was deleted. */
  end(error?: unknown): void
}

export class Dispatcher {
  readonly #queue: QueueParts
  readonly #leases: Leases
  readonly #reservation: Reservation
  /** In the order of their next turns. */
  readonly #consumers = new Set<Consumer>()
  readonly #waiting: (() => void)[] = []
  /** The single active consumer, which can be on another node. */
  #activeId: string | undefined
  #isRunning = false
  #isPolling = false
  /** Since when consumers have had credit without interruption. A later message is delivered even if its TTL is 0. */
  #waitingSinceMs: number | undefined

  constructor(queue: QueueParts, leases: Leases, reservation: Reservation) {
    this.#queue = queue
    this.#leases = leases
    this.#reservation = reservation
    queue.signal.addEventListener('abort', () => this.#endAll())
  }

  get credit(): number {
    return this.#ready().reduce((sum, consumer) => sum + consumer.credit(), 0)
  }

  add(consumer: Consumer): void {
    this.#consumers.add(consumer)
    if (this.#queue.signal.aborted) this.#endAll()
    else this.applyConsumers()
  }

  remove(consumer: Consumer): void {
    this.#consumers.delete(consumer)
  }

  /** Follows the consumers in the metadata. */
  applyConsumers(): void {
    const { broker, stored, options } = this.#queue
    const { image } = broker.view
    for (const consumer of this.#consumers) if (image.topology.consumers.get(stored.resource)?.has(consumer.id) !== true) consumer.end()
    if (options.hasSingleConsumer) this.#activeId = consumersOf(image, stored.resource).sort((a, b) => a.rank - b.rank)[0]?.id
    this.wake()
  }

  /** Must be called when a consumer may have gained credit or become ready. */
  wake(): void {
    if (this.#isRunning || this.#consumers.size === 0) return
    this.#isRunning = true
    // The acknowledgements that were received together share the next request.
    queueMicrotask(() => void this.#run())
  }

  /** Resolves when the consumers have had a turn at the ready messages, and no request is pending for a removed consumer. */
  async catchUp(): Promise<void> {
    if (!this.#isRunning) return
    const endPoll = (): void => {
      if (this.#isPolling) this.#leases.endPoll()
    }
    const isFirst = this.#waiting.length === 0
    if (isFirst) endPoll()
    // That request can overtake the poll.
    const timer = isFirst ? this.#queue.broker.runtime.timers.every(END_POLL_RETRY_MS, endPoll) : undefined
    await new Promise<void>((resolve) => this.#waiting.push(resolve))
    timer?.cancel()
  }

  async #run(): Promise<void> {
    const { timers, random } = this.#queue.broker.runtime
    for (let failures = 0; this.credit > 0;) {
      const waiting = this.#waiting.splice(0)
      this.#isPolling = waiting.length === 0
      try {
        await this.#serve(this.#isPolling ? POLL_MS : 0)
        failures = 0
      } catch (caught) {
        const { retriable, code } = TidemarkError.from(caught)
        // The metadata will report a deletion.
        if (!retriable && !code.startsWith('UNKNOWN_TOPIC')) this.#endAll(caught)
        await sleep(backoffMs(++failures, random), timers)
      }
      this.#isPolling = false
      for (const resolve of waiting) resolve()
      // A queue in memory responds without I/O, and would block the node.
      if (this.#queue.stored.node !== undefined) await nextTurn(timers)
    }
    this.#isRunning = false
    this.#waitingSinceMs = undefined
    for (const resolve of this.#waiting.splice(0)) resolve()
  }

  async #serve(waitMs: number): Promise<void> {
    const { broker, options } = this.#queue
    const startedMs = Math.floor(broker.time.now())
    this.#waitingSinceMs ??= startedMs
    const cutoffMs = Math.max(this.#waitingSinceMs, startedMs - EXPIRY_GRACE_MS)
    const batch = await this.#reservation.take(this.credit, waitMs, () => this.#consumers.size > 0)
    // A consumer whose connection becomes congested still gets its part of this batch.
    const turns = new Set(this.#ready())
    const [settling, released] = [new Set<Promise<unknown>>(), new Set<Promise<unknown>>()]
    for (const taken of batch) {
      const isExpired = expiryOf(options, taken) < (taken.attempt > 1 ? broker.time.now() : cutoffMs)
      if (isExpired) settling.add(this.#queue.drop(taken.lease, taken.message, 'expired'))
      else if (!this.#deliver(turns, taken)) released.add(this.#leases.settle(taken.lease, 'release'))
    }
    // The reserved messages must not overtake the released ones.
    if (released.size > 0) released.add(this.#reservation.end())
    if (settling.size + released.size > 0) await Promise.all(settling.union(released))
  }

  #deliver(turns: Set<Consumer>, taken: Taken): boolean {
    for (const consumer of turns) {
      turns.delete(consumer)
      if (consumer.credit() === 0 || !this.#consumers.delete(consumer)) continue
      this.#consumers.add(consumer)
      turns.add(consumer)
      consumer.deliver(taken)
      return true
    }
    return false
  }

  #ready(): Consumer[] {
    return [...this.#consumers].filter((consumer) => (this.#activeId ?? consumer.id) === consumer.id && consumer.isReady())
  }

  #endAll(error?: unknown): void {
    for (const consumer of this.#consumers) consumer.end(error)
    this.#consumers.clear()
  }
}
