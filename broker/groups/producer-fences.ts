/**
 * Rejects requests that would stage offsets for a transaction that has ended. No I/O.
 *
 * The fences are kept only in memory. Offsets that are staged late after a failover stay pending until an inquiry resolves them.
 */
import { isLaterTransaction } from '../../protocol/records/control-batch.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { type Marker, markerEffect } from '../transactions/markers.ts'
import { StaleConnectionError } from '../transactions/stale-connection.ts'
import type { TransactionId } from './transactional-offsets.ts'

/** The number of fences in one generation. A node keeps two generations, and so forgets the least recently used fences. */
const GENERATION_SIZE = 20_000

/** What this node knows about one producer's transactions in one group. */
export class ProducerFence {
  #lastMarker: Marker | undefined
  /** The newest Kafka connection that has staged offsets, and the producer epoch in which it did. */
  #newest = { epoch: -1, connection: 0 }

  noteMarker(marker: Marker): void {
    if (this.#lastMarker === undefined || markerEffect(marker, this.#lastMarker) === 'ignore') this.#lastMarker = marker
  }

  /** Throws if a marker has ended the transaction, or if `pending` belongs to a later one. */
  checkOpen(transaction: TransactionId, pending: Omit<TransactionId, 'producerId'> | undefined): void {
    const { producerId, epoch, number } = transaction
    const marker = this.#lastMarker
    const currentEpoch = Math.max(marker?.nextEpoch ?? 0, pending?.epoch ?? 0)
    if (epoch < currentEpoch) {
      const message = `the transaction of producer ${producerId} in epoch ${epoch} has ended; the current epoch is ${currentEpoch}`
      throw new TidemarkError('INVALID_PRODUCER_EPOCH', message, { outcome: 'failed' })
    }
    const hasEnded = marker !== undefined && markerEffect(transaction, marker) !== 'ignore'
    const isOvertaken = pending?.epoch === epoch && number !== undefined && isLaterTransaction(pending.number ?? number, number)
    // The retry asks the transaction coordinator again, which knows the reason.
    if (hasEnded || isOvertaken)
      throw new TidemarkError('CONCURRENT_TRANSACTIONS', `the transaction of producer ${producerId} has just ended`, { outcome: 'failed' })
  }

  /**
   * Throws if a newer connection has staged offsets in this epoch. The client has then given up on this connection, and its delayed request
   * would join a later transaction, because Kafka's classic protocol does not identify transactions (KAFKA-17754).
   */
  checkConnection({ producerId, epoch }: TransactionId, connection: number): void {
    if (epoch === this.#newest.epoch && connection < this.#newest.connection)
      throw new StaleConnectionError(`a newer connection has sent offsets for producer ${producerId}`)
    if (epoch >= this.#newest.epoch) this.#newest = { epoch, connection }
  }
}

export class ProducerFences {
  #current = new Map<string, ProducerFence>()
  #previous = new Map<string, ProducerFence>()

  /** Returns the fence of a producer in a group, which is a new one if it is unknown or was forgotten. */
  of(group: string, producerId: number): ProducerFence {
    const key = `${producerId} ${group}`
    const recent = this.#current.get(key)
    if (recent !== undefined) return recent
    const fence = this.#previous.get(key) ?? new ProducerFence()
    if (this.#current.size >= GENERATION_SIZE) {
      this.#previous = this.#current
      this.#current = new Map()
    }
    this.#current.set(key, fence)
    return fence
  }
}
