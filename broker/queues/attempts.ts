/**
 * The state transitions of a job after a failed attempt. Pure.
 *
 * When a worker crashes, all of its leases expire, and the coordinator cannot tell which job was the cause. Such a shared expiry is
 * excused: it does not use up the job's attempts. A job that keeps losing its lease becomes a suspect and is delivered alone, and only then
 * does an expiry count against it.
 */
import { type Job, NO_LEASE } from './queue-state.ts'

/** Isolation serializes a worker, which a single crash or a deployment that kills workers does not justify. */
const SUSPECT_AFTER_EXPIRIES = 2

const LEASE_EXPIRED = 'the lease expired: the worker crashed, stalled or lost its connection while it had only this job'

/** Whether a failure that the worker reports for this lease dead-letters the job. */
export function isLastAttempt({ attempts, excusedCount, attemptsMax }: Job): boolean {
  return attempts - excusedCount >= attemptsMax
}

/** The worker reported the failure itself, so the job did not crash it and is no longer a suspect. */
export function afterRetry(job: Job, nowMs: number, delayMs: number, reason: string): Job {
  if (isLastAttempt(job)) return dead(job, nowMs, reason, 'the last attempt failed without a reason')
  return { ...job, ...NO_LEASE, isSuspect: false, timeMs: delayMs > 0 ? nowMs + delayMs : 0 }
}

export function afterReject(job: Job, nowMs: number, reason: string): Job {
  return dead(job, nowMs, reason, 'the worker rejected the job without a reason')
}

/** The worker did not start the job, so the delivery does not count as an attempt. */
export function afterRelease(job: Job): Job {
  return { ...job, ...NO_LEASE, attempts: job.attempts - 1 }
}

export function afterExpiry(job: Job, nowMs: number): Job {
  if (job.isolation === 'pending') return afterRelease(job)
  // The job is the culprit, so the expiries that were excused count as well.
  if (job.isolation === 'alone') return job.attempts >= job.attemptsMax ? dead(job, nowMs, '', LEASE_EXPIRED) : { ...job, ...NO_LEASE }
  const excusedCount = job.excusedCount + 1
  const isSuspect = excusedCount >= SUSPECT_AFTER_EXPIRIES || job.attempts + 1 >= job.attemptsMax
  return { ...job, ...NO_LEASE, excusedCount, isSuspect }
}

function dead(job: Job, nowMs: number, reason: string, defaultReason: string): Job {
  return { ...job, ...NO_LEASE, state: 'dead', timeMs: nowMs, reason: reason.trim() === '' ? defaultReason : reason }
}
