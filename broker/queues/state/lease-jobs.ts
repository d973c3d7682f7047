/** Leases the available jobs of a queue to a batch of worker requests. Pure. */
import type { LeaseRules } from '../../../protocol/jobs/queue-rules.ts'
import { isExchangeWorker } from '../exchange-workers.ts'
import { firstFreeAttempt } from './advance-lease.ts'
import { afterReject, isLastAttempt, uncountedAttemptsOf, UNLIMITED_ATTEMPTS } from './attempts.ts'
import type { Draft } from './draft.ts'
import { expiryOf } from './option-state.ts'
import { isReserved, type Job, type QueueState } from './queue-state.ts'
import { priorityOf, rankOf } from './ranks.ts'
import type { LeaseRequest, WorkerCall } from './round.ts'
import { isSqsWorker, REQUEUE_AFTER_RECEIVES, rankAtBack } from './sqs-rules.ts'

const NO_RECEIVES_LEFT = 'the message has reached the maxReceiveCount of its queue'

export interface LeaseContext {
  /** The current time, in milliseconds since 1970. */
  readonly nowMs: number
  /** Maximum number of jobs that are leased at a time. */
  readonly leasesMax: number
  readonly rules: LeaseRules
  /** Whether requests may get the reservations that they ask for. */
  readonly mayReserve?: boolean | undefined
  /** Jobs of a lower priority wait, because more urgent ones have not been read yet. */
  readonly priorityMin?: number | undefined
}

export interface GrantedLease {
  readonly offset: number
  readonly attempt: number
  readonly untilMs: number
  readonly isSuspect: boolean
  readonly isLast: boolean
  readonly isReserved: true | undefined
  /** Undefined if there are none. */
  readonly uncountedAttempts: number | undefined
  /** When the job is overdue unless it has reached its worker. Undefined if it has no expiry time or has started before. */
  readonly expiresMs: number | undefined
}

/**
 * Returns the leases granted to each call. The most urgent and then the oldest jobs go to the earliest call. A job that is suspected of crashing workers is the only
 * job in its response. Reservations get only the jobs that no call wants at once.
 */
export function leaseJobs(
  state: QueueState,
  draft: Draft,
  calls: readonly WorkerCall[],
  { nowMs, leasesMax, rules, mayReserve, priorityMin = 0 }: LeaseContext,
  startsMax = Number.POSITIVE_INFINITY,
): GrantedLease[][] {
  const wantedCount = calls.reduce((sum, { wanted }) => sum + wanted.max, 0)
  const reservedMax = mayReserve === true ? calls.reduce((sum, { wanted }) => sum + (wanted.reserve ?? 0), 0) : 0
  const max = Math.min(wantedCount + reservedMax, startsMax, leasesMax - state.counts.leased)
  let offsets = max > 0 ? draft.available(max) : []
  if (priorityMin > 0) offsets = offsets.filter((offset) => priorityOf(draft.job(offset)) >= priorityMin)
  // Other workers expect the jobs of a response in the order of their offsets.
  if (draft.lastRank > 0 && calls.every(({ worker, wanted }) => wanted.max === 0 || isExchangeWorker(worker)))
    offsets.sort((a, b) => rankOf(a, draft.job(a)) - rankOf(b, draft.job(b)))
  else if (draft.hasPriorities) offsets.sort((a, b) => priorityOf(draft.job(b)) - priorityOf(draft.job(a)))
  let at = 0
  let spareCount = Math.max(0, offsets.length - wantedCount)
  return calls.map(({ worker, wanted }) => {
    const { leaseMs } = wanted
    const isSqs = rules.sqsReceivesMax !== undefined && isSqsWorker(worker)
    // The redrive policy may have changed during a long poll.
    const allowedAttempts = isSqs ? rules.sqsReceivesMax : wanted.attemptsMax
    const leased: GrantedLease[] = []
    const reserve = Math.min(wanted.reserve ?? 0, spareCount)
    spareCount -= reserve
    for (; at < offsets.length && leased.length < wanted.max + reserve; at++) {
      const offset = offsets[at] as number
      const job = draft.job(offset) as Job
      const isExtra = leased.length >= wanted.max
      // Only the coordinator and the partition leader know when such a job is overdue.
      if (isExtra && job.options !== undefined) break
      // A job that was retried after its failure gets all attempts again.
      const attemptsMax = Math.min(UNLIMITED_ATTEMPTS, allowedAttempts + (job.options?.firstAttempt ?? 1) - 1)
      // The next decision finishes an overdue job.
      if (expiryOf(job) <= nowMs) continue
      // The job has failed its last attempt, and was kept only for a late settlement, or the redrive policy has become stricter.
      if ((isSqs || job.reason !== '') && isLastAttempt({ ...job, attemptsMax })) {
        draft.set(offset, afterReject({ ...job, worker }, nowMs, job.reason || NO_RECEIVES_LEFT))
        draft.hasSkippedJobs = true
        continue
      }
      const isSuspect = job.isSuspect && !rules.countsEveryExpiry
      if (leased.length > 0 && (isSuspect || leased[0]?.isSuspect === true)) break
      const skippedCount = job.attempts === 0 ? firstFreeAttempt(draft, offset, worker) - 1 : 0
      // For speed, avoid a spread and keep the field order of `NEW_JOB`. This code runs for every job.
      const held: Job = {
        state: 'leased',
        timeMs: nowMs + leaseMs,
        worker,
        leaseMs,
        reason: '',
        isolation: isExtra ? 'pending' : rules.countsEveryExpiry ? 'shared' : isolationOf(job, wanted),
        attempts: Math.min(job.attempts + 1 + skippedCount, UNLIMITED_ATTEMPTS - 1),
        key: job.key,
        attemptsMax,
        excusedCount: job.excusedCount + skippedCount,
        isSuspect,
        latest: job.latest,
        options: job.options,
        errors: job.errors,
      }
      // After its last receive, a message keeps its place, so that a backlog does not delay its dead letter.
      const isRequeued = isSqs && held.attempts >= REQUEUE_AFTER_RECEIVES && !isLastAttempt(held)
      draft.set(offset, isRequeued ? { ...held, rank: rankAtBack(draft) } : held)
      leased.push(grantedLeaseOf(offset, held))
    }
    return leased
  })
}

/**
 * Decides whether an expiry of the new lease will count against the job: see `Job.isolation`. A worker that does not report when it starts
 * a job is assumed to process one response at a time.
 */
function isolationOf({ isSuspect }: Job, { max, reportsStart }: LeaseRequest): Job['isolation'] {
  if (reportsStart === true) return isSuspect ? 'pending' : 'shared'
  return isSuspect || max === 1 ? 'alone' : 'shared'
}

export function grantedLeaseOf(offset: number, job: Job): GrantedLease {
  const expiresMs = (job.attempts === 1 && job.options?.expiresMs) || undefined
  const uncountedAttempts = uncountedAttemptsOf(job) || undefined
  return {
    offset,
    attempt: job.attempts,
    untilMs: job.timeMs,
    isSuspect: job.isSuspect,
    isLast: isLastAttempt(job),
    isReserved: isReserved(job) || undefined,
    uncountedAttempts,
    expiresMs,
  }
}
