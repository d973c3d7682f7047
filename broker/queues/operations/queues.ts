/**
 * The Work operation on a partition leader: validates and authorizes a worker's request, applies its quota, and submits it to the queue.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import { Filter, hasComparison } from '../../../protocol/records/filter.ts'
import { isInternalTopic, TRANSACTION_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { boundedStack, checkProgressSize, checkResultSize, REQUEST_RESULT_BYTES_MAX } from '../../../protocol/jobs/job-results.ts'
import { isJson } from '../../../protocol/json/json-check.ts'
import { validateGroupId } from '../../../protocol/naming/names.ts'
import {
  CONCURRENCY_MAX,
  PAUSE_MAX_MS,
  PER_KEY_MAX,
  START_INTERVAL_MAX_MS,
  START_INTERVAL_MIN_MS,
  type WorkerPolicy,
} from '../../../protocol/jobs/queue-policy.ts'
import { leaseRulesOf, RECEIVED_OFFSETS_MAX } from '../../../protocol/jobs/queue-rules.ts'
import { TRANSACTION_EPOCH_MAX } from '../../../protocol/transactions/limits.ts'
import { authorize, NODE_ACCESS, type Permission } from '../../access/access.ts'
import { checkNotRouteGroup } from '../../groups/route-groups.ts'
import { checkLength, checkRange, invalidRequest } from '../../limits/request-checks.ts'
import type { ResponseShare } from '../../limits/response-memory.ts'
import type { Partition } from '../../partitions/partition.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import type { Caller } from '../../records/router.ts'
import { UNLIMITED_ATTEMPTS } from '../state/attempts.ts'
import { changesQueue, type JobRequest, type JobResponse } from '../leader/job-request.ts'
import type { PartitionQueue } from '../leader/partition-queue.ts'
import { pausesKey, requestedPauseMs } from '../limits/pause.ts'
import { pausedQueues, poolOf } from '../limits/shared-limits.ts'
import type { Queues } from '../queues.ts'
import { acknowledgesInTransaction } from '../state/pending-acks.ts'
import { resultBytesOf, type Settlement, type SettlementOutcome } from '../state/round.ts'
import { checkNotFenced } from '../exchange-workers.ts'
import { checkMayLease } from '../webhook-queues.ts'

export type QueueOperationDeps = Pick<
  PartitionServices,
  'checkServing' | 'config' | 'partitions' | 'purgatory' | 'quotas' | 'runtime' | 'view'
> & {
  readonly queues: Queues
}

const WORKER_ID_LENGTH_MAX = 64
const JOBS_MAX = 1000
const ATTEMPTS_MAX = 1_000_000
const LEASE_DEFAULT_MS = 30_000
const LEASE_MIN_MS = 1000
const LEASE_MAX_MS = 12 * 3_600_000
const ATTEMPTS_DEFAULT = 5
const DELAY_MAX_MS = 366 * 86_400_000

/** Failure reasons are truncated to this length. */
const REASON_LENGTH_MAX = 500

/** The response size limit if the worker sets none. Fits into the default message limit of gRPC clients. */
const DEFAULT_RESPONSE_BYTES = 3 * 1024 * 1024

export interface PartitionWorkRequest {
  readonly group: string
  readonly topic: string
  readonly partition: number
  readonly worker: string
  readonly settlements: readonly Settlement[]
  readonly maxJobs: number
  /** Maximum size of the response. For this field, `leaseMs` and `attemptsMax`, 0 selects the default. */
  readonly maxBytes: number
  readonly leaseMs: number
  readonly attemptsMax: number
  readonly maxWaitMs: number
  readonly isOrdered: boolean
  readonly policy?: WorkerPolicy | undefined
  readonly fromEnd: boolean
  /** Ends the backoff of all delayed jobs. */
  readonly retryNow: boolean
  /** True if the worker reports when it starts a job that is suspected of crashing workers. See `LeaseRequest`. */
  readonly reportsStart?: boolean
  /** True if the worker is shutting down, which ends its waiting long polls. See `JobRequest`. */
  readonly isLeaving?: boolean
  /** True if the worker reports results. See `WorkerCall`. */
  readonly reportsResults?: boolean
  readonly retirement?: JobRequest['retirement']
  /** Only for nodes. See `LeaseRequest`. */
  readonly reserve?: number | undefined
}

/** A request in progress. */
export interface PendingWork {
  /** Cancels the request. Jobs that were leased for it are released. */
  cancel(): void
}

/**
 * Settles the jobs listed in the request, and leases new ones. Calls `done` once, possibly synchronously. Throws if the request is invalid
 * or unauthorized. The bytes of the response are reserved in `memory`, and the caller must release them after sending the response.
 */
export function work(
  caller: Caller,
  broker: QueueOperationDeps,
  memory: ResponseShare,
  request: PartitionWorkRequest,
  done: (response: JobResponse | TidemarkError) => void,
): PendingWork {
  broker.checkServing()
  const { quotas, purgatory, runtime } = broker
  const check = (): void => checkWorker(caller, broker, request)
  check()
  if (request.reserve !== undefined && caller.access !== NODE_ACCESS) throw invalidRequest('reserve can only be set by a node')
  let jobRequest = toJobRequest(broker, request)
  const startedMs = runtime.clock.monotonic()
  let isCancelled = false
  let pending: PendingWork | undefined
  const submit = (queue: PartitionQueue): void => {
    if (isCancelled) return
    const nowMs = runtime.clock.monotonic()
    const quotaBytes = quotas.readableBytes(caller)
    // If the caller is over its quota, park the request, but only if it just asks for jobs. Settlements are applied without delay, and
    // their response has no new jobs.
    if (quotaBytes === 0 && jobRequest.wanted.max > 0 && !changesQueue(jobRequest) && nowMs < jobRequest.deadlineMs) {
      quotas.recordThrottled()
      if (purgatory.isFull) return done(new TidemarkError('BUSY', 'too many requests are parked on this node', { retryAfterMs: 1000 }))
      const untilMs = Math.min(nowMs + quotas.waitMs('consumer_byte_rate', caller), jobRequest.deadlineMs)
      const parked = purgatory.park([], Number.POSITIVE_INFINITY, untilMs, resume)
      pending = { cancel: () => void purgatory.remove(parked) }
      return
    }
    const maxBytes = Math.min(jobRequest.maxBytes, memory.responseBytesMax, quotaBytes)
    pending = queue.submit(
      { ...jobRequest, wanted: { ...jobRequest.wanted, ...(quotaBytes === 0 && { max: 0 }) }, maxBytes, check, access: caller.access },
      (response) => {
        if (TidemarkError.is(response)) return done(response)
        memory.take(response.bytes)
        quotas.count('consumer_byte_rate', caller, response.bytes)
        done({ ...response, waitedMs: response.waitedMs + nowMs - startedMs })
      },
    )
  }
  const begin = (): void => {
    broker.queues.checkParkedLimit()
    const queue = broker.queues.at(request.group, ledPartition(broker, request))
    memory.whenRoom(() => submit(queue))
  }
  const resume = (): void => {
    try {
      broker.checkServing()
      check()
      begin()
    } catch (error) {
      done(TidemarkError.from(error))
    }
  }
  const steps = [changePause(broker, request), enablePolicy(broker, request)].filter((step) => step !== undefined)
  if (jobRequest.settlements.some(pausesKey)) {
    const keyed = broker.queues.withPausedKeys(ledPartition(broker, request), jobRequest.settlements)
    steps.push(keyed.then((settlements) => void (jobRequest = { ...jobRequest, settlements })))
  }
  if (steps.length === 0) begin()
  else Promise.all(steps).then(resume, (error: unknown) => done(TidemarkError.from(error)))
  return {
    cancel: () => {
      isCancelled = true
      pending?.cancel()
    },
  }
}

function ledPartition({ partitions }: QueueOperationDeps, request: PartitionWorkRequest): Partition {
  const partition = partitions.find(request.topic, request.partition, undefined)
  partition.checkLeadership(undefined)
  return partition
}

/** Starts or ends a pause. Returns undefined if the request does neither. */
function changePause(broker: QueueOperationDeps, request: PartitionWorkRequest): Promise<void> | undefined {
  const pauseMs = requestedPauseMs(request.settlements)
  if (pauseMs === 0 && !request.retryNow) return undefined
  const partition = ledPartition(broker, request)
  return pauseMs > 0
    ? broker.queues.pause(pausedQueues(broker.view.image, request), pauseMs)
    : broker.queues.endPause(request.group, partition)
}

/** An earlier version would ignore these limits, and could not parse a comparison. */
function enablePolicy({ queues }: QueueOperationDeps, { policy }: PartitionWorkRequest): Promise<void> | undefined {
  if (policy !== undefined && hasComparison(policy.filter)) return queues.enable('comparisons')
  return policy?.isFair === true || policy?.keyIntervalMs !== undefined ? queues.enable('key-turns') : undefined
}

function checkWorker({ access }: Caller, { view }: QueueOperationDeps, request: PartitionWorkRequest): void {
  authorize(access, workPermissions(request))
  if (request.policy?.sharedBy !== undefined) authorize(access, request.policy.sharedBy.flatMap(workPermissions))
  if (request.maxJobs > 0) {
    checkMayLease(view.image, request)
    checkNotFenced(view.image, request.worker)
  }
  // Any leased job can become a dead letter without a further request, when its lease expires.
  if (request.maxJobs > 0 || request.settlements.some(({ outcome }) => outcome.kind === 'reject' || outcome.kind === 'retry'))
    access.checkCompanion('dead', request)
  if (usesResults(request)) access.checkCompanion('results', request)
}

function usesResults({ reportsResults, settlements }: PartitionWorkRequest): boolean {
  return (
    reportsResults === true ||
    settlements.some(
      ({ outcome }) => ('result' in outcome && outcome.result !== undefined) || ('progress' in outcome && outcome.progress !== undefined),
    )
  )
}

export function workPermissions({ group, topic }: Pick<PartitionWorkRequest, 'group' | 'topic'>): readonly Permission[] {
  return [
    ['read', 'group', group],
    ['read', 'topic', topic],
  ]
}

/** Whether the queue has plain lease expiry, as with `jobs.lease.expiry=count`. */
export function countsEveryExpiry(
  view: QueueOperationDeps['view'],
  { group, topic }: Pick<PartitionWorkRequest, 'group' | 'topic'>,
): boolean {
  const config = view.image.topics.get(topic)?.config
  return config !== undefined && leaseRulesOf(config, topic, group).countsEveryExpiry
}

/** Validates the request and applies the defaults. Throws `INVALID_REQUEST` for an invalid field. */
function toJobRequest({ config, runtime, view }: QueueOperationDeps, request: PartitionWorkRequest): Omit<JobRequest, 'check'> {
  const { group, topic, worker, settlements, maxJobs, isOrdered, fromEnd, retryNow, retirement } = request
  validateGroupId(group)
  checkNotRouteGroup(view.image, group)
  if (isInternalTopic(topic)) throw invalidRequest(`topic ${topic} is internal and cannot be read as a queue`)
  if (worker === '') throw invalidRequest('the worker id is empty')
  checkLength('worker', worker, WORKER_ID_LENGTH_MAX)
  if (settlements.length > JOBS_MAX)
    throw invalidRequest(`${settlements.length} settlements in one request, at most ${JOBS_MAX} are allowed`)
  // No coordinator could end the transaction. The error is retriable, because this node's metadata may lag.
  if (acknowledgesInTransaction(request) && !view.image.topics.has(TRANSACTION_STATE_TOPIC))
    throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', 'no transactional producer has been initialized in this cluster', {
      outcome: 'failed',
    })
  const leaseMs = request.leaseMs || LEASE_DEFAULT_MS
  checkRange('max_jobs', maxJobs, 0, JOBS_MAX)
  if (retirement !== undefined) {
    if (maxJobs > 0) throw invalidRequest('a request that retires a worker id cannot lease jobs: set max_jobs to 0')
    checkRange('the number of received jobs', retirement.received.length, 0, RECEIVED_OFFSETS_MAX)
  }
  // A topic that this node does not know yet gets a retriable error later, which must not be preempted here.
  const leaseMinMs = countsEveryExpiry(view, request) || !view.image.topics.has(topic) ? 1 : LEASE_MIN_MS
  checkRange('lease_ms', leaseMs, leaseMinMs, LEASE_MAX_MS)
  const attemptsMax = request.attemptsMax || ATTEMPTS_DEFAULT
  if (attemptsMax !== UNLIMITED_ATTEMPTS) checkRange('attempts_max', attemptsMax, 1, ATTEMPTS_MAX)
  const bounded = settlements.map((settlement) => ({ ...settlement, outcome: boundedOutcome(settlement, leaseMinMs) }))
  const resultBytes = resultBytesOf({ settlements: bounded })
  if (resultBytes > REQUEST_RESULT_BYTES_MAX)
    throw invalidRequest(
      `the results in one request have ${resultBytes} bytes, at most ${REQUEST_RESULT_BYTES_MAX} are allowed`,
      'RESULT_TOO_LARGE',
    )
  return {
    worker,
    settlements: bounded,
    wanted: { max: maxJobs, leaseMs, attemptsMax, reportsStart: request.reportsStart ?? false, reserve: request.reserve },
    maxBytes: Math.min(request.maxBytes || DEFAULT_RESPONSE_BYTES, config.limits.fetchBytesMax),
    deadlineMs: runtime.clock.monotonic() + Math.min(request.maxWaitMs, config.limits.fetchMaxWaitMs),
    isOrdered,
    policy: request.policy && checkedPolicy(request.policy, isOrdered),
    pool: poolOf(view.image, request),
    fromEnd,
    retryNow,
    retirement,
    isLeaving: request.isLeaving ?? false,
    reportsResults: request.reportsResults,
  }
}

function checkedPolicy(policy: WorkerPolicy, isOrdered: boolean): WorkerPolicy {
  const { filter, perKey, startIntervalMs } = policy
  Filter.from(filter)
  checkRange('concurrency', policy.concurrency, 0, CONCURRENCY_MAX)
  checkRange('per_key', perKey, 0, PER_KEY_MAX)
  if (perKey > 0 && isOrdered) throw invalidRequest('per_key requires the order NONE: the other orders run one job of a key at a time')
  checkInterval('start_interval_ms', startIntervalMs)
  checkInterval('key_interval_ms', policy.keyIntervalMs ?? 0)
  return policy
}

function checkInterval(name: string, ms: number): void {
  if (ms !== 0 && !(ms >= START_INTERVAL_MIN_MS && ms <= START_INTERVAL_MAX_MS))
    throw invalidRequest(`${name} is ${ms}, expected 0, or ${START_INTERVAL_MIN_MS} to ${START_INTERVAL_MAX_MS}`)
}

function boundedOutcome({ attempt, outcome }: Settlement, leaseMinMs: number): SettlementOutcome {
  if (outcome.kind === 'done-in-transaction') {
    // With attempt 0, a delayed request could acknowledge a later delivery of the job.
    if (attempt === 0) throw invalidRequest('an acknowledgement in a transaction needs the attempt number of the job')
    checkRange('epoch of a transaction', outcome.transaction.epoch, 0, TRANSACTION_EPOCH_MAX)
    checkRange('producer_id of a transaction', outcome.transaction.producerId, 0, Number.MAX_SAFE_INTEGER)
  }
  if ('result' in outcome) checkResultSize(outcome.result)
  if ('progress' in outcome && outcome.progress !== undefined) {
    checkProgressSize(outcome.progress)
    if (!isJson(Buffer.from(outcome.progress))) throw invalidRequest('the progress of a job must be JSON text')
  }
  if (outcome.kind === 'return' && (outcome.pauseMs ?? outcome.keyPause?.durationMs) === 0) return { kind: 'return' }
  if (outcome.kind === 'gone') throw invalidRequest('record_gone can only be set by a node')
  if (outcome.kind === 'extend') checkRange('after_ms of a lease extension', outcome.leaseMs, leaseMinMs, LEASE_MAX_MS)
  if (outcome.kind === 'return') checkRange('after_ms of a pause', outcome.pauseMs ?? outcome.keyPause?.durationMs ?? 0, 0, PAUSE_MAX_MS)
  if (outcome.kind === 'retry') checkRange('after_ms of a retry', outcome.delayMs, 0, DELAY_MAX_MS)
  if (outcome.kind !== 'retry' && outcome.kind !== 'reject') return outcome
  return {
    ...outcome,
    reason: outcome.reason.slice(0, REASON_LENGTH_MAX).toWellFormed(),
    stack: outcome.stack && boundedStack(outcome.stack),
  }
}
