/**
 * The delayed records that open transactions have written to one shard. Each batch is a participant of its own, named by its offset, and
 * stays out of the due index until it is committed.
 *
 * A commit lists only the batches whose offsets the client has received. The copy that a retried or late request stores is therefore
 * aborted by its inquiry, and the shard needs no sequence numbers and no memory of ended transactions.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { StagedBatchValue } from '../../protocol/gen/tidemark/v1/schedule_records.ts'
import { mapConcurrently } from '../../runtime/concurrently.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import type { EncodedRecord } from '../coordinator/shard-log.ts'
import { INQUIRE_AFTER_MS, INQUIRY_INTERVAL_MS, type Marker, ownMarkerEffect } from '../transactions/markers.ts'
import type { Transactions } from '../transactions/transactions.ts'
import type { PendingEntry, PendingRecords } from './pending-records.ts'
import { stagedKey, waitingKey } from './schedule-records.ts'

/** The coordinator writes all participants for each final answer. The marker usually ends the other batches of a large transaction first. */
const CONCURRENT_INQUIRIES = 4

export interface StagedBatch extends Omit<StagedBatchValue, 'recordCount'> {
  readonly offset: number
  readonly entries: PendingEntry[]
}

interface TrackedBatch extends StagedBatch {
  /** When this shard first saw the batch (monotonic). */
  readonly seenAtMs: number
}

export interface StagedBatchesDeps {
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'log'>
  readonly transactions: Pick<Transactions, 'inquire'>
}

export interface StagingHost {
  /** The offset of the next record of the log. */
  endOffset(): number
  /** Appends one batch, or throws. The result resolves when the batch is committed. */
  append(records: readonly EncodedRecord[]): Promise<void>
  /** Called when records have entered the due index. */
  released(): void
}

export class StagedBatches {
  readonly #broker: StagedBatchesDeps
  readonly #host: StagingHost
  readonly #pending: PendingRecords
  /** By offset. */
  readonly #batches = new Map<number, TrackedBatch>()
  #timer: Timer | undefined
  #isInquiring = false

  constructor(broker: StagedBatchesDeps, host: StagingHost, pending: PendingRecords) {
    this.#broker = broker
    this.#host = host
    this.#pending = pending
  }

  /** Tracks a batch that is in the log. */
  add(batch: StagedBatch): void {
    const { clock, timers } = this.#broker.runtime
    this.#batches.set(batch.offset, { ...batch, seenAtMs: clock.monotonic() })
    this.#timer ??= timers.every(INQUIRY_INTERVAL_MS, () => this.#inquireOverdue())
  }

  /** Resolves when the marker's result is committed. */
  applyMarker(offset: number, marker: Marker): Promise<void> {
    const batch = this.#batches.get(offset)
    const effect = batch === undefined ? 'ignore' : ownMarkerEffect(batch, marker)
    if (batch !== undefined && effect !== 'ignore') return this.#end(batch, effect)
    // A deposed leader may lack the batch, and cannot commit this tombstone, which removes nothing.
    return this.#host.append([{ key: stagedKey(this.#host.endOffset()), value: null }])
  }

  /**
   * Ends the batches of a topic, or of all topics, whose transactions are decided. A lookup that follows this finds every committed record,
   * even if its marker is late. Rejects if a transaction's coordinator is unavailable.
   */
  async settle(topicId: string | undefined): Promise<void> {
    try {
      await this.#resolveAll(this.#batches.values().filter((batch) => (topicId ?? batch.topicId) === batch.topicId))
    } catch (cause) {
      const message = `cannot look up delayed records until the outcome of a transaction is known: ${TidemarkError.from(cause).message}`
      throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', message, { cause, retryAfterMs: 100, outcome: 'failed' })
    }
  }

  hasBelow(topicId: string, offset: number): boolean {
    return this.#batches.values().some((batch) => batch.topicId === topicId && batch.offset < offset)
  }

  close(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    this.#batches.clear()
  }

  #inquireOverdue(): void {
    const { clock, log } = this.#broker.runtime
    if (this.#batches.size === 0) return this.close()
    if (this.#isInquiring) return
    this.#isInquiring = true
    this.#resolveAll(this.#batches.values().filter(({ seenAtMs }) => clock.monotonic() - seenAtMs >= INQUIRE_AFTER_MS))
      .catch((error: unknown) => log.debug('transaction.unresolved', { error: TidemarkError.from(error).message }))
      .finally(() => (this.#isInquiring = false))
  }

  /** While a transaction is open, one inquiry covers all of its batches. */
  async #resolveAll(batches: Iterable<TrackedBatch>): Promise<void> {
    const transactions = Map.groupBy(batches, ({ producerId, epoch }) => `${producerId} ${epoch}`).values()
    await Promise.all(
      transactions.map(async ([first, ...others]) => {
        if (first !== undefined && (await this.#resolve(first)))
          await mapConcurrently(others, CONCURRENT_INQUIRIES, (batch) => this.#resolve(batch))
      }),
    )
  }

  /** Returns false if the transaction is still open. */
  async #resolve(batch: TrackedBatch): Promise<boolean> {
    if (!this.#batches.has(batch.offset)) return true
    const { runtime, transactions } = this.#broker
    const { producerId, epoch, topic, topicId, offset, seenAtMs } = batch
    const participant = { kind: 'delayed', topic, topicId, offset } as const
    const ageMs = Math.round(runtime.clock.monotonic() - seenAtMs)
    const { pending, marker } = await transactions.inquire({ producerId, epoch, participant, ageMs, abandoned: false })
    if (pending) return false
    if (this.#batches.has(offset)) await this.#end(batch, ownMarkerEffect(batch, marker) === 'commit' ? 'commit' : 'abort')
    return true
  }

  /**
   * Committed records are released before the tombstone is committed. The outcome is already final, and whatever happens to them next is
   * appended behind the tombstone.
   */
  #end({ offset, entries }: StagedBatch, effect: 'commit' | 'abort'): Promise<void> {
    const dropped = effect === 'abort' ? entries : []
    const committed = this.#host.append([stagedKey(offset), ...dropped.map(waitingKey)].map((key) => ({ key, value: null })))
    this.#batches.delete(offset)
    for (const entry of entries) this.#pending.release(entry)
    for (const entry of dropped) this.#pending.remove(entry)
    if (effect === 'commit') this.#host.released()
    return committed
  }
}
