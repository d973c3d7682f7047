/**
 * The coordinator's decisions about advance leases. Pure.
 *
 * A round that empties a queue can lease its next record to a waiting worker before that record exists. The partition leader then delivers
 * the job without a round, and reports that in its next one (`../leader/advance-delivery.ts`). See "Advance leases" in
 * `docs/internals/job-results.md`.
 */
import type { QueueAdvanceLease } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import type { LeaseRules } from '../../../protocol/jobs/queue-rules.ts'
import type { Draft } from './draft.ts'
import { admit } from './intake.ts'
import type { QueueProgress, QueueState } from './queue-state.ts'
import type { RoundRequest } from './round.ts'

/** The job may be running already, so no limit can refuse it. */
const NO_LIMITS = { unfinishedMax: Number.POSITIVE_INFINITY, allowsBacklogs: false, isCompacted: false }

/** The advance lease whose job may be running although the state does not track it. */
export function openAdvanceLease(progress: QueueProgress | undefined): QueueAdvanceLease | undefined {
  const lease = progress?.advanceLease
  return lease?.isVoid === false && lease.offset === progress?.nextOffset ? lease : undefined
}

/** Applies the leader's report, before the settlements of its round. Returns false if the round must be deferred until there is a report. */
export function endAdvanceLease(draft: Draft, { advance, leader, scanned }: RoundRequest, isLogContinuous: boolean): boolean {
  const lease = draft.progress.advanceLease
  if (lease === undefined) return true
  const report = advance?.report?.id === lease.id ? advance.report : undefined
  const isObsolete = lease.isVoid ? lease.offset < draft.startOffset : lease.offset !== draft.nextOffset
  if (report?.isUnused !== true && !isObsolete) {
    if (lease.isVoid || advance === undefined || leader === undefined) return true
    if (report === undefined || !isLogContinuous) return false
    if (report.token !== undefined) trackDelivered(draft, lease, report.token)
    if (scanned.jobs[0]?.offset === lease.offset) draft.hasSkippedJobs = true
  }
  draft.progress.advanceLease = undefined
  return true
}

function trackDelivered(draft: Draft, { offset, worker, leaseMs, attemptsMax }: QueueAdvanceLease, token: string): void {
  const options = token === '' ? undefined : { token, expiresMs: 0, dropsOverdue: false, hasDependencies: false, duplicateOf: undefined }
  admit(draft, { from: offset, upTo: offset + 1, jobs: [{ offset, key: 0, options }] }, NO_LIMITS)
  const job = draft.job(offset)
  if (job?.state === 'ready')
    draft.set(offset, { ...job, state: 'leased', timeMs: draft.nowMs + leaseMs, worker, leaseMs, attempts: 1, attemptsMax })
}

/** Call when a new leader has the previous leader's records only below `upTo`. Any later record in its log was not delivered. */
export function voidAdvanceLease({ progress }: Draft, upTo: number): void {
  const lease = progress.advanceLease
  if (lease !== undefined && upTo <= lease.offset) progress.advanceLease = { ...lease, isVoid: true }
}

/** The holder of a void lease may still settle attempt 1 of a lost record, so it must get a higher number for the new one. */
export function firstFreeAttempt({ progress: { advanceLease } }: Draft, offset: number, worker: string): number {
  return advanceLease?.offset === offset && advanceLease.worker === worker ? 2 : 1
}

/**
 * Grants the lease if the round has completed the last job of the queue. It then needs no write of its own, and a delayed copy of the round
 * cannot grant it again.
 */
export function grantAdvanceLease(state: QueueState, draft: Draft, wanted: QueueAdvanceLease, rules: LeaseRules): void {
  const { advanceLease, keying, hasConcurrencyLimit } = draft.progress
  if (advanceLease !== undefined || keying !== undefined || hasConcurrencyLimit === true || rules.countsEveryExpiry) return
  // Without a stored epoch, a later truncation would not be detected.
  if (draft.leaderEpoch === undefined) return
  const isEmpty = draft.trackedCount === 0 && draft.backlogs.size === 0 && draft.nextOffset === wanted.offset
  const mayBeCancelled = draft.job(wanted.offset) !== undefined || state.options.cancelled.size > 0
  if (isEmpty && !mayBeCancelled && draft.totals.completed > (state.progress?.totals.completed ?? 0)) draft.progress.advanceLease = wanted
}
