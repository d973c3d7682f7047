/** What the coordinator tells a partition leader about a queue after each round. Pure. */
import type { QueueSettings } from '../../config/node-config.ts'
import { openAdvanceLease } from './advance-lease.ts'
import { rescanOffset } from './intake.ts'
import type { LiveQueue } from '../coordinator/live-queue.ts'
import { isMovingBatch } from '../move-tasks/task-state.ts'
import { isArchiveBehind } from '../results/archiver.ts'
import { takesTurns } from '../limits/key-turns.ts'
import type { QueueStatus } from './round.ts'

/**
 * How often the partition leader polls the coordinator while failed jobs are being copied to the dead-letter topic. A copy can finish at
 * any time, and may then unblock later jobs with the same key. The same interval applies while leasing waits for results to be archived,
 * or for a move task's batch.
 */
const DEAD_POLL_MS = 200

/**
 * How often the partition leader polls while acknowledgements or dependencies are pending, in case a notification is lost, and while
 * refused dead letters wait for a retry or the queue waits for memory.
 */
const PENDING_POLL_MS = 1000

export function queueStatus(
  { state, deadLetterFailures }: LiveQueue,
  nowMs: number,
  { leases, unfinished, isShortOfMemory }: Pick<QueueSettings, 'leases' | 'unfinished'> & { readonly isShortOfMemory: boolean },
): QueueStatus {
  const isBehind = isArchiveBehind(state) || isMovingBatch(state)
  const leasesMax = isBehind ? 0 : leases
  const { counts, nextTimeMs, progress } = state
  const waitMs = nextTimeMs === undefined ? undefined : Math.max(0, nextTimeMs - nowMs)
  const isPending = counts.dead > 0 || state.pendingAcks !== undefined || state.options.blocked.size > 0 || isShortOfMemory
  const pollMs = counts.dead > deadLetterFailures.refusedCount || isBehind ? DEAD_POLL_MS : isPending ? PENDING_POLL_MS : undefined
  const next = counts.leased < leasesMax ? state.available(1, nowMs)[0] : undefined
  const advanceLease = openAdvanceLease(progress)
  return {
    nextOffset: progress?.nextOffset ?? 0,
    leaderEpoch: progress?.leaderEpoch,
    readyCount: counts.ready - state.options.blocked.size,
    hasMore: next !== undefined,
    needsScan: (next !== undefined && (state.job(next)?.rank ?? 0) > (progress?.nextOffset ?? 0)) || undefined,
    isFull: counts.leased >= leasesMax,
    nextChangeMs: pollMs === undefined ? waitMs : Math.min(pollMs, waitMs ?? pollMs),
    hasBacklogs: (progress?.backlogs.length ?? 0) > 0,
    rescanOffset: rescanOffset(state, unfinished),
    isRechecking: progress?.recheck && true,
    advanceLeaseId: advanceLease?.id,
    advanceLeaseEnd: advanceLease?.endOffset,
    takesTurns: takesTurns(progress?.keying) || undefined,
    nextPriority: next === undefined ? undefined : state.job(next)?.options?.priority,
    aheadOffset: progress?.aheadOffset,
  }
}
