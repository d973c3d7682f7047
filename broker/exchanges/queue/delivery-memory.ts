/** The node's memory for unacknowledged deliveries, and one consumer's part of it. */
import { messageBytesMax } from '../services.ts'
import { memoryOf, type QueuedMessage } from '../stores/store.ts'
import type { LiveQueue, QueueHost } from './live-queue.ts'

/** A delivery and its lease, with room for their tables to grow. With its job, which the queue engine counts, a delivery takes 450 bytes. */
const DELIVERY_BYTES = 384
/** What each consumer may hold while others have used up the limit, until the node holds twice the limit. */
const RESERVE_BYTES = 128 * 1024

/** The node keeps the message only if it may become a dead letter. */
export function deliveryBytesOf({ options }: LiveQueue, message: QueuedMessage | undefined): number {
  return DELIVERY_BYTES + (message === undefined || options.deadLetterExchange === undefined ? 0 : memoryOf(message))
}

export function isReserveFull({ usage, broker }: QueueHost): boolean {
  return usage.retainedBytes >= 2 * messageBytesMax(broker)
}

/** Wakes every consumer that the freed memory may serve. */
export function releaseDelivery(host: QueueHost, bytes: number): void {
  const { usage } = host
  const waitsForReserve = usage.memoryWaiters.size > 0 && isReserveFull(host)
  usage.retainedBytes -= bytes
  if (usage.memoryWaiters.size === 0) return
  if (waitsForReserve ? !isReserveFull(host) : usage.retainedBytes < messageBytesMax(host.broker)) {
    for (const wake of usage.memoryWaiters) wake()
    usage.memoryWaiters.clear()
  }
}

export class ConsumerMemory {
  /** The consumer's unacknowledged deliveries. */
  count = 0
  bytes = 0
  readonly #host: QueueHost
  readonly #wake: () => void

  constructor(host: QueueHost, wake: () => void) {
    this.#host = host
    this.#wake = wake
  }

  /** About how many further deliveries fit. If none does, `wake` is called when that changes. A consumer can always hold one. */
  credit(): number {
    const maxBytes = messageBytesMax(this.#host.broker)
    const { retainedBytes, memoryWaiters } = this.#host.usage
    const freeBytes = Math.max(maxBytes - retainedBytes, Math.min(RESERVE_BYTES - this.bytes, 2 * maxBytes - retainedBytes))
    if (this.count > 0 && freeBytes <= 0) {
      memoryWaiters.add(this.#wake)
      return 0
    }
    this.stopWaiting()
    return Math.max(1, Math.ceil(freeBytes / (this.count === 0 ? DELIVERY_BYTES : this.bytes / this.count)))
  }

  stopWaiting(): void {
    this.#host.usage.memoryWaiters.delete(this.#wake)
  }
}
