/** The unacknowledged deliveries of one channel. */
import type { Message } from '../message.ts'
import { ExchangeError } from '../operations/exchange-error.ts'
import { decodeProperties, encodeProperties } from '../operations/field-codec.ts'
import { deliveryBytesOf, releaseDelivery } from '../queue/delivery-memory.ts'
import type { Lease, Leases, Taken } from '../queue/leases.ts'
import type { LiveQueue } from '../queue/live-queue.ts'
import type { Delivery, Outcome } from '../session-types.ts'
import { type Action, LEASE_MS, type QueuedMessage, sizeOf } from '../stores/store.ts'
import type { Scope } from './scope.ts'

/** A lease is about to expire when its extension is this late. */
const EXTENSION_LATE_MS = (2 * LEASE_MS) / 3

export interface Unacked {
  readonly tag: number
  readonly queue: LiveQueue
  readonly lease: Lease
  /** When the next or the pending extension of the lease is due (monotonic). */
  extendAtMs: number
  /** Kept only if the queue has a dead-letter exchange. */
  readonly message: QueuedMessage | undefined
  /** Returns the credit to the consumer. */
  readonly onSettled: ((bytes: number) => void) | undefined
}

export class Deliveries {
  readonly #scope: Scope
  /** In the order of their tags. */
  #unacked = new Map<number, Unacked>()
  readonly #settling = new Map<Promise<unknown>, Leases>()
  #lastTag = 0
  /** True once a settlement may have been too late, so that its message can be redelivered. */
  hasLostSettlement = false

  constructor(scope: Scope) {
    this.#scope = scope
  }

  get queues(): LiveQueue[] {
    return Array.from(this.#unacked.values(), ({ queue }) => queue)
  }

  /** Returns a queue that will soon deliver a held message to another consumer. Must be called periodically. */
  findUnreachable(nowMs: number): LiveQueue | undefined {
    for (const unacked of this.#unacked.values()) {
      const { lease, queue } = unacked
      if (Number.isFinite(lease.extendAtMs)) unacked.extendAtMs = lease.extendAtMs
      if (nowMs - unacked.extendAtMs > EXTENSION_LATE_MS && !queue.signal.aborted) return queue
    }
    return undefined
  }

  /** Numbers and counts a delivery. */
  next(message: Message, isRedelivered = false): Delivery {
    this.#scope.flow.count('consumer_byte_rate', sizeOf(message))
    this.#scope.node.usage.delivered++
    return { tag: ++this.#lastTag, isRedelivered, message }
  }

  add(queue: LiveQueue, { lease, message, attempt }: Taken, noAck: boolean, onSettled?: Unacked['onSettled']): Delivery {
    const { isQuorum } = queue.options
    const delivery = this.next(isQuorum && attempt > 1 ? withDeliveryCount(message, attempt - 1) : message, attempt > 1)
    if (noAck) this.#track(lease, lease.holder.acknowledge(lease))
    else {
      const { tag } = delivery
      this.#scope.node.usage.retainedBytes += deliveryBytesOf(queue, message)
      const retained = queue.options.deadLetterExchange === undefined ? undefined : message
      this.#unacked.set(tag, { tag, queue, lease, extendAtMs: lease.extendAtMs, message: retained, onSettled })
    }
    return delivery
  }

  /** Removes the deliveries that a settlement names. The caller must settle or restore them. */
  select(tag: number, isMultiple: boolean): Unacked[] {
    const last = this.#unacked.get(tag)
    if (last === undefined && !(isMultiple && tag === 0)) throw new ExchangeError('PRECONDITION_FAILED', `unknown delivery tag ${tag}`)
    const selected: Unacked[] = []
    for (const unacked of isMultiple ? this.#unacked.values() : [last as Unacked]) {
      selected.push(unacked)
      this.#unacked.delete(unacked.tag)
      if (unacked === last) break
    }
    return selected
  }

  restore(selected: readonly Unacked[]): void {
    if (selected.length === 0) return
    this.#unacked = new Map([...this.#unacked.values(), ...selected].sort((a, b) => a.tag - b.tag).map((unacked) => [unacked.tag, unacked]))
  }

  /** `committed` is for a delivery that a transaction has acknowledged, and `abandon` for one whose channel has closed. */
  settle(unacked: Unacked, outcome: Outcome | 'committed' | 'abandon'): void {
    const { queue, lease, message } = unacked
    const isRequeued = outcome === 'requeue' || outcome === 'abandon'
    if (outcome === 'reject' || (isRequeued && lease.attempt > queue.options.redeliveriesMax)) {
      // The credit returns afterwards, so that a slow target slows the consumer.
      this.#track(
        lease,
        queue.drop(lease, message, outcome === 'reject' ? 'rejected' : 'delivery_limit').then(() => this.#release(unacked)),
      )
      return
    }
    if (outcome === 'committed') lease.holder.forget(lease)
    else this.#track(lease, isRequeued ? lease.holder.settle(lease, requeueActionOf(unacked, outcome)) : lease.holder.acknowledge(lease))
    this.#release(unacked)
  }

  requeueAll(outcome: 'requeue' | 'abandon'): void {
    for (const unacked of this.select(0, true)) this.settle(unacked, outcome)
  }

  /** Resolves when the settlements so far are stored, or have failed. */
  async flush(): Promise<void> {
    for (const holder of this.#settling.values()) holder.flush()
    await Promise.all(this.#settling.keys())
  }

  #release({ queue, message, onSettled }: Unacked): void {
    const bytes = deliveryBytesOf(queue, message)
    releaseDelivery(this.#scope.node, bytes)
    onSettled?.(bytes)
  }

  #track({ holder }: Lease, settled: Promise<unknown>): void {
    if (this.#settling.has(settled)) return
    this.#settling.set(settled, holder)
    void settled.then((isStored) => {
      this.#settling.delete(settled)
      if (isStored === false) this.hasLostSettlement = true
    })
  }
}

/** As in RabbitMQ, the messages of a closed channel keep their place in a queue whose delivery limit is disabled. */
function requeueActionOf({ queue, lease }: Unacked, outcome: 'requeue' | 'abandon'): Action {
  const { headRedeliveriesMax } = queue.options
  return lease.attempt > headRedeliveriesMax && (outcome === 'requeue' || headRedeliveriesMax > 0) ? 'requeue-at-back' : 'requeue'
}

function withDeliveryCount(message: Message, count: number): Message {
  const properties = decodeProperties(message.properties)
  const headers = new Map(properties.headers).set('x-delivery-count', { type: 'l', value: BigInt(count) })
  return { ...message, properties: encodeProperties({ ...properties, headers }) }
}
