/** Parses and validates the options of queues. */
import { TidemarkError } from '../../protocol/errors.ts'
import { JobOutcome } from '../../protocol/gen/tidemark/v1/queues.ts'
import { Filter } from '../../protocol/records/filter.ts'
import { validateGroupId } from '../../protocol/naming/names.ts'
import { type JobLimits, ORDERINGS, type Ordering, PAUSE_MAX_MS, parseLimits, WEIGHT_MAX } from '../../protocol/jobs/queue-policy.ts'
import { type Duration, formatDuration, parseDuration } from '../../protocol/text/units.ts'
import { argumentError, showNumber } from '../arguments.ts'
import { checkChoice, checkKnown, type KnownOptions } from '../known-options.ts'
import type { Codec } from '../topic.ts'
import type { BatchOptions, PauseOptions, PriorityOptions, QueueName, QueueOptions, ReceiveOptions, WorkOptions } from './types.ts'
import type { RetryOptions } from './retry-options.ts'

/** The settings that a worker sends with each request. */
export interface LeaseSettings {
  readonly leaseMs: number
  readonly attemptsMax: number
  readonly ordering: Ordering
  readonly limits: JobLimits
}

export interface WorkerSettings extends LeaseSettings {
  readonly group: string
  readonly topic: string
  readonly fromEnd: boolean
  readonly filter: readonly string[]
  /** Serializes the results of jobs. Undefined if the worker reports none. */
  readonly results?: Codec<unknown, unknown> | undefined
  /** A job that has not started within this time is released. */
  readonly startTimeoutMs: number
  /** True if the worker competes with others for slots, and must therefore keep `expectsJobs` accurate. */
  readonly hasPriority?: boolean
  /** Reports a warning from a node. Called at most once per worker. Default: a process warning. */
  readonly onWarning: ((message: string) => void) | undefined
}

export interface WorkSettings extends LeaseSettings {
  readonly isTransactional: boolean
  readonly concurrency: number
  readonly backoffMs: number
  readonly backoffMaxMs: number
  readonly closeTimeoutMs: number
  /** The maximum run time of a handler. Undefined if there is no limit. */
  readonly timeoutMs: number | undefined
}

export interface BatchSettings extends WorkSettings {
  readonly size: number
  readonly waitMs: number
}

export interface ReceiveSettings extends LeaseSettings {
  readonly max: number
}

const LEASE_MIN_MS = 1000
const LEASE_MAX_MS = 12 * 3_600_000
const DELAY_MAX_MS = 366 * 86_400_000
const JOBS_MAX = 10_000
const BATCH_WAIT_MAX_MS = 3_600_000
const ATTEMPTS_MAX = 1_000_000

const KNOWN_QUEUE: KnownOptions<QueueOptions> = { group: true, start: true, filter: true, results: true, deliveryTimeout: true }
const KNOWN_RETRY: KnownOptions<RetryOptions> = { attempts: true, backoff: true, backoffMax: true }
const KNOWN_WORK: KnownOptions<WorkOptions> = {
  delivery: true,
  concurrency: true,
  ordering: true,
  limits: true,
  fair: true,
  retry: true,
  lease: true,
  timeout: true,
  closeTimeout: true,
  onError: true,
  onWarning: true,
  signal: true,
}
const KNOWN_RECEIVE: KnownOptions<ReceiveOptions> = {
  max: true,
  ordering: true,
  limits: true,
  fair: true,
  attempts: true,
  lease: true,
  onWarning: true,
  signal: true,
}

/** Returns the topic and group of a queue. Throws `USAGE` if one is missing, which a node could read as every topic or group. */
export function checkQueueName(queue: QueueName): QueueName {
  if (typeof queue?.topic !== 'string' || typeof queue.group !== 'string') throw argumentError('the queue', queue, '{ topic, group }')
  if (queue.topic === '' || queue.group === '')
    throw new TidemarkError('USAGE', 'the topic or the group of the queue is empty', { outcome: 'failed' })
  return { topic: queue.topic, group: queue.group }
}

/** Validates the options of a queue. Throws `USAGE`, `INVALID_GROUP_ID` or `INVALID_REQUEST` for an invalid option. */
export function checkQueue(options: QueueOptions): void {
  checkKnown(options, KNOWN_QUEUE, 'a queue')
  if (typeof options.group !== 'string')
    throw new TidemarkError('USAGE', 'a queue requires the group option: workers of the same group share the jobs')
  validateGroupId(options.group)
  const results: unknown = options.results
  const isCodec = typeof (results as Partial<Codec<unknown>> | null)?.encode === 'function'
  if (results !== undefined && results !== 'string' && results !== 'bytes' && !isCodec)
    throw new TidemarkError('USAGE', "results must be a codec: json(), 'string', 'bytes', or an object with encode and decode")
  checkChoice(options.start ?? 'earliest', ['earliest', 'latest'], 'start')
  Filter.from(options.filter)
  parseDuration(options.deliveryTimeout ?? 0, 'deliveryTimeout')
}

/** Validates the options of `Queue.work` and applies defaults. Throws `USAGE` or `INVALID_CONFIG` for an invalid option. */
export function workSettings<K, V>(options: WorkOptions<K, V>): WorkSettings {
  checkKnown(options, KNOWN_WORK, 'work')
  const { retry = {}, concurrency = 1, delivery = 'at-least-once' } = options
  checkKnown(retry, KNOWN_RETRY, 'retry')
  checkChoice(delivery, ['at-least-once', 'effectively-once'], 'delivery')
  return {
    ...leaseSettings(options, retry.attempts, 'retry.attempts'),
    isTransactional: delivery === 'effectively-once',
    concurrency: count(concurrency, 'concurrency', JOBS_MAX),
    backoffMs: retryDelayMs(retry.backoff ?? '10s', 'retry.backoff'),
    backoffMaxMs: retryDelayMs(retry.backoffMax ?? '1h', 'retry.backoffMax'),
    closeTimeoutMs: parseDuration(options.closeTimeout ?? '10s', 'closeTimeout'),
    timeoutMs: options.timeout === undefined ? undefined : within(parseDuration(options.timeout, 'timeout'), 1, DELAY_MAX_MS, 'timeout'),
  }
}

/** Like `workSettings`, for `Queue.workBatch`. */
export function batchSettings<K, V>(options: BatchOptions<K, V>): BatchSettings {
  checkKnown(options, { ...KNOWN_WORK, size: true, wait: true }, 'workBatch')
  const { size = 100, wait = 0, ...others } = options
  const waitMs = within(parseDuration(wait, 'wait'), 0, BATCH_WAIT_MAX_MS, 'wait')
  return { ...workSettings(others), size: count(size, 'size', JOBS_MAX), waitMs }
}

/** Like `workSettings`, for a worker of several queues. */
export function prioritySettings<K, V>(options: PriorityOptions<K, V>, queues: readonly QueueName[]): WorkSettings {
  checkKnown(options, { ...KNOWN_WORK, weights: true, sharedLimits: true }, 'work')
  const { weights, sharedLimits = false, ...others } = options
  if (weights !== undefined && (!Array.isArray(weights) || weights.length !== queues.length))
    throw new TidemarkError('USAGE', `weights must be an array with one number for each of the ${queues.length} queues`)
  for (const weight of options.weights ?? []) count(weight, 'a weight', WEIGHT_MAX)
  if (typeof sharedLimits !== 'boolean') throw new TidemarkError('USAGE', 'sharedLimits must be true or false')
  const settings = workSettings(others)
  if (!sharedLimits) return settings
  const sharedBy = queues.map((queue, at) => ({ ...queue, weight: options.weights?.[at] ?? 0 }))
  return { ...settings, limits: { ...settings.limits, sharedBy } }
}

/** Validates the options of `Queue.receive` and applies defaults. Throws `USAGE` or `INVALID_CONFIG` for an invalid option. */
export function receiveSettings(options: ReceiveOptions): ReceiveSettings {
  checkKnown(options, KNOWN_RECEIVE, 'receive')
  return { ...leaseSettings(options, options.attempts, 'attempts'), max: count(options.max ?? 1, 'max', JOBS_MAX) }
}

/** Parses a lease duration to milliseconds. Throws `INVALID_CONFIG` if it is malformed, or `USAGE` if it is out of range. */
export function leaseMs(duration: Duration, name: string): number {
  return within(parseDuration(duration, name), LEASE_MIN_MS, LEASE_MAX_MS, name)
}

/** Parses the delay before a retry to milliseconds. Throws `INVALID_CONFIG` if it is malformed, or `USAGE` if it is out of range. */
export function retryDelayMs(duration: Duration, name: string): number {
  return within(parseDuration(duration, name), 0, DELAY_MAX_MS, name)
}

/** Parses the pause after a rate-limited job. Throws like `retryDelayMs`. */
export function pauseMs(duration: Duration): number {
  const name = 'the pause of a rate-limited job'
  // Elsewhere such a text means milliseconds, but here it is probably the value of a Retry-After header.
  if (typeof duration === 'string' && /^\d+$/.test(duration))
    throw new TidemarkError('USAGE', `${name} has no unit; for the seconds of a Retry-After header, pass '${duration}s'`)
  return within(parseDuration(typeof duration === 'number' ? duration : String(duration), name), 0, PAUSE_MAX_MS, name)
}

/** The settlement that starts a pause. Throws `USAGE` for an unknown scope. */
export function pauseOutcome({ scope = 'queue' }: PauseOptions = {}): JobOutcome {
  checkChoice(scope, ['queue', 'key'], 'scope')
  return scope === 'key' ? JobOutcome.KEY_RATE_LIMITED : JobOutcome.RATE_LIMITED
}

function leaseSettings(options: WorkOptions | ReceiveOptions, attempts: number | undefined, attemptsName: string): LeaseSettings {
  const { ordering = 'none', lease = '30s' } = options
  checkChoice(ordering, ORDERINGS, 'ordering')
  return {
    leaseMs: leaseMs(lease, 'lease'),
    attemptsMax: count(attempts ?? 5, attemptsName, ATTEMPTS_MAX),
    ordering,
    limits: parseLimits(options, ordering, 'USAGE'),
  }
}

function within(ms: number, minMs: number, maxMs: number, name: string): number {
  if (ms >= minMs && ms <= maxMs) return ms
  throw new TidemarkError('USAGE', `${name} is ${formatDuration(ms)}, expected ${formatDuration(minMs)} to ${formatDuration(maxMs)}`)
}

function count(value: number, name: string, max: number): number {
  if (Number.isInteger(value) && value >= 1 && value <= max) return value
  throw new TidemarkError('USAGE', `${name} is ${showNumber(value)}, expected 1 to ${max}`)
}
