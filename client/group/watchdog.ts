/** Stall detection, so that a stuck consumer fails with `STALLED` instead of hanging. */
import { TidemarkError } from '../../protocol/errors.ts'
import { formatDuration } from '../../protocol/text/units.ts'
import type { PartitionState, Work } from './partition-state.ts'

export interface MemberHealth {
  /** The current time. All times in this interface are on the monotonic clock. */
  readonly nowMs: number
  /** When the next heartbeat response is due. */
  readonly responseDueMs: number
  /** The error with which the coordinator is rejecting the join. */
  readonly joinError?: TidemarkError | undefined
  /** When commit requests started failing. */
  readonly commitsFailSinceMs: number | undefined
  readonly inFlight: Iterable<Work>
}

/** Returns an error if in-flight work, a missing heartbeat response or failing commits have lasted longer than `stallTimeoutMs`. */
export function findStuck(
  { nowMs, responseDueMs, joinError, commitsFailSinceMs, inFlight }: MemberHealth,
  { group, stallTimeoutMs }: { readonly group: string; readonly stallTimeoutMs: number },
): TidemarkError | undefined {
  const isTooLong = (sinceMs: number): boolean => nowMs - sinceMs > stallTimeoutMs
  const limit = formatDuration(stallTimeoutMs)
  for (const { assigned, nextOffset, startedMs } of inFlight) {
    if (startedMs === undefined || !isTooLong(startedMs)) continue
    const name = `${assigned.topic}-${assigned.partition}`
    return new TidemarkError('STALLED', `records of ${name} up to offset ${nextOffset - 1} have been in flight for more than ${limit}`)
  }
  if (isTooLong(responseDueMs)) {
    const problem = joinError === undefined ? 'has not responded' : 'has not admitted this member'
    const why = joinError === undefined ? '' : `: ${joinError.message}`
    return new TidemarkError('STALLED', `the coordinator of group ${group} ${problem} for more than ${limit}${why}`, { cause: joinError })
  }
  if (commitsFailSinceMs !== undefined && isTooLong(commitsFailSinceMs))
    return new TidemarkError('STALLED', `commits of group ${group} have been failing for more than ${limit}`)
  return undefined
}

/**
 * Returns an error if a partition's committed offset has not advanced for `limitMs` although later records are finished. Does not apply to
 * manual commits.
 */
export function findUncommitted(partitions: Iterable<PartitionState>, nowMs: number, limitMs: number): TidemarkError | undefined {
  for (const assigned of partitions) {
    const { topic, partition, state, committed, lastHealthy } = assigned
    if (state !== 'reading' || !assigned.isCommitDue || committed !== lastHealthy.committed)
      assigned.lastHealthy = { committed, atMs: nowMs }
    else if (nowMs - lastHealthy.atMs > limitMs) {
      const limit = formatDuration(limitMs)
      return new TidemarkError(
        'STALLED',
        `the committed offset of ${topic}-${partition} has stayed at ${committed} for more than ${limit}, although later records are finished`,
      )
    }
  }
  return undefined
}
