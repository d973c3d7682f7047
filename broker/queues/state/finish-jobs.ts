/** Decisions that finish or discard jobs without a worker. Pure. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { JobCutoff } from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type { QueuePendingLetters } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import { countOffsets, type Gaps, skipGap } from '../../../protocol/records/offset-gaps.ts'
import { Draft } from './draft.ts'
import { expire, isTakenAhead } from './intake.ts'
import { stackOf } from './job-stacks.ts'
import { resetProgress } from './progress.ts'
import { BLOCK_OFFSETS, FINISHED_JOB, type Job, NO_LEASE, type QueueRecord, type QueueState } from './queue-state.ts'
import { formatRetryInfo, type LetterPosition } from '../retries/retry-info.ts'

export interface FinishRequest {
  readonly logStartOffset: number
  readonly gaps?: Gaps
  /** The offsets of the jobs to finish, in any order. They must be committed records, and may be far ahead of the queue's `nextOffset`. */
  readonly offsets: readonly number[]
  /** The new value of `QueueProgress.intent`, which is stored in the same atomic change. */
  readonly intent: Buffer | undefined
}

/** Marks jobs as completed, even if they have not been scanned or leased yet. Creates the queue if necessary. */
export function finishJobs(state: QueueState, { logStartOffset, gaps, offsets, intent }: FinishRequest): readonly QueueRecord[] {
  const draft = new Draft(state, { offset: logStartOffset })
  draft.progress.intent = intent
  for (const offset of new Set(offsets)) {
    if (offset < draft.startOffset || !state.isUnfinished(offset)) continue
    draft.set(offset, offset < draft.nextOffset ? undefined : FINISHED_JOB)
    draft.totals.completed++
  }
  expire(draft, logStartOffset, draft.totals.lastExpiredMs, gaps)
  for (let next = skipGap(gaps, draft.nextOffset); draft.job(next)?.state === 'finished'; next = skipGap(gaps, next + 1)) {
    draft.set(next, undefined)
    draft.advanceTo(next + 1)
  }
  return draft.records()
}

/** The number of records from `nextOffset` on that are already finished or tracked. */
export function countFinishedAhead(state: QueueState): number {
  let count = 0
  for (const number of state.blockNumbers()) {
    const block = state.block(number)
    const first = (state.progress?.nextOffset ?? 0) - number * BLOCK_OFFSETS
    for (let index = Math.max(0, first); index < BLOCK_OFFSETS; index++) count += Number(isTakenAhead(block[index]))
  }
  return count
}

/** Identifies the final failure of a job. */
interface Failure extends Pick<Job, 'attempts' | 'timeMs'> {
  readonly offset: number
}

function hasFailure(job: Job | undefined, { attempts, timeMs }: Failure): job is Job {
  return job?.state === 'dead' && job.attempts === attempts && job.timeMs === timeMs
}

/** Stores the batch in which the letters of `jobs` are about to be written, unless one of the jobs was removed meanwhile. */
export function beginLetters(state: QueueState, batch: QueuePendingLetters, jobs: readonly Failure[]): readonly QueueRecord[] {
  if (!jobs.every((failure) => hasFailure(state.job(failure.offset), failure))) return []
  const draft = new Draft(state)
  draft.progress.pendingLetters = batch
  return draft.records()
}

export interface DeadJobResult extends Failure {
  /**
   * `deadLettered` if the job's record was copied to the dead-letter topic. Otherwise the reason why the record was no longer in the log:
   * retention (`expired`) or compaction. `returned` if the job becomes ready again, because its SQS redrive policy has changed.
   */
  readonly fate: 'deadLettered' | 'expired' | 'compacted' | 'returned'
  readonly letter?: LetterPosition
}

/**
 * Removes failed jobs from the queue after they were copied to the dead-letter topic, or found to be deleted. Skips an offset that now
 * belongs to another job because the partition lost the original record.
 */
export function finishDead(state: QueueState, jobs: readonly DeadJobResult[], nowMs: number): readonly QueueRecord[] {
  if (state.isGone) return []
  const draft = new Draft(state)
  for (const { offset, attempts, timeMs, fate, letter } of jobs) {
    const job = draft.job(offset)
    if (!hasFailure(job, { offset, attempts, timeMs })) continue
    draft.set(offset, fate === 'returned' ? { ...job, ...NO_LEASE } : undefined)
    if (fate === 'returned') continue
    draft.totals[fate]++
    const details = { reason: job.reason, stack: stackOf(job), retryInfo: formatRetryInfo({ key: job.key, letter }) }
    if (draft.keepsResults) draft.addOutcome({ offset, state: 'failed', attempts, finishedMs: timeMs, result: null, ...details })
    if (fate === 'deadLettered') draft.totals.lastDeadLetterMs = nowMs
    if (fate === 'expired') draft.totals.lastExpiredMs = nowMs
  }
  return draft.records()
}

/**
 * Counts the waiting jobs below the log start offset as expired. A queue that does not exist is created at `createAtOffset`, if that is
 * given.
 */
export function expireJobs(
  state: QueueState,
  logStartOffset: number,
  createAtOffset: number | undefined,
  nowMs: number,
  gaps?: Gaps,
): readonly QueueRecord[] {
  if (state.isGone && createAtOffset === undefined) return []
  const draft = new Draft(state, { offset: createAtOffset ?? 0 })
  expire(draft, logStartOffset, nowMs, gaps)
  return draft.records()
}

/** Like `expireJobs`, for `jobs.retention.ms`. Ignores a deposed leader, whose offsets may belong to younger records by now. */
export function expireOldJobs(
  state: QueueState,
  { offset, leaderEpoch }: JobCutoff,
  createAtOffset: number | undefined,
  nowMs: number,
  gaps?: Gaps,
): readonly QueueRecord[] {
  const { progress } = state
  if (progress === undefined ? createAtOffset === undefined : (progress.leaderEpoch ?? 0) > leaderEpoch) return []
  const draft = new Draft(state, { offset: progress?.startOffset ?? createAtOffset ?? 0 }, leaderEpoch)
  expire(draft, offset, nowMs, gaps)
  return draft.records()
}

/** The offsets of a partition that a purge covers. `from` is the start of the log. */
export interface PurgedRange {
  readonly from: number
  readonly upTo: number
  /** Also discards leased jobs, except those that are acknowledged in an open transaction. */
  readonly includesLeased?: boolean | undefined
  /** Fails instead of discarding a key backlog that may have jobs from `upTo` on. */
  readonly keepsNewer?: boolean | undefined
}

/** Discards all waiting jobs, including the unscanned records below `upTo`. */
export function purge(
  state: QueueState,
  { from, upTo, includesLeased = false, keepsNewer = false }: PurgedRange,
  nowMs: number,
  gaps?: Gaps,
): { readonly records: readonly QueueRecord[]; readonly purged: number } {
  const draft = new Draft(state, { offset: from })
  if (keepsNewer && draft.backlogs.size > 0 && draft.nextOffset > upTo) {
    const message = 'the preview is outdated: the queue has read newer jobs into its key backlogs; pause the group and preview again'
    throw new TidemarkError('INVALID_UPDATE_VERSION', message, { retriable: false, outcome: 'failed' })
  }
  expire(draft, from, nowMs, gaps)
  let purged = countOffsets(gaps, draft.nextOffset, upTo)
  for (const [offset, job] of draft.jobs()) {
    if (offset >= upTo) continue
    // An entry in a key backlog is not part of the backlog's count. One beyond `nextOffset` is among the unscanned offsets.
    if (offset >= draft.nextOffset && isTakenAhead(job)) purged--
    if (job.state === 'dead' || (job.state === 'leased' && (!includesLeased || job.transaction !== undefined))) continue
    const isCounted = job.state === 'finished' || draft.isLost(offset)
    draft.discard(offset)
    if (isCounted) continue
    if (job.isCancelled === true) draft.totals.cancelled++
    else purged++
  }
  for (const { count } of draft.backlogs.values()) purged += count
  draft.backlogs.clear()
  if (upTo > draft.nextOffset) draft.advanceTo(upTo)
  draft.totals.purged += purged
  return { records: draft.records(), purged }
}

/**
 * Returns the tombstones that delete the queue. The progress record comes last, so that the queue still exists if only some batches of
 * tombstones have been written.
 */
export function deleteState(state: QueueState): readonly QueueRecord[] {
  if (state.isGone) return []
  const results = [...state.options.tombstones(), ...state.results.tombstones()].map(
    (record): QueueRecord => ({ ...state.queueId, ...record }),
  )
  return [...results, ...blockTombstones(state), { kind: 'progress', ...state.queueId, value: null }]
}

function blockTombstones(state: QueueState): QueueRecord[] {
  return [...state.blockNumbers()].map((block) => ({ kind: 'block', ...state.queueId, block, value: null }))
}

/**
 * Restarts the queue at `offset`, discarding its jobs, its totals and the outcomes of the jobs that will run again. As in `deleteState`, the
 * progress record comes last, so that the records can be written in several batches.
 */
export function restart(state: QueueState, offset: number, partitionCount: number): readonly QueueRecord[] {
  const { progress, queueId } = state
  const value = resetProgress(progress, offset, partitionCount)
  const results = state.results.truncation(offset).map((record): QueueRecord => ({ ...queueId, ...record }))
  const causes = state.options.causes.tombstones(
    queueId,
    state.options.causes.offsets().filter((other) => other >= offset),
  )
  return [...results, ...causes, ...blockTombstones(state), { kind: 'progress', ...queueId, value }]
}
