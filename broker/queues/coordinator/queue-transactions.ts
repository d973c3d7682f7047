/**
 * The queue coordinator's part in transactions: applies markers, and asks the transaction coordinator about acknowledgements that stay
 * pending. The inquiries end those for which no marker will come, because the client has died or its request arrived after the marker.
 */
import type { MetadataView } from '../../../controller/feed/metadata-view.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Runtime } from '../../../runtime/runtime.ts'
import type { Shard } from '../../coordinator/shard.ts'
import {
  INQUIRE_AFTER_MS,
  INQUIRY_INTERVAL_MS,
  type Inquiry,
  type Marker,
  ownMarkerEffect,
  type Resolution,
} from '../../transactions/markers.ts'
import { refusedSettlements, type WorkerResult } from '../state/decide-round.ts'
import type { LiveQueue } from './live-queue.ts'
import { type AckEffect, endAcks, leadershipProof } from '../state/pending-acks.ts'
import { parseQueueKey } from '../state/queue-records.ts'
import { type PendingAcks, type QueueId, type QueueRecord, type QueueState, transactionKey } from '../state/queue-state.ts'
import type { Settlement, WorkerCall } from '../state/round.ts'

type QueueShard = Shard<LiveQueue, QueueRecord>

export interface QueueTransactionsParts {
  readonly runtime: Pick<Runtime, 'clock' | 'log'>
  readonly view: MetadataView
  /** The time on the shard's clock. */
  readonly nowMs: (shard: QueueShard) => number
  readonly inquire: (inquiry: Inquiry) => Promise<Resolution>
  /** Notifies the partition leader that jobs may have become available. */
  readonly wakeLeader: (queueId: QueueId) => void
}

/** The inquiry schedule of one open transaction. The times are monotonic. */
interface Watch {
  readonly seenAtMs: number
  /** When the next inquiry is due. Infinite while one is in flight. */
  dueAtMs: number
  hasInquired: boolean
}

export class QueueTransactions {
  readonly #parts: QueueTransactionsParts
  readonly #watches = new WeakMap<PendingAcks, Watch>()

  constructor(parts: QueueTransactionsParts) {
    this.#parts = parts
  }

  /** Resolves when the marker's result is committed. Writes a record even if the queue has nothing of that transaction. */
  applyMarker(shard: QueueShard, key: string, marker: Marker): Promise<void> {
    return this.#end(shard, key, (acks) => ownMarkerEffect(acks, marker))
  }

  /** Schedules an immediate inquiry about each transaction that a newly loaded shard has inherited. */
  adopt(shard: QueueShard): void {
    for (const { state } of shard.entities.values()) for (const acks of state.pendingAcks?.values() ?? []) this.#expedite(acks)
  }

  /** Schedules an immediate inquiry about each transaction that has blocked a settlement, because it has usually been aborted. */
  expediteBlockers(state: QueueState, calls: readonly WorkerCall[], results: readonly WorkerResult[]): void {
    for (const [at, { settlements }] of calls.entries())
      for (const index of refusedSettlements(results[at] as WorkerResult).blocked) {
        const transaction = state.job((settlements[index] as Settlement).offset)?.transaction
        const acks = transaction && state.pendingAcks?.get(transactionKey(transaction))
        if (acks !== undefined) this.#expedite(acks)
      }
  }

  inquireOverdue(shard: QueueShard, key: string, state: QueueState): void {
    const nowMs = this.#parts.runtime.clock.monotonic()
    for (const acks of state.pendingAcks?.values() ?? [])
      if (nowMs >= this.#watchOf(acks).dueAtMs) void this.#resolve(shard, key, state.queueId, acks)
  }

  #watchOf(acks: PendingAcks): Watch {
    const seenAtMs = this.#parts.runtime.clock.monotonic()
    const watch = this.#watches.get(acks) ?? { seenAtMs, dueAtMs: seenAtMs + INQUIRE_AFTER_MS, hasInquired: false }
    this.#watches.set(acks, watch)
    return watch
  }

  #expedite(acks: PendingAcks): void {
    const watch = this.#watchOf(acks)
    if (!watch.hasInquired) watch.dueAtMs = 0
  }

  async #resolve(shard: QueueShard, key: string, queueId: QueueId, acks: PendingAcks): Promise<void> {
    const { runtime, view, inquire } = this.#parts
    const { producerId, epoch } = acks
    const topic = view.image.topicNamesById.get(queueId.topicId)
    // The queue of a deleted topic is about to be removed.
    if (topic === undefined) return
    const watch = this.#watchOf(acks)
    watch.dueAtMs = Number.POSITIVE_INFINITY
    watch.hasInquired = true
    try {
      const ageMs = Math.round(runtime.clock.monotonic() - watch.seenAtMs)
      const participant = { kind: 'queue', topic, ...queueId } as const
      const { pending, marker } = await inquire({ producerId, epoch, participant, ageMs, abandoned: false })
      if (pending) return
      const effect = ownMarkerEffect(acks, marker) === 'commit' ? 'commit' : 'abort'
      await this.#end(shard, key, (open) => (open === acks ? effect : 'ignore'))
    } catch (error) {
      runtime.log.debug('transaction.unresolved', { topic, ...queueId, producerId, error: TidemarkError.from(error).message })
    } finally {
      watch.dueAtMs = runtime.clock.monotonic() + INQUIRY_INTERVAL_MS
    }
  }

  async #end(shard: QueueShard, key: string, effectOf: AckEffect): Promise<void> {
    const { nowMs, wakeLeader } = this.#parts
    for (;;) {
      const ended = await shard.change(key, ({ state }) => {
        const result = endAcks(state, effectOf, nowMs(shard))
        return { records: result.records.length > 0 ? result.records : leadershipProof(state), respond: () => result, isProgress: true }
      })
      if (ended.records.length > 0) wakeLeader(parseQueueKey(key))
      if (ended.isComplete) return
    }
  }
}
