/** The state changes that make a job run again or earlier. Pure. */
import type { RedrivenJob } from '../../../protocol/gen/tidemark/v1/job_retries.ts'
import { Draft } from '../state/draft.ts'
import type { ScannedJob } from '../state/intake.ts'
import { hashOfToken } from '../deduplication/claim-table.ts'
import { copyTokenOf } from '../leader/record-options.ts'
import { latestKeyOf, reviewIfOutdated, supersedeReturned } from '../limits/latest.ts'
import { isMarker, NEW_JOB, type QueueRecord, type QueueState } from '../state/queue-state.ts'

export interface Revival {
  /** The job's record, with its key hash and digest. */
  readonly record: ScannedJob
  readonly token: string
  readonly attempts: number
  readonly wasOrdered: boolean
  readonly hasDependencies: boolean
  readonly runsAfterFailure: boolean
  /** 0 if the job no longer expires. */
  readonly expiresMs: number
  readonly dropsOverdue: boolean
  readonly priority?: number | undefined
}

/**
 * Tracks failed jobs again at their offsets. Their attempt numbers continue, so that a delayed settlement cannot end a new lease. They wait
 * for their dependencies again, unless an earlier start proves that those have completed.
 */
export function revive(state: QueueState, revivals: readonly Revival[], nowMs: number): QueueRecord[] {
  if (revivals.length === 0) return []
  const draft = new Draft(state)
  for (const { record, token, attempts, wasOrdered, hasDependencies, runsAfterFailure, expiresMs, dropsOverdue, priority } of revivals) {
    const { offset, digest } = record
    const blockedSinceMs = hasDependencies && (attempts === 0 || runsAfterFailure) ? nowMs : 0
    const urgency = priority !== undefined && { priority, isAhead: isMarker(state.job(offset)) }
    const options = {
      token,
      expiresMs,
      dropsOverdue: dropsOverdue && expiresMs > 0,
      blockedSinceMs,
      firstAttempt: attempts + 1,
      ...urgency,
    }
    const isKeyed = wasOrdered || draft.progress.keying !== undefined || state.trackedCountOf(record.key) > 0
    const latest =
      draft.progress.keying?.isLatest === true && digest !== undefined ? latestKeyOf(digest, offset, record.redriveDistance) : undefined
    draft.revive(offset, { ...NEW_JOB, attempts, key: isKeyed ? record.key : 0, latest, options })
    reviewIfOutdated(draft, offset)
  }
  supersedeReturned(draft)
  return withoutCauses(
    state,
    draft,
    revivals.map(({ record }) => record),
  )
}

/** Replaces the failures of redriven jobs with references to their copies. Lookups follow these like those of duplicates. */
export function linkCopies(state: QueueState, jobs: readonly RedrivenJob[], nowMs: number): QueueRecord[] {
  if (jobs.length === 0) return []
  const draft = new Draft(state)
  for (const { offset, token, attempts, copyOffset } of jobs) {
    const reason = `${state.queueId.partition}-${copyOffset}-${hashOfToken(copyTokenOf(token))}`
    draft.addOutcome({ offset, state: 'duplicate', attempts, finishedMs: nowMs, result: null, reason, token })
  }
  return withoutCauses(state, draft, jobs)
}

export function endBackoff(state: QueueState, offset: number, attempts: number): QueueRecord[] {
  const job = state.job(offset)
  if (job?.state !== 'ready' || job.timeMs === 0 || job.attempts !== attempts) return []
  const draft = new Draft(state)
  draft.set(offset, { ...job, timeMs: 0 })
  return draft.records()
}

function withoutCauses({ options, queueId }: QueueState, draft: Draft, jobs: readonly { readonly offset: number }[]): QueueRecord[] {
  const offsets = jobs.map(({ offset }) => offset)
  return [...draft.records(), ...options.causes.tombstones(queueId, offsets)]
}
