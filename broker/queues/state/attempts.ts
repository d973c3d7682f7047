/**
 * The state transitions of a job after a failed attempt. Pure.
 *
 * When a worker crashes, all of its leases expire, and the coordinator cannot tell which job was the cause. Such a shared expiry is
 * *excused*: it does not use up the job's attempts. A job whose lease keeps expiring becomes a *suspect* and is delivered alone. Only then
 * does an expiry count as a failed attempt. An expiry that an outage of the cluster explains is always excused, and makes no job a suspect.
 * With `jobs.lease.expiry=count`, every expiry counts.
 */
import type { LeaseRules } from '../../../protocol/jobs/queue-rules.ts'
import { isReserved, type Job, NO_LEASE } from './queue-state.ts'
import { isSqsWorker } from './sqs-rules.ts'

/** The `attemptsMax` that never dead-letters a job. The delivery count stops just below it. */
export const UNLIMITED_ATTEMPTS = 0x7fff_ffff

export const DEFAULT_LEASE_RULES: LeaseRules = { allowsLateSettlement: false, countsEveryExpiry: false }

/**
 * The number of lease expiries after which a job is suspected of crashing workers and is delivered alone. One expiry is not enough: running
 * a job alone blocks the worker's other jobs, and a single crash or a deployment does not justify that.
 */
const SUSPECT_AFTER_EXPIRIES = 2

const LEASE_EXPIRED = 'the lease expired: the worker crashed, stalled or lost its connection while it had only this job'
const LAST_LEASE_EXPIRED = 'the lease of the last attempt expired'

/** Whether the current lease is the job's last attempt, so that a failure reported by the worker dead-letters the job. */
export function isLastAttempt({ attempts, excusedCount, attemptsMax }: Job): boolean {
  return attempts - excusedCount >= attemptsMax
}

/** How many of the job's deliveries do not count towards its attempts: excused expiries, and those before it was retried manually. */
export function uncountedAttemptsOf({ excusedCount, options }: Job): number {
  return excusedCount + (options?.firstAttempt ?? 1) - 1
}

/**
 * Returns the job's state after the worker requested a retry. The worker survived to report the failure, so the job is no longer suspected
 * of crashing workers.
 */
export function afterRetry(job: Job, nowMs: number, delayMs: number, reason: string, rules: LeaseRules): Job {
  const after = isLastAttempt(job) ? dead(job, nowMs, reason, 'the last attempt failed without a reason') : delayed(job, nowMs, delayMs)
  return delayMs > 0 ? after : keepingHolder(job, after, rules)
}

function delayed(job: Job, nowMs: number, delayMs: number): Job {
  // The stored duration has 32 bits.
  const leaseMs = delayMs > 0 && delayMs <= 0xffff_ffff ? Math.ceil(delayMs) : 0
  return { ...job, ...NO_LEASE, isSuspect: false, leaseMs, timeMs: delayMs > 0 ? nowMs + delayMs : 0 }
}

export function afterReject(job: Job, nowMs: number, reason: string): Job {
  return dead(job, nowMs, reason, 'the worker rejected the job without a reason')
}

/** Returns the job's state after the worker released it without starting it. The delivery does not count as an attempt. */
export function afterRelease(job: Job): Job {
  return { ...job, ...NO_LEASE, attempts: job.attempts - 1 }
}

export function afterExpiry(job: Job, nowMs: number, rules: LeaseRules, isOutage: boolean): Job {
  if (job.isolation === 'pending' && !isReserved(job)) return afterRelease(job)
  if (rules.countsEveryExpiry) return afterRetry(job, nowMs, 0, LAST_LEASE_EXPIRED, rules)
  const after = isOutage ? { ...job, ...NO_LEASE, excusedCount: job.excusedCount + 1 } : afterIsolatingExpiry(job, nowMs)
  return keepingHolder(job, after, rules)
}

/**
 * Whether a settlement of an expired lease clears the suspicion against its job, because it shows that the worker has survived. The last
 * attempt stays isolated, so that a job that always outlasts its lease is still dead-lettered.
 */
export function clearsSuspicion(job: Job, attempt: number): boolean {
  return job.state === 'ready' && job.isSuspect && (attempt === 0 || attempt === job.attempts) && job.attempts + 1 < job.attemptsMax
}

function afterIsolatingExpiry(job: Job, nowMs: number): Job {
  // The worker was running only this job, so the job is held responsible. Its earlier lease expiries now count as failed attempts too.
  if (job.isolation === 'alone') return job.attempts >= job.attemptsMax ? dead(job, nowMs, '', LEASE_EXPIRED) : { ...job, ...NO_LEASE }
  const excusedCount = Math.min(job.excusedCount + 1, job.attempts)
  const isSuspect = excusedCount >= SUSPECT_AFTER_EXPIRIES || job.attempts + 1 >= job.attemptsMax
  return { ...job, ...NO_LEASE, excusedCount, isSuspect }
}

/**
 * Keeps the holder of an ended lease, if the rules allow late settlement. If they also count every expiry, a job without attempts stays
 * ready with its failure reason, and is dead-lettered instead of being leased again. That excludes a job that could be superseded meanwhile.
 */
function keepingHolder(leased: Job, after: Job, { allowsLateSettlement, countsEveryExpiry }: LeaseRules): Job {
  if (!allowsLateSettlement || (after.state === 'dead' && (!countsEveryExpiry || after.latest !== undefined))) return after
  const isolation = after.excusedCount > leased.excusedCount ? 'shared' : 'alone'
  return { ...after, state: 'ready', timeMs: 0, worker: leased.worker, isolation }
}

/** Gives a ready job back to its last lease holder. The attempt continues, so its expiry is no longer excused. */
export function withRestoredLease(job: Job, nowMs: number): Job {
  const excusedCount = job.excusedCount - Number(job.isolation === 'shared')
  return { ...job, state: 'leased', timeMs: nowMs, reason: '', excusedCount }
}

function dead(job: Job, nowMs: number, reason: string, defaultReason: string): Job {
  const worker = isSqsWorker(job.worker) ? job.worker : ''
  return { ...job, ...NO_LEASE, state: 'dead', worker, timeMs: nowMs, reason: reason.trim() === '' ? defaultReason : reason }
}
