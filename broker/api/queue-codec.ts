/** Converts between the messages of the `Queues` service and the types of its operations. Loaded lazily with the service. */
import { fromErrorDetail, toErrorDetail, toPartitionErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import {
  type DescribeQueuesResponse,
  JobOrder,
  JobOutcome,
  type LostJob,
  type PeekJobsResponse,
  type PurgeQueuesResponse,
  type ResetQueueRequest as ResetQueueMessage,
  type Settlement as SettlementMessage,
  type WorkRequest as WorkRequestMessage,
  type WorkResponse,
} from '../../protocol/gen/tidemark/v1/queues.ts'
import { ORDERINGS, policyOf } from '../../protocol/jobs/queue-policy.ts'
import { encodeOrdering } from '../../protocol/jobs/queue-policy-wire.ts'
import { fromRecordMessage, toRecordMessage } from '../../protocol/records/record-message.ts'
import type { JobResponse } from '../queues/leader/job-request.ts'
import type { PeekedJob, QueueDescription } from '../queues/operations/describe-queues.ts'
import type { PurgeResult } from '../queues/operations/purge-queues.ts'
import type { PartitionWorkRequest } from '../queues/operations/queues.ts'
import type { ResetQueueRequest, SetFilterRequest } from '../queues/operations/reset-queues.ts'
import type { Settlement, SettlementOutcome } from '../queues/state/round.ts'
import type { OffsetTarget } from '../records/operations/logs.ts'

const POLICY_ORDERS: readonly JobOrder[] = [JobOrder.FROM_POLICY, JobOrder.FROM_CONCURRENCY_POLICY, JobOrder.FROM_SHARED_POLICY]

/** Decodes a worker's request to lease and settle jobs. Throws `INVALID_REQUEST` for an unknown ordering mode or job outcome. */
export function decodeWorkRequest(message: WorkRequestMessage): PartitionWorkRequest {
  const { group, topic, partition, worker, settlements, maxJobs, maxBytes, leaseMs, attemptsMax, maxWaitMs, policy } = message
  if ((policy !== undefined) !== POLICY_ORDERS.includes(message.order))
    throw new TidemarkError('INVALID_REQUEST', 'a policy and the order FROM_POLICY must be set together', { outcome: 'failed' })
  const { order, filter = [], perKey = 0, startIntervalMs = 0, concurrency = 0, sharedBy = [] } = policy ?? { order: message.order }
  const ordering = ORDERINGS.find((_, number) => number === order)
  if (ordering === undefined)
    throw new TidemarkError('INVALID_REQUEST', `order is ${String(order)}, expected 0 (none), 1 (key) or 2 (latest)`, { outcome: 'failed' })
  return {
    group,
    topic,
    partition,
    worker,
    settlements: settlements.map(decodeSettlement),
    maxJobs,
    maxBytes,
    leaseMs,
    attemptsMax,
    maxWaitMs,
    isOrdered: ordering !== 'none',
    policy: policyOf(filter, ordering, { perKey, startIntervalMs, concurrency, sharedBy: sharedBy.length > 0 ? sharedBy : undefined }),
    fromEnd: message.fromEnd,
    retryNow: message.retryNow,
    retirement: message.retirement,
    reportsStart: message.reportsStart,
    isLeaving: message.leaving,
    reportsResults: message.reportsResults,
  }
}

/** Encodes a worker's request that this node forwards to another node. */
export function encodeWorkRequest({
  settlements,
  isOrdered,
  policy,
  reportsStart = false,
  isLeaving = false,
  reportsResults = false,
  ...request
}: PartitionWorkRequest): WorkRequestMessage {
  const ordering = encodeOrdering(isOrdered, policy)
  return {
    ...request,
    correlationId: 0,
    settlements: settlements.map(encodeSettlement),
    ...ordering,
    reportsStart,
    reportsResults,
    leaving: isLeaving,
  }
}

/** Decodes another node's response to a forwarded worker request. Throws the error in the response, if there is one. */
export function decodeWorkResponse(
  { settlements }: PartitionWorkRequest,
  { error, jobs, lost, waitedMs, warning }: WorkResponse,
): JobResponse {
  if (error !== undefined) throw fromErrorDetail(error)
  const settlementsOf = (listed: readonly LostJob[]): Settlement[] =>
    settlements.filter(({ offset, attempt }) => listed.some((one) => one.offset === offset && one.attempt === attempt))
  return {
    jobs: jobs.map(({ offset, attempt, leaseMs, record, suspect, fromNode, uncountedAttempts }) => ({
      attempt,
      uncountedAttempts,
      leaseMs,
      isSuspect: suspect,
      record: { offset, ...fromRecordMessage(record), isFromNode: fromNode },
    })),
    bytes: 0,
    lost: settlementsOf(lost),
    blocked: settlementsOf(lost.filter(({ blocked }) => blocked)),
    cancelled: settlementsOf(lost.filter(({ cancelled }) => cancelled)),
    waitedMs,
    warning: warning || undefined,
  }
}

export function encodeWorkResponse(correlationId: number, result: JobResponse | TidemarkError): WorkResponse {
  if (TidemarkError.is(result))
    return { correlationId, error: toPartitionErrorDetail(result), jobs: [], lost: [], waitedMs: 0, warning: '' }
  const { jobs, lost, blocked, cancelled, waitedMs, warning = '', isStalled } = result
  return {
    correlationId,
    error: undefined,
    jobs: jobs.map(({ attempt, leaseMs, record, isSuspect, uncountedAttempts }) => ({
      offset: record.offset,
      attempt,
      uncountedAttempts,
      leaseMs,
      suspect: isSuspect,
      fromNode: record.isFromNode === true,
      record: toRecordMessage(record),
    })),
    lost: lost.map((one) => ({
      offset: one.offset,
      attempt: one.attempt,
      blocked: blocked?.includes(one) === true,
      cancelled: cancelled?.includes(one) === true,
    })),
    waitedMs: Math.floor(waitedMs),
    warning,
    isStalled,
  }
}

export function encodeQueueDescriptions(queues: readonly QueueDescription[]): DescribeQueuesResponse {
  return {
    queues: queues.map(({ isPaused, totals, warnings, ...queue }) => ({
      ...queue,
      ...totals,
      warnings: [...warnings],
      filter: [...queue.filter],
      error: toErrorDetail(queue.error),
      paused: isPaused,
    })),
  }
}

export function decodeResetRequest({ target, dryRun, ...request }: ResetQueueMessage): ResetQueueRequest | SetFilterRequest {
  if (target?.$case === 'filter') {
    if (!dryRun && request.partitions.length === 0) return { ...request, filter: target.value.conditions }
    throw new TidemarkError('INVALID_REQUEST', 'a new filter cannot be combined with partitions or dry_run', { outcome: 'failed' })
  }
  return { ...request, target: decodeTarget(target), isDryRun: dryRun }
}

function decodeTarget(target: ResetQueueMessage['target']): OffsetTarget {
  if (target?.$case === 'offset') return { kind: 'offset', offset: target.value }
  if (target?.$case === 'timestampMs') return { kind: 'timestamp', timestampMs: target.value }
  if (target?.$case !== 'filter' && target?.value === true) return { kind: target.$case }
  throw new TidemarkError('INVALID_REQUEST', 'a reset needs a target: earliest, latest, timestamp_ms or offset', { outcome: 'failed' })
}

/** Decodes the jobs of a PeekJobs response. Throws the error in the response, if there is one. */
export function decodePeekedJobs({ error, jobs }: PeekJobsResponse): PeekedJob[] {
  if (error !== undefined) throw fromErrorDetail(error)
  return jobs.map(({ state, record, ...job }) => ({
    ...job,
    state: state as PeekedJob['state'],
    record: { offset: job.offset, ...fromRecordMessage(record) },
  }))
}

export function encodePeekedJobs(jobs: readonly PeekedJob[] | TidemarkError): PeekJobsResponse {
  if (TidemarkError.is(jobs)) return { error: toPartitionErrorDetail(jobs), jobs: [] }
  return { error: undefined, jobs: jobs.map((job) => ({ ...job, record: toRecordMessage(job.record) })) }
}

export function encodePurgeResults(partitions: readonly PurgeResult[]): PurgeQueuesResponse {
  return { partitions: partitions.map((result) => ({ ...result, error: toErrorDetail(result.error) })) }
}

/** Decodes the outcome that a worker reports for a job, such as done, retry or reject. Throws `INVALID_REQUEST` for an unknown outcome. */
export function decodeSettlement(message: SettlementMessage): Settlement {
  return { offset: message.offset, attempt: message.attempt, outcome: decodeOutcome(message) }
}

function decodeOutcome({
  outcome,
  afterMs,
  reason,
  stack,
  start,
  recordGone,
  transaction,
  result: wrapped,
  progress,
}: SettlementMessage): SettlementOutcome {
  const result = wrapped && (wrapped.value ?? null)
  if (result !== undefined && outcome !== JobOutcome.DONE && outcome !== JobOutcome.DONE_IN_TRANSACTION)
    throw new TidemarkError('INVALID_REQUEST', 'only the outcomes DONE and DONE_IN_TRANSACTION can have a result', { outcome: 'failed' })
  if (transaction !== undefined && outcome !== JobOutcome.DONE_IN_TRANSACTION)
    throw new TidemarkError('INVALID_REQUEST', 'only the outcome DONE_IN_TRANSACTION can have a transaction', { outcome: 'failed' })
  switch (outcome) {
    case JobOutcome.DONE:
      return recordGone ? { kind: 'gone' } : { kind: 'done', result }
    case JobOutcome.RETRY:
      return { kind: 'retry', delayMs: afterMs, reason, stack }
    case JobOutcome.REJECT:
      return { kind: 'reject', reason, stack }
    case JobOutcome.RETURN:
      return start ? { kind: 'return', isInterrupted: true } : { kind: 'return' }
    case JobOutcome.RATE_LIMITED:
      return { kind: 'return', pauseMs: afterMs }
    case JobOutcome.EXTEND:
      return { kind: 'extend', leaseMs: afterMs, isStart: start, progress }
    case JobOutcome.PROGRESS:
      return { kind: 'progress', progress: progress ?? '' }
    case JobOutcome.DONE_IN_TRANSACTION:
      if (transaction !== undefined) return { kind: 'done-in-transaction', transaction, result }
      throw new TidemarkError('INVALID_REQUEST', 'the outcome DONE_IN_TRANSACTION needs a transaction', { outcome: 'failed' })
    default:
      throw new TidemarkError('INVALID_REQUEST', `the outcome of a job is ${String(outcome)}, expected 1 to 8`, { outcome: 'failed' })
  }
}

const OUTCOMES: Readonly<Record<SettlementOutcome['kind'], JobOutcome>> = {
  done: JobOutcome.DONE,
  'done-in-transaction': JobOutcome.DONE_IN_TRANSACTION,
  retry: JobOutcome.RETRY,
  reject: JobOutcome.REJECT,
  return: JobOutcome.RETURN,
  extend: JobOutcome.EXTEND,
  progress: JobOutcome.PROGRESS,
  gone: JobOutcome.DONE,
}

export function encodeSettlement({ offset, attempt, outcome }: Settlement): SettlementMessage {
  const pauseMs = outcome.kind === 'return' ? outcome.pauseMs : undefined
  return {
    offset,
    attempt,
    outcome: pauseMs === undefined ? OUTCOMES[outcome.kind] : JobOutcome.RATE_LIMITED,
    afterMs: outcome.kind === 'retry' ? outcome.delayMs : outcome.kind === 'extend' ? outcome.leaseMs : (pauseMs ?? 0),
    reason: 'reason' in outcome ? outcome.reason : '',
    stack: 'stack' in outcome ? outcome.stack : undefined,
    start: (outcome.kind === 'extend' && outcome.isStart === true) || (outcome.kind === 'return' && outcome.isInterrupted === true),
    recordGone: outcome.kind === 'gone',
    transaction: outcome.kind === 'done-in-transaction' ? outcome.transaction : undefined,
    result: 'result' in outcome && outcome.result !== undefined ? { value: outcome.result ?? undefined } : undefined,
    progress: 'progress' in outcome ? outcome.progress : undefined,
  }
}
