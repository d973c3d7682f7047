/**
 * How pending offsets interact with other changes to a group's offsets. Pure. `transactional-offsets.ts` stages and commits them.
 *
 * A change that supersedes a pending offset removes it from the producer's record in the same batch. The result therefore does not depend on
 * the order of records with different keys, which compaction does not preserve.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { GroupRecord, GroupState, PendingOffset, PendingOffsets } from './group-state.ts'
import { type PartitionKey, partitionOf } from './partition-keys.ts'

/** Whether an open transaction, other than that of `exceptProducerId`, includes an offset for the partition. */
export function hasPendingOffset({ pending }: GroupState, key: PartitionKey, exceptProducerId?: number): boolean {
  for (const [producerId, { offsets }] of pending) if (producerId !== exceptProducerId && offsets.has(key)) return true
  return false
}

/** Throws `UNSTABLE_OFFSET_COMMIT` if one of the partitions has a pending offset. */
export function checkStable(state: GroupState, partitions: ReadonlyMap<PartitionKey, { readonly topic: string }>): void {
  for (const [key, { topic }] of partitions)
    if (hasPendingOffset(state, key)) throw unstableOffsetError(state.group, topic, partitionOf(key))
}

/** Returns the records that remove the pending offsets for which `isDropped` is true. */
export function dropPendingOffsets(
  { group, pending }: GroupState,
  isDropped: (key: PartitionKey, offset: PendingOffset, producerId: number) => boolean,
): GroupRecord[] {
  return [...pending].flatMap(([producerId, transaction]) => {
    const offsets = new Map([...transaction.offsets].filter(([key, offset]) => !isDropped(key, offset, producerId)))
    if (offsets.size === transaction.offsets.size) return []
    return [pendingRecord(group, producerId, offsets.size === 0 ? null : { ...transaction, offsets })]
  })
}

/** Whether a later commit replaces the pending offset. A commit that cannot move the offset backwards leaves a higher one in place. */
export function isSuperseded(pending: PendingOffset, laterOffset: number | undefined, mayGoBack: boolean): boolean {
  return laterOffset !== undefined && (mayGoBack || laterOffset >= pending.offset)
}

export function pendingRecord(group: string, producerId: number, value: PendingOffsets | null): GroupRecord {
  return { kind: 'pending', group, producerId, value }
}

export function unstableOffsetError(group: string, topic: string, partition: number): TidemarkError {
  const message = `an open transaction includes an offset of group ${group} for ${topic}-${partition}`
  return new TidemarkError('UNSTABLE_OFFSET_COMMIT', message, { outcome: 'failed' })
}
