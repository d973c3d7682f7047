/** Working on the records of a partition as jobs, each with one worker of a group at a time. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { isInternalTopic } from '../../../protocol/internal-topics.ts'
import { validateGroupId } from '../../../protocol/names.ts'
import { authorize, type Permission } from '../../access/access.ts'
import type { Broker } from '../../broker.ts'
import { changesQueue, type JobAnswer, type JobRequest, type PartitionQueue } from '../partition-queue.ts'
import type { Outcome, Settlement } from '../work.ts'
import type { Caller } from '../../records/router.ts'
import type { ResponseShare } from '../../limits/response-memory.ts'
import { checkLength, checkRange } from '../../limits/request-checks.ts'

const WORKER_ID_LENGTH_MAX = 64
const JOBS_MAX = 1000
const ATTEMPTS_MAX = 1_000_000
const LEASE_DEFAULT_MS = 30_000
const LEASE_MIN_MS = 1000
const LEASE_MAX_MS = 12 * 3_600_000
const ATTEMPTS_DEFAULT = 5
const PAUSE_MAX_MS = 366 * 86_400_000

/** What a job is given up for is kept to this length. */
const REASON_LENGTH_MAX = 500

/** How many bytes of records a worker gets that does not say how much it takes: what any gRPC client does. */
const PLAIN_ANSWER_BYTES = 3 * 1024 * 1024

export interface WorkRequest {
  readonly group: string
  readonly topic: string
  readonly partition: number
  readonly worker: string
  readonly settlements: readonly Settlement[]
  readonly maxJobs: number
  /** 0, as in the next two: what is usual. */
  readonly maxBytes: number
  readonly leaseMs: number
  readonly attemptsMax: number
  readonly maxWaitMs: number
  readonly isOrdered: boolean
  readonly fromEnd: boolean
  /** Jobs that wait to be tried again can be taken at once. */
  readonly retryNow: boolean
  /** See `Wanted`. */
  readonly reportsStart?: boolean
  /** See `JobRequest`. */
  readonly isLeaving?: boolean
}

/** A request under way. */
export interface PendingWork {
  /** Forgets the request. Jobs that it would have got go to others. */
  cancel(): void
}

/**
 * Settles jobs and takes others; calls `done` once, perhaps before it returns. Throws what is wrong with the request. The bytes of the answer
 * are taken from `memory`; whoever sends the answer releases them.
 */
export function work(
  caller: Caller,
  broker: Broker,
  memory: ResponseShare,
  request: WorkRequest,
  done: (answer: JobAnswer | TidemarkError) => void,
): PendingWork {
  broker.checkServing()
  const { quotas, purgatory, runtime } = broker
  const check = (): void => authorize(caller.access, workPermissions(request))
  check()
  const wanted = wantedOf(broker, request)
  const startedMs = runtime.clock.monotonic()
  const findQueue = (): PartitionQueue => {
    const partition = broker.partitions.find(request.topic, request.partition, undefined)
    partition.checkLeadership(undefined)
    return broker.queues.at(request.group, partition)
  }
  let isOver = false
  let pending: PendingWork | undefined
  const ask = (queue: PartitionQueue): void => {
    if (isOver) return
    const nowMs = runtime.clock.monotonic()
    const quotaBytes = quotas.readableBytes(caller)
    // Settlements never wait for the quota. Their request only gets no jobs.
    if (quotaBytes === 0 && wanted.wanted.max > 0 && !changesQueue(wanted) && nowMs < wanted.deadlineMs) {
      quotas.heldUp()
      if (purgatory.isFull) return done(new TidemarkError('BUSY', 'too many requests are parked on this node', { retryAfterMs: 1000 }))
      const untilMs = Math.min(nowMs + quotas.waitMs('consumer_byte_rate', caller), wanted.deadlineMs)
      const parked = purgatory.park([], Number.POSITIVE_INFINITY, untilMs, resume)
      pending = { cancel: () => void purgatory.remove(parked) }
      return
    }
    const maxBytes = Math.min(wanted.maxBytes, memory.answerBytesMax, quotaBytes)
    pending = queue.ask({ ...wanted, wanted: { ...wanted.wanted, ...(quotaBytes === 0 && { max: 0 }) }, maxBytes, check }, (answer) => {
      if (TidemarkError.is(answer)) return done(answer)
      memory.take(answer.bytes)
      quotas.count('consumer_byte_rate', caller, answer.bytes)
      done({ ...answer, waitedMs: answer.waitedMs + nowMs - startedMs })
    })
  }
  const begin = (): void => {
    broker.queues.checkRoom()
    const queue = findQueue()
    memory.whenRoom(() => ask(queue))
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
  begin()
  return {
    cancel: () => {
      isOver = true
      pending?.cancel()
    },
  }
}

export function workPermissions({ group, topic }: Pick<WorkRequest, 'group' | 'topic'>): readonly Permission[] {
  return [
    ['read', 'group', group],
    ['read', 'topic', topic],
  ]
}

/** Throws an error that says what is wrong with the request. */
function wantedOf({ config, runtime }: Broker, request: WorkRequest): Omit<JobRequest, 'check'> {
  const { group, topic, worker, settlements, maxJobs, isOrdered, fromEnd, retryNow } = request
  validateGroupId(group)
  if (isInternalTopic(topic)) throw wrong(`topic ${topic} is internal: its records are no jobs`)
  if (worker === '') throw wrong('a worker needs an id')
  checkLength('worker', worker, WORKER_ID_LENGTH_MAX)
  if (settlements.length > JOBS_MAX) throw wrong(`${settlements.length} settlements in one request, at most ${JOBS_MAX} are allowed`)
  const leaseMs = request.leaseMs || LEASE_DEFAULT_MS
  checkRange('max_jobs', maxJobs, 0, JOBS_MAX)
  checkRange('lease_ms', leaseMs, LEASE_MIN_MS, LEASE_MAX_MS)
  const attemptsMax = request.attemptsMax || ATTEMPTS_DEFAULT
  checkRange('attempts_max', attemptsMax, 1, ATTEMPTS_MAX)
  return {
    worker,
    settlements: settlements.map((settlement) => ({ ...settlement, outcome: boundedOutcome(settlement.outcome) })),
    wanted: { max: maxJobs, leaseMs, attemptsMax, reportsStart: request.reportsStart ?? false },
    maxBytes: Math.min(request.maxBytes || PLAIN_ANSWER_BYTES, config.limits.fetchBytesMax),
    deadlineMs: runtime.clock.monotonic() + Math.min(request.maxWaitMs, config.limits.fetchMaxWaitMs),
    isOrdered,
    fromEnd,
    retryNow,
    isLeaving: request.isLeaving ?? false,
  }
}

function boundedOutcome(outcome: Outcome): Outcome {
  if (outcome.kind === 'gone') throw wrong('record_gone can only be set by a node')
  if (outcome.kind === 'extend') checkRange('after_ms of a job that is extended', outcome.leaseMs, LEASE_MIN_MS, LEASE_MAX_MS)
  if (outcome.kind === 'retry') checkRange('after_ms of a job that is tried again', outcome.delayMs, 0, PAUSE_MAX_MS)
  if (outcome.kind !== 'retry' && outcome.kind !== 'reject') return outcome
  return { ...outcome, reason: outcome.reason.slice(0, REASON_LENGTH_MAX).toWellFormed() }
}

function wrong(problem: string): TidemarkError {
  return new TidemarkError('INVALID_REQUEST', problem, { outcome: 'failed' })
}
