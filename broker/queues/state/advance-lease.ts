/**
 * The coordinator's decisions about advance leases. Pure.
 *
 * A round that leaves no job waiting can lease the next offsets to a waiting worker before their records exist. The partition leader then
 * delivers those jobs without a round, and reports that in its next one (`../leader/advance-delivery.ts`). See "Advance leases" in
 * `docs/internals/job-results.md`.
 */
import type { AdvanceLeaseReport } from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type { QueueAdvanceLease } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import type { LeaseRules } from '../../../protocol/jobs/queue-rules.ts'
import { isExchangeWorker } from '../exchange-workers.ts'
import type { Draft } from './draft.ts'
import { admit } from './intake.ts'
import type { QueueProgress, QueueState } from './queue-state.ts'
import type { RoundRequest } from './round.ts'

/** The jobs may be running already, so no limit can refuse them. */
const NO_LIMITS = { unfinishedMax: Number.POSITIVE_INFINITY, allowsBacklogs: false, isCompacted: false }

/** The advance lease whose jobs may be running although the state does not track them. */
export function openAdvanceLease(progress: QueueProgress | undefined): QueueAdvanceLease | undefined {
  const lease = progress?.advanceLease
  return lease?.isVoid === false && coversOffset(lease, (progress as QueueProgress).nextOffset) ? lease : undefined
}

export function coversOffset(lease: QueueAdvanceLease | undefined, offset: number): boolean {
  return lease !== undefined && offset >= lease.offset && offset < endOf(lease)
}

function endOf({ offset, endOffset = offset + 1 }: QueueAdvanceLease): number {
  return endOffset
}

/**
 * Applies the leader's report, before the settlements of its round. Returns false if the round must be deferred until there is a report.
 * The leader has the records of its predecessor below `keptUpTo`, which is undefined until it has reported that.
 */
export function endAdvanceLease(draft: Draft, { advance, leader, scanned }: RoundRequest, keptUpTo: number | undefined): boolean {
  let lease = draft.progress.advanceLease
  if (lease === undefined) return true
  // A later record in the new leader's log was not delivered.
  if (keptUpTo !== undefined && keptUpTo <= lease.offset) lease = draft.progress.advanceLease = { ...lease, isVoid: true }
  const report = advance?.report?.id === lease.id ? advance.report : undefined
  const isObsolete = lease.isVoid ? endOf(lease) <= draft.startOffset : !coversOffset(lease, draft.nextOffset)
  if (report?.isUnused === true || isObsolete) {
    draft.progress.advanceLease = undefined
    return true
  }
  if (lease.isVoid || advance === undefined || leader === undefined) return true
  if (report === undefined || keptUpTo === undefined) return false
  const delivered = report.token === undefined ? report.offsets : [lease.offset]
  const kept = delivered.filter((offset) => offset < keptUpTo)
  trackDelivered(draft, lease, kept, report)
  if (coversOffset(lease, scanned.jobs[0]?.offset ?? -1)) draft.hasSkippedJobs = true
  const mayHaveLost = report.isExact === true ? kept.length < delivered.length : keptUpTo < endOf(lease)
  draft.progress.advanceLease = mayHaveLost ? { ...lease, offset: keptUpTo, isVoid: true } : undefined
  return true
}

function trackDelivered(draft: Draft, lease: QueueAdvanceLease, offsets: readonly number[], { token, isExact }: AdvanceLeaseReport): void {
  const { worker, leaseMs, attemptsMax } = lease
  const options = token ? { token, expiresMs: 0, dropsOverdue: false, hasDependencies: false, duplicateOf: undefined } : undefined
  const jobs = offsets.map((offset) => ({ offset, key: 0, options }))
  admit(draft, { from: lease.offset, upTo: (offsets.at(-1) ?? -1) + 1, jobs }, NO_LIMITS)
  // Only the node knows which jobs of an inherited range it has received, so they are reserved until it reports on them.
  const isolation = lease.endOffset !== undefined && isExact !== true ? 'pending' : 'shared'
  for (const offset of offsets) {
    const job = draft.job(offset)
    if (job?.state === 'ready')
      draft.set(offset, { ...job, state: 'leased', timeMs: draft.nowMs + leaseMs, worker, leaseMs, attempts: 1, attemptsMax, isolation })
  }
}

/** The holder of a void lease may still settle attempt 1 of a lost record, so it must get a higher number for the new one. */
export function firstFreeAttempt({ progress: { advanceLease } }: Draft, offset: number, worker: string): number {
  return coversOffset(advanceLease, offset) && advanceLease?.worker === worker ? 2 : 1
}

/**
 * Grants the lease if the round has completed a job and left none waiting. It then needs no write of its own, and a delayed copy of the
 * round cannot grant it again.
 */
export function grantAdvanceLease(state: QueueState, draft: Draft, wanted: QueueAdvanceLease, rules: LeaseRules, leasesMax: number): void {
  const { advanceLease, keying, hasConcurrencyLimit } = draft.progress
  if (advanceLease !== undefined || keying !== undefined || hasConcurrencyLimit === true) return
  // A job that a failover has left undelivered must keep its attempts. Those of AMQP and STOMP clients are unlimited.
  if (rules.countsEveryExpiry && !isExchangeWorker(wanted.worker)) return
  // Without a stored epoch, a later truncation would not be detected.
  if (draft.leaderEpoch === undefined || draft.trackedCount + endOf(wanted) - wanted.offset > leasesMax) return
  const areAllLeased = wanted.endOffset !== undefined && state.counts.ready === 0 && draft.available(1).length === 0
  const isEmpty = (draft.trackedCount === 0 || areAllLeased) && draft.backlogs.size === 0 && draft.nextOffset === wanted.offset
  const mayBeCancelled = draft.jobs(wanted.offset, endOf(wanted)).some(() => true) || state.options.cancelled.size > 0
  if (isEmpty && !mayBeCancelled && draft.totals.completed > (state.progress?.totals.completed ?? 0)) draft.progress.advanceLease = wanted
}
