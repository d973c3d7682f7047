/**
 * The recent errors of unfinished jobs. They are stored in the job's block, so they need no write of their own, and a block stores each
 * distinct reason once. They only inform operators. Pure.
 */
import type { QueueBlockErrors } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import type { JobError } from '../../../protocol/jobs/job-states.ts'

const ERRORS_PER_JOB = 3
const REASON_BYTES_MAX = 512

/** An upper estimate of the stored size of an error without its reason. */
const ERROR_BYTES = 16

/** Above this size, a block keeps only the last error of a job, because every change of one of its jobs rewrites all its errors. */
const BLOCK_HISTORY_BYTES = 8 * 1024

/** One decision can rewrite all blocks, and must fit into one batch. Above half of this size, a job keeps only its last error. */
export const QUEUE_ERROR_BYTES_MAX = 1024 * 1024

interface WithErrors {
  /** Oldest first. Undefined instead of empty. */
  readonly errors?: readonly JobError[] | undefined
}

type Jobs = readonly (WithErrors | undefined)[]

/**
 * Returns a job's errors after another failure. `freeBytes` is the rest of `QUEUE_ERROR_BYTES_MAX`. If there is none, the job loses its
 * older errors too, so that none of them is mistaken for the last one.
 */
export function errorsAfter({ errors = [] }: WithErrors, error: JobError, block: Jobs, freeBytes: number): WithErrors['errors'] {
  if (freeBytes <= 0) return undefined
  const text = truncated(error.reason.trim() === '' ? 'the attempt failed without a reason' : error.reason)
  // Equal reasons share one string, as they do after decoding.
  const reason = errorsOf(block).find((other) => other.reason === text)?.reason ?? text
  const keepsHistory = freeBytes > QUEUE_ERROR_BYTES_MAX / 2 && errorBytesOf(block) < BLOCK_HISTORY_BYTES
  // An attempt can fail twice: its lease expires, and its worker then settles it late.
  const earlier = keepsHistory ? errors.filter(({ attempt }) => attempt < error.attempt) : []
  return [...earlier, { ...error, reason }].slice(-ERRORS_PER_JOB)
}

/** The estimated stored size of a block's errors. */
export function errorBytesOf(block: Jobs): number {
  const errors = errorsOf(block)
  const reasons = new Set(errors.map(({ reason }) => reason))
  return reasons.values().reduce((sum, reason) => sum + Buffer.byteLength(reason), errors.length * ERROR_BYTES)
}

export function encodeBlockErrors(block: Jobs): QueueBlockErrors {
  const errors = errorsOf(block)
  const reasons = [...new Set(errors.map(({ reason }) => reason))]
  return {
    offsets: block.flatMap((job, offset) => job?.errors?.map(() => offset) ?? []),
    attempts: errors.map(({ attempt }) => attempt),
    timesMs: errors.map(({ failedMs }) => failedMs),
    reasonIndexes: errors.map(({ reason }) => reasons.indexOf(reason)),
    reasons,
  }
}

/** Skips incomplete entries, because no decision depends on them. */
export function addBlockErrors<Job extends WithErrors>(block: (Job | undefined)[], value: QueueBlockErrors): void {
  for (const [index, offset] of value.offsets.entries()) {
    const [job, attempt, failedMs] = [block[offset], value.attempts[index], value.timesMs[index]]
    const reason = value.reasons[value.reasonIndexes[index] ?? -1]
    if (job === undefined || attempt === undefined || failedMs === undefined || reason === undefined) continue
    block[offset] = { ...job, errors: [...(job.errors ?? []), { attempt, failedMs, reason }].slice(-ERRORS_PER_JOB) }
  }
}

function errorsOf(block: Jobs): JobError[] {
  const errors: JobError[] = []
  for (const job of block) if (job?.errors !== undefined) errors.push(...job.errors)
  return errors
}

/** Cuts at a character boundary. The result is a copy, which does not keep a longer string alive. */
function truncated(reason: string): string {
  const bytes = Buffer.allocUnsafe(REASON_BYTES_MAX)
  return bytes.toString('utf8', 0, bytes.write(reason))
}
