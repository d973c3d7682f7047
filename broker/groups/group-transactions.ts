/**
 * Ends the transactions that have pending offsets in this node's groups. The outcome normally arrives as a marker. If it does not, the
 * group asks the transaction coordinator.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { Shard } from '../coordinator/shard.ts'
import { INQUIRE_AFTER_MS, INQUIRY_INTERVAL_MS, type Inquiry, type Marker, markerEffect, type Resolution } from '../transactions/markers.ts'
import type { GroupRecord, GroupState, PendingOffsets } from './group-state.ts'
import type { LiveGroup, PendingWatch } from './live-group.ts'
import type { OffsetsContext } from './offsets.ts'
import { pendingRecord } from './pending-offsets.ts'
import { ProducerFences } from './producer-fences.ts'
import { commitPendingOffsets, isAbandoned } from './transactional-offsets.ts'

type GroupShard = Shard<LiveGroup, GroupRecord>

export interface GroupTransactionsParts {
  readonly runtime: Pick<Runtime, 'clock' | 'log'>
  readonly inquire: (inquiry: Inquiry) => Promise<Resolution>
  readonly context: () => Omit<OffsetsContext, 'offsetsMax'>
}

export class GroupTransactions {
  readonly fences: ProducerFences = new ProducerFences()
  readonly #parts: GroupTransactionsParts
  /** The groups that have pending offsets, and some that no longer have any. */
  readonly #watched = new Map<LiveGroup, GroupShard>()

  constructor(parts: GroupTransactionsParts) {
    this.#parts = parts
  }

  /** Includes the group in `pendingCount` for as long as it has pending offsets. */
  watch(shard: GroupShard, group: LiveGroup): void {
    this.#watched.set(group, shard)
  }

  /** The number of pending offsets in all groups of this node. */
  pendingCount(): number {
    let count = 0
    for (const [group, shard] of this.#watched) {
      if (!shard.isActive || group.state.pending.size === 0) this.#watched.delete(group)
      else for (const { offsets } of group.state.pending.values()) count += offsets.size
    }
    return count
  }

  /**
   * Applies a marker, and resolves once the result is committed. It writes a record even if nothing changes: a deposed coordinator may lack
   * the pending offsets, and only its failure to commit a write reveals that.
   */
  end(shard: GroupShard, group: string, marker: Marker): Promise<void> {
    const { producerId } = marker
    return shard.change(group, ({ state }) => {
      this.fences.of(group, producerId).noteMarker(marker)
      const pending = state.pending.get(producerId)
      const effect = pending === undefined ? 'abort' : markerEffect(pending, marker)
      const records =
        effect === 'ignore' ? [pendingRecord(group, producerId, pending ?? null)] : this.#outcome(state, producerId, effect === 'commit')
      return { records, respond: () => undefined, isProgress: effect !== 'commit' || pending?.memberId !== '' }
    })
  }

  /** Asks about the group's transactions that are old, inherited from the previous coordinator, or abandoned by their member. */
  inquireOverdue(shard: GroupShard, group: LiveGroup): void {
    const nowMs = this.#parts.runtime.clock.monotonic()
    this.watch(shard, group)
    for (const [producerId, pending] of group.state.pending) {
      const watch = group.watches.get(producerId)
      if (watch === undefined || watch.isInquiring) continue
      const abandoned = isAbandoned(group.state, pending)
      const isOverdue = abandoned || watch.isInherited || nowMs - watch.sinceMs >= INQUIRE_AFTER_MS
      const isNews = abandoned && !watch.wasAbandoned
      if (!isOverdue || (!isNews && nowMs - watch.inquiredAtMs < INQUIRY_INTERVAL_MS)) continue
      watch.inquiredAtMs = nowMs
      watch.wasAbandoned = abandoned
      void this.#resolve(shard, group.state.group, producerId, pending, watch)
    }
  }

  async #resolve(shard: GroupShard, group: string, producerId: number, pending: PendingOffsets, watch: PendingWatch): Promise<void> {
    const { runtime, inquire } = this.#parts
    const ageMs = Math.max(0, Math.round(watch.inquiredAtMs - watch.sinceMs))
    watch.isInquiring = true
    try {
      const participant = { kind: 'group', group } as const
      const { epoch, principal } = pending
      const resolution = await inquire({ producerId, epoch, participant, ageMs, abandoned: watch.wasAbandoned, principal })
      if (resolution.pending) return
      const { marker } = resolution
      await shard.change(group, ({ state }) => {
        if (marker !== undefined) this.fences.of(group, producerId).noteMarker(marker)
        const isCommitted = marker !== undefined && markerEffect(pending, marker) === 'commit'
        const records = state.pending.get(producerId) === pending ? this.#outcome(state, producerId, isCommitted) : []
        return { records, respond: () => undefined, isProgress: !isCommitted || pending.memberId !== '' }
      })
    } catch (error) {
      runtime.log.debug('transaction.unresolved', { group, producerId, error: TidemarkError.from(error).message })
    } finally {
      watch.isInquiring = false
    }
  }

  #outcome(state: GroupState, producerId: number, isCommitted: boolean): GroupRecord[] {
    return isCommitted ? commitPendingOffsets(state, producerId, this.#parts.context()) : [pendingRecord(state.group, producerId, null)]
  }
}
