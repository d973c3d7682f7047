/** Validates the options of a new job, and derives its due time, token and headers. The library and the HTTP API share this. Pure. */
import type { Random } from '../../runtime/runtime.ts'
import type { HeaderEntry } from '../records/batch-builder.ts'
import { utf8Bytes } from '../bytes/buffers.ts'
import { DELAY_MAX_MS, type DueTime, dueTimeOf } from '../records/delays.ts'
import { TidemarkError } from '../errors.ts'
import { DEDUPE_BYTES_MAX, DEPENDENCIES_MAX, type JobHeaders, withJobHeaders } from './job-headers.ts'
import { isTimedToken, newToken, parseJobId, timeOfToken } from './job-ids.ts'
import { partitionForKey } from '../records/partitioner.ts'
import { isoOf, parseTime, type Time } from '../text/times.ts'
import { type Duration, parseDuration } from '../text/units.ts'

/** The options of a job. */
export interface JobOptions {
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
}

/** The result of `PrepareJobs`: see `jobs.proto`. */
export interface PreparedJobs {
  readonly nowMs: number
  /** Why a job cannot be a dependency, by id. */
  readonly errors: ReadonlyMap<string, TidemarkError>
  readonly delayed: ReadonlySet<string>
}

export interface PlannedJob {
  readonly token: string
  readonly headers: HeaderEntry[]
  /** If set, the record must be stored as a delayed record with exactly this time, even if that has passed. */
  readonly due: DueTime | undefined
}

export function checkJobOptions(options: JobOptions, nowMs: number): CheckedJob {
  const { dedupe, expires, after = [], ifDependencyFails = 'fail' } = options
  const isText = typeof dedupe === 'string' && dedupe !== '' && dedupe.isWellFormed()
  if (dedupe !== undefined && !(isText && Buffer.byteLength(dedupe) <= DEDUPE_BYTES_MAX))
    throw invalid(`dedupe must be a string of 1 to ${DEDUPE_BYTES_MAX} bytes`)
  if (!Array.isArray(after)) throw invalid('after must be a list of job ids')
  if (after.length > DEPENDENCIES_MAX) throw invalid(`after lists ${after.length} jobs, at most ${DEPENDENCIES_MAX} are allowed`)
  for (const id of after) parseJobId(id)
  if (ifDependencyFails !== 'fail' && ifDependencyFails !== 'run')
    throw invalid(`ifDependencyFails is ${JSON.stringify(ifDependencyFails)}, expected fail or run`)
  const due = dueTimeOf(options, nowMs)
  const expiresMs = expires === undefined ? undefined : expiryOf(expires, nowMs)
  checkExpiry(expiresMs, due?.atMs ?? nowMs)
  const bytes = dedupe === undefined ? undefined : utf8Bytes(dedupe)
  return { dedupe: bytes, expiresMs, after: [...(after as readonly string[])], runsAfterFailure: ifDependencyFails === 'run', due }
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
  let dueMs = job.due?.delayMs !== undefined && prepared !== undefined ? prepared.nowMs + job.due.delayMs : job.due?.atMs
  for (const id of job.after) {
    const error = prepared?.errors.get(id)
    if (error !== undefined) throw error
    // A job enters the log after its delayed dependencies. Otherwise blocked jobs could fill the queue, and keep their dependency out.
    if (prepared?.delayed.has(id) !== true || isTransactional) continue
    const earliestMs = timeOfToken(parseJobId(id).token) + 1
    checkExpiry(job.expiresMs, earliestMs)
    dueMs = Math.max(dueMs ?? 0, earliestMs)
  }
  const due = dueMs === undefined ? undefined : { atMs: Math.ceil(dueMs), delayMs: undefined }
  const token = newToken(random, due ? 'delayed' : isTransactional ? 'transactional' : 'immediate', due?.atMs ?? record.timestampMs)
  return { token, due, headers: withJobHeaders(record.headers, topic, token, job) }
}

interface Partitioning {
  readonly partitioner: Parameters<typeof partitionForKey>[0]
  readonly count: number
  readonly random: Random
}

/**
 * The partition of a planned job, or undefined if the writer chooses it as for any record. The id of a delayed or transactional job includes
 * its partition, so that must be known in advance. Without a key, `dedupe` selects the partition.
 */
export function partitionOfJob(
  { key, partition }: { readonly key: Buffer | null; readonly partition: number | undefined },
  { dedupe }: CheckedJob,
  token: string,
  { partitioner, count, random }: Partitioning,
): number | undefined {
  if (partition !== undefined || !(isTimedToken(token) || (key === null && dedupe !== undefined))) return partition
  const hashed = key ?? dedupe
  return hashed === undefined ? Math.floor(random.float() * count) : partitionForKey(partitioner, hashed, count)
}

function expiryOf(expires: Duration | Date, nowMs: number): number {
  const isTime = typeof expires === 'object' ? expires !== null : /^\d{4}-/.test(String(expires))
  const expiresMs = isTime ? parseTime(expires, nowMs) : nowMs + parseDuration(expires as Duration, 'expires')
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
