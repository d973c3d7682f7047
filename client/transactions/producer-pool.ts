/** A bounded pool of transactional producers. Each runs one transaction at a time, and is allocated from the cluster on demand. */
import { untilAborted } from '../../protocol/retry.ts'
import { LIBRARY_PRODUCER_EXPIRY_MS, TRANSACTION_EPOCH_MAX } from '../../protocol/transactions/limits.ts'
import type { ClusterClient } from '../cluster-client.ts'
import type { TransactionIdentity } from './enlistment.ts'

/** The maximum number of transactions of one client that are being written or committed. Further ones wait in FIFO order. */
export const PRODUCERS_MAX = 64

/** A producer that has been idle for this long is discarded, well before the coordinator forgets it. */
const IDLE_MAX_MS = LIBRARY_PRODUCER_EXPIRY_MS / 2

export interface TransactionalProducer extends TransactionIdentity {
  /** The node that was the coordinator at the last response. */
  readonly coordinatorId: number
}

export class ProducerPool {
  readonly #client: ClusterClient
  /** The most recently used producer is last. */
  readonly #idle: { readonly producer: TransactionalProducer; readonly sinceMs: number }[] = []
  readonly #waiters = new Set<() => void>()
  #usedCount = 0

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /** Returns a producer for one transaction. The caller must call `release` once, unless this rejects. */
  async acquire(signal: AbortSignal): Promise<TransactionalProducer> {
    if (this.#usedCount < PRODUCERS_MAX) this.#usedCount++
    else await this.#waitForSlot(signal)
    const idle = this.#idle.pop()
    if (idle !== undefined && this.#client.runtime.clock.monotonic() - idle.sinceMs < IDLE_MAX_MS) return idle.producer
    this.discardIdle()
    try {
      return await this.#client.call('initTransactions', { timeoutMs: 0 }, { signal, isRepeatable: true })
    } catch (error) {
      this.release(undefined)
      throw error
    }
  }

  /** Frees a slot. `next` is the producer with the epoch of its next transaction, or undefined if it must not be used again. */
  release(next: TransactionalProducer | undefined): void {
    if (next !== undefined && next.epoch <= TRANSACTION_EPOCH_MAX)
      this.#idle.push({ producer: next, sinceMs: this.#client.runtime.clock.monotonic() })
    const [waiter] = this.#waiters
    if (waiter === undefined) this.#usedCount--
    else {
      this.#waiters.delete(waiter)
      waiter()
    }
  }

  discardIdle(): void {
    this.#idle.length = 0
  }

  async #waitForSlot(signal: AbortSignal): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#waiters.add(resolve)
    try {
      await untilAborted(promise, signal)
    } catch (error) {
      // If the slot was granted in the meantime, pass it to the next waiter.
      if (!this.#waiters.delete(resolve)) this.release(undefined)
      throw error
    }
  }
}
