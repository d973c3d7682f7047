/** A queue as the shards keep it: its recorded state, and nothing else. */
import type { Entity, EntityKind } from '../coordinator/shard.ts'
import { decodeRecord, encodeRecord, placeOfKey, queueKey } from './queue-records.ts'
import { type QueueRecord, QueueState } from './queue-state.ts'

export class LiveQueue implements Entity<QueueRecord> {
  readonly state: QueueState
  writtenOffset = 0
  changedOffset = 0
  /** What could not be written is not decided again before this (monotonic). */
  retryAtMs = 0
  /** Dead letters are being copied. */
  isSettingAside = false
  /** Reported by the leader of the partition: retention will soon delete the records below `offset`. Times are those of the shard. */
  retentionRisk = { offset: 0, untilMs: 0 }
  /** Until then the workers count as disagreeing on ordering. */
  mixedOrderingUntilMs = 0

  constructor(key: string) {
    this.state = new QueueState(placeOfKey(key))
  }

  get isGone(): boolean {
    return this.state.isGone
  }

  apply(record: QueueRecord): void {
    this.state.apply(record)
  }

  /** Leases go by the time in the records. */
  changed(): void {}

  /** Workers wait at the leader of their partition, which asks again. */
  dismiss(): void {}
}

export const QUEUES: EntityKind<LiveQueue, QueueRecord> = {
  noun: 'queue',
  plural: 'queues',
  create: (key) => new LiveQueue(key),
  keyOf: queueKey,
  encode: encodeRecord,
  decode: decodeRecord,
}
