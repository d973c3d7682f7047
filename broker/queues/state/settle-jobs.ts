/** Ends leases and backoffs, because a worker settles a job or because they expire. Pure. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { LeaseRules } from '../../../protocol/jobs/queue-rules.ts'
import { afterExpiry, afterReject, afterRelease, afterRetry, clearsSuspicion } from './attempts.ts'
import type { Draft } from './draft.ts'
import { afterExchangeRetry } from './exchange-rules.ts'
import { withStack } from './job-stacks.ts'
import { finishOverdue } from './option-decisions.ts'
import { isReserved, type Job, type QueueState, transactionKey } from './queue-state.ts'
import type { Settlement, WorkerCall } from './round.ts'
import { isSqsWorker } from './sqs-rules.ts'
import { isDeadLetterHolder, isExchangeWorker } from '../exchange-workers.ts'
import { endHolds } from '../limits/hold-decisions.ts'
import { isWebhookWorker } from '../webhook-queues.ts'

/** Maximum number of leases and backoffs that one decision expires. */
const DUE_MAX = 1000

/** The completion of a job with an id is always recorded, because other jobs can depend on it. */
const NO_RESULTS = 'its worker reports no results'

const LEASE_EXPIRED = 'the lease expired before the worker settled the job'

/**
 * Applies one settlement. Returns an error if the worker no longer holds the lease, the partition has lost the record, or the job is
 * cancelled or acknowledged in another transaction that has not ended.
 */
export function settle(
  draft: Draft,
  worker: string,
  settlement: Settlement,
  logStartOffset: number,
  nowMs: number,
  rules: LeaseRules,
): TidemarkError | undefined {
  const { offset, attempt, outcome } = settlement
  let job = draft.job(offset)
  if (job !== undefined && clearsSuspicion(job, attempt)) draft.set(offset, { ...job, isSuspect: false })
  if (job?.state !== 'leased' || job.worker !== worker || (attempt !== 0 && job.attempts !== attempt)) return leaseLostError(offset)
  if (draft.isLost(offset)) {
    draft.set(offset, undefined)
    return new TidemarkError('INVALID_RECORD_STATE', `the partition has lost record ${offset}`, { outcome: 'failed' })
  }
  if (outcome.kind !== 'done' && isReserved(job)) job = { ...job, isolation: 'shared' }
  const keepsLease = outcome.kind === 'extend' || outcome.kind === 'progress'
  if (job.isCancelled === true) {
    // The lease can still be extended, so that the job blocks its key for as long as its handler runs.
    if (outcome.kind === 'extend') draft.set(offset, { ...job, timeMs: nowMs + outcome.leaseMs, leaseMs: outcome.leaseMs })
    else if (!keepsLease) finishCancelled(draft, offset)
    return new TidemarkError('JOB_CANCELLED', `job ${offset} was cancelled`, { outcome: 'failed' })
  }
  if (job.transaction !== undefined && !keepsLease) {
    if (outcome.kind === 'done-in-transaction' && transactionKey(outcome.transaction) === transactionKey(job.transaction)) return undefined
    return blockedError(offset)
  }
  if ('result' in outcome && outcome.result !== undefined) {
    // Copy the result, which is a view of the request.
    const result = outcome.result && Buffer.from(outcome.result)
    draft.addOutcome({ offset, state: 'completed', attempts: job.attempts, finishedMs: nowMs, result, reason: '' })
  } else if (needsOutcome(job) && (outcome.kind === 'done' || outcome.kind === 'done-in-transaction'))
    draft.addOutcome({ offset, state: 'completed', attempts: job.attempts, finishedMs: nowMs, result: null, reason: NO_RESULTS })
  applyOutcome(draft, job, settlement, logStartOffset, nowMs, rules)
  return undefined
}

function applyOutcome(
  draft: Draft,
  job: Job,
  { offset, outcome }: Settlement,
  logStartOffset: number,
  nowMs: number,
  rules: LeaseRules,
): void {
  const { totals } = draft
  switch (outcome.kind) {
    case 'done':
      draft.set(offset, undefined)
      totals.completed++
      totals.lastCompletedMs = nowMs
      break
    case 'done-in-transaction':
      draft.set(offset, { ...job, transaction: outcome.transaction })
      break
    case 'retry': {
      const retried = withStack(afterRetry(job, nowMs, outcome.delayMs, outcome.reason, rules), outcome.stack, draft.stackBytes)
      draft.set(offset, afterExchangeRetry(draft, job, retried, outcome.reason, nowMs))
      if (hasErrors(job)) draft.addError(offset, outcome.reason, nowMs)
      totals.failed++
      break
    }
    case 'reject':
      draft.set(offset, withStack(afterReject(job, nowMs, outcome.reason), outcome.stack, draft.stackBytes))
      totals.failed++
      break
    case 'return':
      draft.set(offset, afterRelease(outcome.isInterrupted === true ? withoutExpiry(job) : job))
      break
    case 'extend': {
      const isolation = outcome.isStart === true && job.isSuspect ? 'alone' : job.isolation
      draft.set(offset, { ...job, isolation, timeMs: nowMs + outcome.leaseMs, leaseMs: outcome.leaseMs })
      break
    }
    case 'progress':
      break
    case 'gone':
      draft.set(offset, undefined)
      totals[offset < logStartOffset ? 'expired' : 'compacted']++
      if (offset < logStartOffset) totals.lastExpiredMs = nowMs
      break
  }
}

/** Releases the jobs that were leased to retired worker ids but not received. One pass serves all workers that a failover has affected. */
export function releaseUndelivered(draft: Draft, calls: readonly WorkerCall[], nowMs: number, rules: LeaseRules): void {
  const received = new Map(calls.flatMap(({ worker, retirement }) => (retirement ? [[worker, new Set(retirement.received)] as const] : [])))
  for (const [offset, { state, worker }] of draft.jobs())
    if (state === 'leased' && received.get(worker)?.has(offset) === false)
      settle(draft, worker, { offset, attempt: 0, outcome: { kind: 'return' } }, 0, nowMs, rules)
}

export function expireDueJobs(state: QueueState, draft: Draft, nowMs: number, rules: LeaseRules): void {
  for (const offset of state.due(nowMs, DUE_MAX)) {
    const job = draft.job(offset) as Job
    if (draft.isLost(offset)) draft.set(offset, undefined)
    else if (job.isCancelled === true) finishCancelled(draft, offset)
    else if (job.state === 'ready') draft.set(offset, { ...job, timeMs: 0 })
    else if (isDeadLetterHolder(job.worker)) draft.set(offset, { ...job, timeMs: nowMs + job.leaseMs })
    else {
      // The worker of a webhook is a node, so its leases expire only if that node fails or cannot reach the coordinator.
      const isOutage = state.isRestartedLease(offset, job) || isWebhookWorker(job.worker)
      draft.set(offset, afterExpiry(job, nowMs, rules, isOutage))
      if (job.isolation === 'pending') continue
      if (hasErrors(job)) draft.addError(offset, LEASE_EXPIRED, nowMs)
      draft.totals.failed++
    }
  }
  finishOverdue(state, draft, nowMs)
  endHolds(state, draft, nowMs)
}

/** AMQP, STOMP and SQS clients report no errors, and return messages routinely. */
function hasErrors({ worker }: Job): boolean {
  return !isExchangeWorker(worker) && !isSqsWorker(worker)
}

/** The outcome of a retried job must replace its failure. */
function needsOutcome({ options }: Job): boolean {
  return options !== undefined && (options.token !== '' || options.firstAttempt !== undefined)
}

function withoutExpiry(job: Job): Job {
  return job.options?.expiresMs ? { ...job, options: { ...job.options, expiresMs: 0 } } : job
}

function finishCancelled(draft: Draft, offset: number): void {
  draft.set(offset, undefined)
  draft.totals.cancelled++
}

export function endBackoffs(draft: Draft): void {
  for (const [offset, job] of draft.jobs()) if (job.state === 'ready' && job.timeMs > 0) draft.set(offset, { ...job, timeMs: 0 })
}

export function leaseLostError(offset: number): TidemarkError {
  return new TidemarkError('INVALID_RECORD_STATE', `record ${offset} is no longer leased to this worker`, { outcome: 'failed' })
}

export function blockedError(offset: number): TidemarkError {
  return new TidemarkError('CONCURRENT_TRANSACTIONS', `record ${offset} is acknowledged in an open transaction`, { outcome: 'failed' })
}
