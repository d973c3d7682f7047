/**
 * Asks the coordinator about the transactions that stay open in the partitions that this node leads.
 *
 * This is how the coordinator learns that a client of the library has died. It also ends hanging transactions, which no marker would ever
 * end: those opened by a batch that arrived after the marker, and those whose marker or coordinator state was lost.
 */
import type { OpenTransaction } from '../../log/transactions/transaction-state.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { Partition } from '../partitions/partition.ts'
import type { PartitionServices } from '../partitions/services.ts'
import { hangingAbort, INQUIRE_AFTER_MS, INQUIRY_INTERVAL_MS, type Inquiry, type Resolution } from './markers.ts'
import { appendMarker } from './write-markers.ts'
import { MIRRORED_PRODUCER_ID_MIN } from '../../protocol/records/batch-header.ts'

type Deps = Pick<PartitionServices, 'partitions' | 'runtime'>

/** A mirrored transaction has no coordinator here, and the cluster may have none at all. */
const NO_COORDINATOR: Resolution = { pending: false, marker: undefined, fenced: false }

export class HangingTransactions {
  /** The number of hanging transactions that this node has aborted. */
  abortedCount = 0
  readonly #broker: Deps
  readonly #inquire: (inquiry: Inquiry) => Promise<Resolution>
  readonly #timer: Timer
  /** When each open transaction was first seen (monotonic). Followers track this too, so that a new leader can inquire at once. */
  readonly #seenAtMs = new WeakMap<OpenTransaction, number>()
  readonly #inquiring = new WeakSet<OpenTransaction>()

  constructor(broker: Deps, inquire: (inquiry: Inquiry) => Promise<Resolution>) {
    this.#broker = broker
    this.#inquire = inquire
    this.#timer = broker.runtime.timers.every(INQUIRY_INTERVAL_MS, () => this.#scan())
  }

  close(): void {
    this.#timer.cancel()
  }

  #scan(): void {
    const nowMs = this.#broker.runtime.clock.monotonic()
    for (const partition of this.#broker.partitions.open()) {
      // The source ends its own transactions. Those that are still open at the promotion are aborted here.
      if (partition.isMirrored) continue
      for (const open of partition.log.transactions?.open.values() ?? []) {
        const seenAtMs = this.#seenAtMs.get(open) ?? nowMs
        this.#seenAtMs.set(open, seenAtMs)
        if (partition.isLeader && nowMs - seenAtMs >= INQUIRE_AFTER_MS && !this.#inquiring.has(open))
          void this.#resolve(partition, open, nowMs - seenAtMs)
      }
    }
  }

  async #resolve(partition: Partition, open: OpenTransaction, ageMs: number): Promise<void> {
    const { topic, topicId, partition: number, leaderEpoch } = partition
    const { producerId, epoch, firstOffset } = open
    const { log } = this.#broker.runtime
    const isStillOpen = (): boolean => partition.log.transactions?.open.get(producerId) === open
    this.#inquiring.add(open)
    try {
      const participant = { kind: 'partition', topic, topicId, partition: number } as const
      const resolution =
        producerId >= MIRRORED_PRODUCER_ID_MIN
          ? NO_COORDINATOR
          : await this.#inquire({ producerId, epoch, participant, ageMs: Math.round(ageMs), abandoned: false })
      if (resolution.pending || !isStillOpen()) return
      partition.checkLeadership(leaderEpoch)
      if (resolution.marker !== undefined) appendMarker(partition, resolution.marker)
      if (!isStillOpen()) return
      partition.appendMarker(hangingAbort(open, partition.log.transactions?.lastMarkerOf(producerId), resolution))
      this.abortedCount++
      log.info('transaction.hanging-aborted', { topic, partition: number, producerId, epoch, firstOffset })
    } catch (error) {
      log.debug('transaction.unresolved', { topic, partition: number, producerId, error: TidemarkError.from(error).message })
    } finally {
      this.#inquiring.delete(open)
    }
  }
}
