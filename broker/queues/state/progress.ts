/** Creates, copies, compares and resets a `QueueProgress`. Pure. */
import { NO_TOTALS, type QueueProgress } from './queue-state.ts'

type Field = keyof QueueProgress

export type Mutable<Value> = { -readonly [Name in keyof Value]: Value[Name] }

/**
 * The one list of the fields that a decision carries over and compares. The compiler checks that it is complete. A spread would be slower,
 * because its copies would not all have the same shape.
 */
export function copyProgress(from: QueueProgress): Mutable<QueueProgress> {
  return {
    startOffset: from.startOffset,
    nextOffset: from.nextOffset,
    leaderEpoch: from.leaderEpoch,
    round: from.round,
    initialPartitionCount: from.initialPartitionCount,
    fromEnd: from.fromEnd,
    isProvisional: from.isProvisional,
    hasWorkers: from.hasWorkers,
    hasConcurrencyLimit: from.hasConcurrencyLimit,
    intent: from.intent,
    totals: from.totals,
    backlogs: from.backlogs,
    keying: from.keying,
    recheck: from.recheck,
    review: from.review,
    retryCount: from.retryCount,
    pendingLetters: from.pendingLetters,
    advanceLease: from.advanceLease,
    resumeCount: from.resumeCount,
    aheadOffset: from.aheadOffset,
  } satisfies Record<Exclude<Field, 'shared'>, unknown>
}

/** The fields that are stored only together with some other change. */
const PASSIVE_FIELDS: readonly Field[] = ['round', 'initialPartitionCount', 'fromEnd', 'isProvisional']

/** The progress of a queue that has not scanned any records. */
export function progressAt(offset: number): QueueProgress {
  return { startOffset: offset, nextOffset: offset, totals: NO_TOTALS, backlogs: [] }
}

/** A reset clears every field that is not named here. */
export function resetProgress(before: QueueProgress | undefined, offset: number, partitionCount: number): QueueProgress {
  if (before === undefined) return { ...progressAt(offset), initialPartitionCount: partitionCount }
  const { initialPartitionCount, fromEnd, hasWorkers } = before
  return { ...progressAt(offset), initialPartitionCount, fromEnd, hasWorkers }
}

/** Whether a result of `copyProgress` need not be written. Objects other than the totals are compared by identity. */
export function isSameProgress(stored: QueueProgress, copy: QueueProgress): boolean {
  let field: Field
  for (field in copy)
    if (copy[field] !== stored[field] && field !== 'totals' && field !== 'backlogs' && !PASSIVE_FIELDS.includes(field)) return false
  const { totals, backlogs } = copy
  let total: keyof typeof totals
  for (total in totals) if (totals[total] !== stored.totals[total]) return false
  return backlogs.length === stored.backlogs.length && backlogs.every((backlog, at) => backlog === stored.backlogs[at])
}
