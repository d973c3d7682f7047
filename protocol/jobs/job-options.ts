/** Validates the options of a new job, and derives its due time, token and headers. The library and the HTTP API share this. Pure. */
import type { Random } from '../../runtime/runtime.ts'
import type { HeaderEntry } from '../records/batch-builder.ts'
import { utf8Bytes } from '../bytes/buffers.ts'
import { DELAY_MAX_MS, type DueTime, dueTimeOf } from '../records/delays.ts'
import { TidemarkError } from '../errors.ts'
import { checkCustomId, formatCustomId, newCustomToken, qualifiedId } from './custom-ids.ts'
import { DEDUPE_BYTES_MAX, DEPENDENCIES_MAX, type JobHeaders, withJobHeaders } from './job-headers.ts'
import { formatJobId, isTimedToken, type JobRef, newToken } from './job-ids.ts'
import { partitionForKey } from '../records/partitioner.ts'
import { PRIORITY_MAX } from '../records/priorities.ts'
import { isoOf, parseTime, type Time } from '../text/times.ts'
import { type Duration, parseDuration } from '../text/units.ts'

/** The options of a job. */
export interface JobOptions {
  /** Your own id for the job, of up to 256 bytes. While the queue has a job or an outcome with this id, adding it again changes nothing. */
  readonly id?: string | undefined
  /** From 0 (default) to 255. Waiting jobs with higher numbers start first. */
  readonly priority?: number | undefined
  /** Delays the job by this duration, such as `'15m'`. */
  readonly delay?: Duration | undefined
  /** Delays the job until this time. */
  readonly deliverAt?: Time | undefined
  /** Jobs with the same value, of up to 1 KiB, run once within the topic's `jobs.dedupe.window.ms`. */
  readonly dedupe?: string | undefined
  /** The job fails unless it starts within this duration from now, or by this time. */
  readonly expires?: Duration | Date | undefined
  /** The ids of up to 10,000 jobs, of any queues, that must complete before this job starts. */
  readonly after?: readonly string[] | undefined
  /** `run` starts the job once all its dependencies have finished, even if some did not complete. Default `fail`. */
  readonly ifDependencyFails?: 'fail' | 'run' | undefined
}

export interface CheckedJob extends JobHeaders {
  readonly due: DueTime | undefined
  /** True if `expiresMs` was given as a duration. */
  readonly expiresFromNow: boolean
}

/** The result of `PrepareJobs`: see `jobs.proto`. */
export interface PreparedJobs {
  readonly nowMs: number
  /** Why a job cannot be a dependency, by id. */
  readonly errors: ReadonlyMap<string, TidemarkError>
  /** The generated ids of the dependencies that were named by custom ones. */
  readonly generatedIds: ReadonlyMap<string, string>
  /** How far the clock of a test node has been advanced. */
  readonly advancedMs?: number | undefined
}

export interface PlannedJob {
  readonly token: string
  readonly headers: HeaderEntry[]
  /** If set, the record must be stored as a delayed record with exactly this time, even if that has passed. */
  readonly due: DueTime | undefined
}

export function checkJobOptions(options: JobOptions, queue: Pick<JobRef, 'topic' | 'group'>, nowMs: number): CheckedJob {
  const { dedupe, expires, after = [], ifDependencyFails = 'fail', priority = 0 } = options
  if (!Number.isInteger(priority) || priority < 0 || priority > PRIORITY_MAX) {
    const given = typeof priority === 'number' ? priority : JSON.stringify(priority)
    throw invalid(`priority is ${given}, expected a whole number from 0 to ${PRIORITY_MAX}; higher numbers start first`)
  }
  const customId = options.id === undefined ? undefined : checkCustomId(options.id)
  if (customId !== undefined && dedupe !== undefined)
    throw invalid('id and dedupe cannot be combined: an id already makes its job run once')
  const isText = typeof dedupe === 'string' && dedupe !== '' && dedupe.isWellFormed()
  if (dedupe !== undefined && !(isText && Buffer.byteLength(dedupe) <= DEDUPE_BYTES_MAX))
    throw invalid(`dedupe must be a string of 1 to ${DEDUPE_BYTES_MAX} bytes`)
  if (!Array.isArray(after)) throw invalid('after must be a list of job ids')
  if (after.length > DEPENDENCIES_MAX) throw invalid(`after lists ${after.length} jobs, at most ${DEPENDENCIES_MAX} are allowed`)
  const dependencies = after.map((id) => qualifiedId(queue, id))
  if (ifDependencyFails !== 'fail' && ifDependencyFails !== 'run')
    throw invalid(`ifDependencyFails is ${JSON.stringify(ifDependencyFails)}, expected fail or run`)
  const due = dueTimeOf(options, nowMs)
  const expiresMs = expires === undefined ? undefined : expiryOf(expires, nowMs)
  checkExpiry(expiresMs, due?.atMs ?? nowMs)
  const bytes = dedupe === undefined ? undefined : utf8Bytes(dedupe)
  const runsAfterFailure = ifDependencyFails === 'run'
  const expiresFromNow = expires !== undefined && !isTime(expires)
  return { customId, dedupe: bytes, expiresMs, expiresFromNow, after: dependencies, runsAfterFailure, due, priority: priority || undefined }
}

export interface PlanContext {
  readonly topic: string
  readonly random: Random
  /** Required if the job has a delay or dependencies. */
  readonly prepared: PreparedJobs | undefined
  readonly isTransactional?: boolean
}

/** Throws if a dependency is invalid. */
export function planJob(
  job: CheckedJob,
  record: { readonly headers: readonly HeaderEntry[]; readonly timestampMs: number },
  { topic, random, prepared, isTransactional = false }: PlanContext,
): PlannedJob {
  const dueMs = job.due?.delayMs !== undefined && prepared !== undefined ? prepared.nowMs + job.due.delayMs : job.due?.atMs
  const due = dueMs === undefined ? undefined : { atMs: Math.ceil(dueMs), delayMs: undefined }
  const timeMs = due?.atMs ?? record.timestampMs
  const token =
    job.customId === undefined
      ? newToken(random, due ? 'delayed' : isTransactional ? 'transactional' : 'immediate', timeMs)
      : newCustomToken(random, job.customId, timeMs, due !== undefined)
  return { token, due, headers: withJobHeaders(record.headers, topic, token, prepared === undefined ? job : preparedJob(job, prepared)) }
}

function preparedJob(job: CheckedJob, { errors, generatedIds, advancedMs = 0 }: PreparedJobs): CheckedJob {
  const after = job.after.map((id) => {
    if (errors.has(id)) throw errors.get(id) as TidemarkError
    return generatedIds.get(id) ?? id
  })
  return { ...job, after, expiresMs: job.expiresMs && job.expiresMs + (job.expiresFromNow ? advancedMs : 0) }
}

interface Partitioning {
  readonly partitioner: Parameters<typeof partitionForKey>[0]
  readonly count: number
  readonly random: Random
}

/**
 * The partition of a planned job, or undefined if the writer chooses it as for any record. The id of a delayed or transactional job includes
 * its partition, so that must be known in advance. Without a key, `dedupe` or the custom id selects the partition.
 */
export function partitionOfJob(
  { key, partition }: { readonly key: Buffer | null; readonly partition: number | undefined },
  { dedupe, customId }: CheckedJob,
  token: string,
  { partitioner, count, random }: Partitioning,
): number | undefined {
  if (partition !== undefined || !(isTimedToken(token) || (key === null && dedupe !== undefined))) return partition
  const hashed = key ?? dedupe ?? (customId === undefined ? undefined : utf8Bytes(customId))
  return hashed === undefined ? Math.floor(random.float() * count) : partitionForKey(partitioner, hashed, count)
}

/** The id that adding a job returns. */
export function publicIdOf(job: JobRef, customId: string | undefined): string {
  return customId === undefined ? formatJobId(job) : formatCustomId(job, customId)
}

function isTime(expires: Duration | Date): boolean {
  return typeof expires === 'object' ? expires !== null : /^\d{4}-/.test(String(expires))
}

export function expiryOf(expires: Duration | Date, nowMs: number): number {
  const expiresMs = isTime(expires) ? parseTime(expires, nowMs) : nowMs + parseDuration(expires as Duration, 'expires')
  if (expiresMs - nowMs > DELAY_MAX_MS) throw invalid('expires is more than ten years from now; a number is a duration, not a time')
  return Math.ceil(expiresMs)
}

function checkExpiry(expiresMs: number | undefined, startMs: number): void {
  if (expiresMs !== undefined && expiresMs <= startMs)
    throw invalid(`the job would expire at ${isoOf(expiresMs)}, but cannot start before ${isoOf(startMs)}; expires counts from now`)
}

function invalid(message: string): TidemarkError {
  return new TidemarkError('INVALID_REQUEST', message, { outcome: 'failed' })
}

/** How long a client, and then a node, assumes that the hold on a dependency's results is still in place. */
export const HOLD_CACHE_MS = 500
