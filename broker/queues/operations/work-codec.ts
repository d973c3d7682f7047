/** Converts between the messages of `Work` and `PeekJobs` and the requests and records of a partition leader. */
import { fromErrorDetail, toErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import {
  JobOrder,
  type LostJob,
  type PeekJobsResponse,
  type WorkRequest as WorkRequestMessage,
  type WorkResponse,
} from '../../../protocol/gen/tidemark/v1/queues.ts'
import { ORDERINGS, policyOf } from '../../../protocol/jobs/queue-policy.ts'
import { encodeOrdering } from '../../../protocol/jobs/queue-policy-wire.ts'
import { fromRecordMessage, toRecordMessage } from '../../../protocol/records/record-message.ts'
import { decodeSettlement, encodeSettlement } from '../coordinator/settlement-codec.ts'
import type { JobResponse } from '../leader/job-request.ts'
import type { PeekedJob } from './peek-jobs.ts'
import type { PartitionWorkRequest } from './queues.ts'
import type { Settlement } from '../state/round.ts'

const POLICY_ORDERS: readonly JobOrder[] = [
  JobOrder.FROM_POLICY,
  JobOrder.FROM_CONCURRENCY_POLICY,
  JobOrder.FROM_SHARED_POLICY,
  JobOrder.FROM_FAIR_POLICY,
]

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
    policy: policyOf(filter, ordering, {
      perKey,
      startIntervalMs,
      concurrency,
      sharedBy: sharedBy.length > 0 ? sharedBy : undefined,
      isFair: policy?.isFair || undefined,
      keyIntervalMs: policy?.keyIntervalMs === 0 ? undefined : policy?.keyIntervalMs,
    }),
    fromEnd: message.fromEnd,
    retryNow: message.retryNow,
    retirement: message.retirement,
    reportsStart: message.reportsStart,
    isLeaving: message.leaving,
    reportsResults: message.reportsResults,
    reserve: message.reserve,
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
    jobs: jobs.map(({ offset, attempt, leaseMs, record, suspect, fromNode, uncountedAttempts, reserved, ahead }) => ({
      attempt,
      uncountedAttempts,
      leaseMs,
      isSuspect: suspect,
      isReserved: reserved,
      isAhead: ahead,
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
  if (TidemarkError.is(result)) return { correlationId, error: toErrorDetail(result), jobs: [], lost: [], waitedMs: 0, warning: '' }
  const { jobs, lost, blocked, cancelled, waitedMs, warning = '', isStalled } = result
  return {
    correlationId,
    error: undefined,
    jobs: jobs.map(({ attempt, leaseMs, record, isSuspect, uncountedAttempts, isReserved, isAhead }) => ({
      offset: record.offset,
      attempt,
      uncountedAttempts,
      leaseMs,
      suspect: isSuspect,
      reserved: isReserved,
      ahead: isAhead,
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

/** Decodes the jobs of a PeekJobs response. Throws the error in the response, if there is one. */
export function decodePeekedJobs({ error, jobs }: PeekJobsResponse): PeekedJob[] {
  if (error !== undefined) throw fromErrorDetail(error)
  return jobs.map(({ record, ...job }) => ({ ...job, record: { offset: job.offset, ...fromRecordMessage(record) } }))
}

export function encodePeekedJobs(jobs: readonly PeekedJob[] | TidemarkError): PeekJobsResponse {
  if (TidemarkError.is(jobs)) return { error: toErrorDetail(jobs), jobs: [] }
  return { error: undefined, jobs: jobs.map((job) => ({ ...job, record: toRecordMessage(job.record) })) }
}
