/**
 * Decides a round, which is a batch of worker requests: applies timeouts and settlements, turns newly scanned records into jobs, and leases
 * jobs. Pure: returns the state records to write.
 */
import { type ErrorCode, TidemarkError } from '../../../protocol/errors.ts'
import { gapAt } from '../../../protocol/records/offset-gaps.ts'
import { endAdvanceLease, grantAdvanceLease } from './advance-lease.ts'
import { DEFAULT_LEASE_RULES } from './attempts.ts'
import { Draft } from './draft.ts'
import { admit, admitAhead, expire, hasRoom, type IntakeLimits, refill, urgentJobsOf } from './intake.ts'
import { LateSettlements } from './late-settlements.ts'
import { type GrantedLease, grantedLeaseOf, type LeaseContext, leaseJobs } from './lease-jobs.ts'
import { acknowledgesInTransaction, leadershipProof } from './pending-acks.ts'
import { changePauses, countStarts } from '../limits/hold-decisions.ts'
import { takesTurns } from '../limits/key-turns.ts'
import { applyKeying, recheck } from '../limits/keying.ts'
import { restoreSuperseded, supersedeReturned } from '../limits/latest.ts'
import { review } from '../limits/review.ts'
import type { QueueRecord, QueueState, Round, RoundAnswer } from './queue-state.ts'
import { type LeaderInfo, onlyRetires, type RoundRequest, type RoundResponse, type WorkerCall } from './round.ts'
import { blockedError, endBackoffs, expireDueJobs, leaseLostError, releaseUndelivered, settle } from './settle-jobs.ts'
import { isWebhookWorker } from '../webhook-queues.ts'

export interface RoundContext extends IntakeLimits, LeaseContext {
  /** The number of partitions of the topic. */
  readonly partitionCount: number
  /** The jobs below this offset are older than `jobs.retention.ms`. */
  readonly cutoffOffset?: number
  /** Leaders of earlier epochs are fenced, because this one may already have retired the worker ids of their rounds. */
  readonly latestLeaderEpoch?: number
  /** True if the node has reached `limits.state_memory`. */
  readonly isMemoryFull?: boolean
  /** Whether a review ignores a rescanned record, by offset. */
  readonly neverRun?: ReadonlyMap<number, boolean> | undefined
}

export interface WorkerResult {
  /** One entry per settlement, in order: an error if the worker no longer holds the lease. */
  readonly errors: readonly (TidemarkError | undefined)[]
  readonly leased: readonly GrantedLease[]
}

export interface RoundResult extends Pick<RoundResponse, 'hasSkippedJobs' | 'isDeferred' | 'hasAdmittedUrgent'> {
  readonly records: readonly QueueRecord[]
  /** One result for each worker request in the round, in order. */
  readonly results: readonly WorkerResult[]
}

/**
 * Decides one batch of worker requests. Throws `FENCED_LEADER_EPOCH` if a later leader epoch than the sender's is known, because the
 * sender's records may no longer be in the partition.
 */
export function decideRound(state: QueueState, request: RoundRequest, context: RoundContext): RoundResult {
  const { leader, round } = request
  const last = state.progress?.round
  if (last !== undefined && last.id === round) return { records: [], results: replayRound(state, request.calls, last) }
  if (state.progress === undefined && onlyRetires(request.calls))
    return { records: [], results: request.calls.map(() => ({ errors: [], leased: [] })) }
  const draft = new Draft(
    state,
    { offset: request.scanned.from, partitionCount: context.partitionCount, fromEnd: request.fromEnd },
    leader?.epoch,
  )
  draft.nowMs = context.nowMs
  draft.endOffset = request.endOffset
  draft.keepsErrors = context.isMemoryFull !== true
  const keptUpTo = leader === undefined ? Number.POSITIVE_INFINITY : acceptLeader(draft, leader, context)
  const isLogContinuous = keptUpTo !== undefined
  if (!endAdvanceLease(draft, request, keptUpTo)) return { records: [], results: [], isDeferred: true }
  draft.keepsResults ||= request.calls.some(({ reportsResults }) => reportsResults)
  if (!draft.progress.hasWorkers && request.calls.some(({ worker, wanted }) => wanted.max > 0 && !isWebhookWorker(worker)))
    draft.progress.hasWorkers = true
  if (request.calls.some(({ wanted }) => wanted.max > 0))
    draft.progress.hasConcurrencyLimit = request.concurrency !== undefined || undefined
  const { nowMs, rules } = context
  expireDueJobs(state, draft, nowMs, rules)
  const late = rules.allowsLateSettlement ? new LateSettlements(state, draft, context) : undefined
  const errors = request.calls.map(({ worker, settlements }) =>
    settlements.map((settlement) => {
      late?.restoreLease(worker, settlement)
      return settle(draft, worker, settlement, request.logStartOffset, nowMs, rules)
    }),
  )
  if (request.calls.some(({ retirement }) => retirement)) releaseUndelivered(draft, request.calls, nowMs, rules)
  if (request.calls.some(({ retryNow }) => retryNow)) endBackoffs(draft)
  changePauses(state, draft, request.calls)
  if (request.policy !== undefined) applyKeying(draft, request.policy)
  supersedeReturned(draft)
  const hasAdmittedUrgent = isLogContinuous && takeIn(state, draft, request, context)
  const mayLease = isLogContinuous && isUpToDate(state, draft, request, context)
  const { leasesMax } = late ?? context
  const priorityMin = hasAdmittedUrgent ? request.urgent?.priorityMin : 0
  const leasing = { nowMs, rules, leasesMax, priorityMin, mayReserve: context.mayReserve && isUnrestricted(draft, request, context) }
  const leased = mayLease ? leaseJobs(state, draft, request.calls, leasing, request.policy?.startsMax) : []
  if (draft.progress.keying?.keyIntervalMs !== undefined) countStarts(state, draft, leased.flat())
  if (mayLease && request.advance?.wanted !== undefined) grantAdvanceLease(state, draft, request.advance.wanted, rules, leasesMax)
  const results = request.calls.map((_, at) => ({ errors: errors[at] ?? [], leased: leased[at] ?? [] }))
  // A request without an id may arrive between two attempts of a round, so it keeps that round's result.
  if (round !== undefined) draft.progress.round = { id: round, answers: results.map(toStoredResult) }
  const records = draft.records()
  return {
    records: records.length === 0 && request.calls.some(acknowledgesInTransaction) ? leadershipProof(state) : records,
    results,
    hasSkippedJobs: draft.hasSkippedJobs,
    hasAdmittedUrgent: hasAdmittedUrgent || undefined,
  }
}

/** Whether a job may start at any time after its lease, and costs no other job its turn meanwhile. */
function isUnrestricted({ progress }: Draft, { policy, concurrency }: RoundRequest, { rules }: RoundContext): boolean {
  return rules.countsEveryExpiry && progress.keying === undefined && concurrency === undefined && policy?.startsMax === undefined
}

/** Updates the jobs from the records that the leader has scanned. Returns `RoundResponse.hasAdmittedUrgent`. */
function takeIn(state: QueueState, draft: Draft, request: RoundRequest, context: RoundContext): boolean {
  const { scanned, rescanned, urgent, logStartOffset, policy } = request
  expire(draft, Math.max(logStartOffset, context.cutoffOffset ?? 0), context.nowMs, context.gaps)
  if (draft.progress.recheck !== undefined) {
    if (rescanned !== undefined) recheck(draft, rescanned, logStartOffset)
    return false
  }
  if (rescanned !== undefined && policy?.ordering === 'latest') review(draft, rescanned, logStartOffset, context.neverRun)
  if (rescanned !== undefined) refill(state, draft, rescanned, context.unfinishedMax)
  // The order of a key's jobs is that of the log, so none of them may be admitted early.
  const mayOvertake = urgent !== undefined && policy?.ordering === 'none'
  admit(draft, scanned, context, mayOvertake)
  return mayOvertake && admitAhead(draft, urgentJobsOf(scanned, urgent), context.unfinishedMax)
}

/** Whether the queue knows enough about its keys to lease jobs. If not, the leader follows up with another round. */
function isUpToDate(
  state: QueueState,
  draft: Draft,
  { policy, scanned, rescanned }: RoundRequest,
  { unfinishedMax }: RoundContext,
): boolean {
  const before = state.progress
  if (draft.progress.recheck !== undefined || before?.recheck !== undefined) return false
  const { keying } = draft.progress
  const hasLimit = (name: 'perKey' | 'isFair' | 'keyIntervalMs'): boolean => (keying?.[name] || 0) === (before?.keying?.[name] || 0)
  if (!hasLimit('perKey') || !hasLimit('isFair') || !hasLimit('keyIntervalMs')) return false
  if ((keying?.isLatest !== true && !takesTurns(keying)) || policy?.scanTarget === undefined) return true
  // A short review ends in the next round, which can then lease the redriven jobs together with the others.
  if (draft.progress.review !== undefined && before?.review === undefined) return false
  // Newer records may supersede the waiting jobs or have an earlier turn, so first admit as many as the limit allows.
  const isRefilling = rescanned !== undefined && draft.totals.superseded > (before?.totals.superseded ?? 0) && draft.backlogs.size > 0
  const isAtLimit = !hasRoom(draft, unfinishedMax) && draft.nextOffset < scanned.upTo
  return !isRefilling && (isAtLimit || draft.nextOffset >= policy.scanTarget)
}

/** Expires the leases and backoffs that are due, without waiting for a worker request. */
export function applyTimeouts(state: QueueState, nowMs: number, rules = DEFAULT_LEASE_RULES): readonly QueueRecord[] {
  if ((state.nextTimeMs ?? Number.POSITIVE_INFINITY) > nowMs) return []
  const draft = new Draft(state)
  expireDueJobs(state, draft, nowMs, rules)
  supersedeReturned(draft)
  return draft.records()
}

/** The indexes of the settlements that had no effect. */
export function refusedSettlements({ errors }: WorkerResult): Readonly<Record<'lost' | 'blocked' | 'cancelled', readonly number[]>> {
  const lost = errors.flatMap((error, index) => (error === undefined ? [] : [index]))
  const withCode = (code: ErrorCode): number[] => lost.filter((index) => errors[index]?.code === code)
  return { lost, blocked: withCode('CONCURRENT_TRANSACTIONS'), cancelled: withCode('JOB_CANCELLED') }
}

function toStoredResult(result: WorkerResult): RoundAnswer {
  // A replayed round reports cancelled jobs only as lost.
  const { lost, blocked } = refusedSettlements(result)
  return { lost, blocked, leased: result.leased.map(({ offset }) => offset) }
}

/** Rebuilds the results for a retried round whose first response was lost. Omits the jobs whose leases have expired in the meantime. */
function replayRound(state: QueueState, calls: readonly WorkerCall[], { answers }: Round): WorkerResult[] {
  return calls.map(({ worker, settlements }, at) => {
    const { lost, blocked = [], leased }: RoundAnswer = answers[at] ?? { lost: [], leased: [] }
    return {
      errors: settlements.map(({ offset }, index) =>
        blocked.includes(index) ? blockedError(offset) : lost.includes(index) ? leaseLostError(offset) : undefined,
      ),
      leased: leased.flatMap((offset) => {
        const job = state.job(offset)
        return job?.state === 'leased' && job.worker === worker ? [grantedLeaseOf(offset, job)] : []
      }),
    }
  })
}

/**
 * Reconciles the queue state with the log of a new partition leader. Returns the offset below which that log has the records of the stored
 * leader epoch, or undefined if the leader has not reported that yet.
 */
function acceptLeader(draft: Draft, { epoch, inherited }: LeaderInfo, { gaps, latestLeaderEpoch = 0 }: RoundContext): number | undefined {
  const { leaderEpoch } = draft
  const latestEpoch = Math.max(leaderEpoch ?? 0, latestLeaderEpoch)
  if (latestEpoch > epoch)
    throw new TidemarkError('FENCED_LEADER_EPOCH', `leader epoch ${epoch} is stale: the partition has a leader of epoch ${latestEpoch}`, {
      outcome: 'failed',
    })
  if (leaderEpoch === undefined || leaderEpoch === epoch) return Number.POSITIVE_INFINITY
  if (inherited?.epoch !== leaderEpoch) return undefined
  // A queue that was restored from a later moment than its topic has scanned records that are lost.
  const gap = gapAt(gaps, draft.nextOffset) ?? gapAt(gaps, draft.progress.aheadOffset ?? draft.nextOffset)
  const upTo = Math.min(inherited.upTo, gap?.startOffset ?? inherited.upTo)
  if (upTo < draft.nextOffset) restoreSuperseded(draft, upTo)
  draft.truncate(upTo, epoch)
  if (gap !== undefined) for (const [offset] of draft.jobs(gap.startOffset, gap.endOffset)) draft.discard(offset)
  return upTo
}
