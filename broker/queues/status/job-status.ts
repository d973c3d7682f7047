/** Derives the status of a job from the state of its queue, and decides its cancellation. Pure. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { JobStatus as JobStatusMessage } from '../../../protocol/gen/tidemark/v1/jobs.ts'
import { isFinalState, type JobError, type JobStateName } from '../../../protocol/jobs/job-states.ts'
import { Draft } from '../state/draft.ts'
import { stackOf } from '../state/job-stacks.ts'
import type { JobPosition } from '../deduplication/claim-table.ts'
import { FINISHED_JOB, type QueueRecord, type QueueState } from '../state/queue-state.ts'
import { blockedError } from '../state/settle-jobs.ts'
import type { JobOutcome } from '../results/result-state.ts'

/** The message of `jobs.proto`, with a named state and plain lists. */
export interface JobStatus extends Readonly<Omit<JobStatusMessage, 'state' | 'result' | 'duplicateOf' | 'waitingFor' | 'errors'>> {
  /** `unknown`: the partition has no record at this offset yet, or a restore has skipped it. */
  readonly state: JobStateName
  readonly result: Buffer | null
  /** The token that the queue has stored for the job. Only its hash is sent to other nodes. */
  readonly token?: string | undefined
  readonly duplicateOf?: JobPosition | undefined
  /** The hash of the first job's token. Set only in the status of a duplicate's own outcome. */
  readonly firstTokenHash?: number | undefined
  readonly waitingFor?: readonly string[] | undefined
  /** See `../retries/retry-info.ts`. Empty while the job's dead letter is being written. */
  readonly retryInfo?: string | undefined
  readonly errors?: readonly JobError[] | undefined
}

/** What the state of a queue says about a job. For the last two, the caller must read a log to find out more. */
export type JobLookup =
  | JobStatus
  | { readonly offset: number; readonly state: 'archived'; readonly position: number }
  /** The job is unfinished if its key has a backlog (see `../state/intake.ts`) that starts at or before it. */
  | { readonly offset: number; readonly state: 'needs-key' }

/** The key hashes of the jobs for which a lookup has returned `needs-key`, by offset. */
export type KeyHashes = ReadonlyMap<number, number>

const NO_DETAILS = { attempts: 0, progress: '', result: null, reason: '', finishedMs: 0 }

const NOT_RECORDED =
  'its outcome was not recorded: its worker reports no results, or the queue skipped it (filtered, purged or deleted from the log)'

export function isFinal({ state }: JobLookup): boolean {
  return state === 'archived' || (state !== 'needs-key' && isFinalState(state))
}

/** Whether a wait for the job is over. */
export function hasEnded(job: JobLookup | undefined): boolean {
  return job !== undefined && (isFinal(job) || job.state === 'unknown')
}

export function sizeOfStatus({ result, progress, reason, stack, cause, errors }: JobStatus): number {
  const errorBytes = errors?.reduce((sum, error) => sum + Buffer.byteLength(error.reason), 0) ?? 0
  return errorBytes + (result?.length ?? 0) + progress.length + reason.length + (stack?.length ?? 0) + (cause?.reason.length ?? 0)
}

export function plainStatus(offset: number, state: JobStatus['state']): JobStatus {
  const reason = state === 'expired' ? 'retention has deleted its outcome from the results topic' : state === 'finished' ? NOT_RECORDED : ''
  return { ...NO_DETAILS, offset, state, reason }
}

/** The status of a job whose offset a restore has skipped. */
export function lostStatus(offset: number): JobStatus {
  return { ...NO_DETAILS, offset, state: 'unknown', reason: 'it was lost in a restore from the archive' }
}

export function statusOfOutcome({ state, ...outcome }: JobOutcome): JobStatus {
  if (state === 'duplicate') {
    const [partition = 0, offset = 0, firstTokenHash] = outcome.reason.split('-').map(Number)
    return { ...outcome, state: 'finished', progress: '', duplicateOf: { partition, offset }, firstTokenHash }
  }
  return state === 'withdrawn' ? plainStatus(outcome.offset, 'finished') : { ...outcome, state, progress: '' }
}

/** An unfinished job takes precedence over a stored outcome, which may await a transaction. */
export function lookUpJob(state: QueueState, offset: number, keys: KeyHashes): JobLookup {
  const job = state.job(offset)
  if (job === undefined) {
    if (offset >= (state.progress?.nextOffset ?? 0)) return plainStatus(offset, 'waiting')
    const isInBacklog = isBacklogged(state, offset, keys)
    if (isInBacklog !== false) return isInBacklog ? plainStatus(offset, 'waiting') : { offset, state: 'needs-key' }
  } else if (job.state !== 'finished' && job.isCancelled !== true) {
    const { attempts, reason, timeMs, errors } = job
    const token = job.options?.token
    if (job.state === 'dead')
      return { ...NO_DETAILS, offset, state: 'failed', attempts, reason, finishedMs: timeMs, token, stack: stackOf(job), retryInfo: '' }
    if (job.state === 'ready' && timeMs > 0)
      return { ...NO_DETAILS, offset, state: 'delayed', attempts, token, errors, nextAttemptMs: Math.ceil(timeMs) }
    return { ...NO_DETAILS, offset, state: job.state === 'leased' ? 'running' : 'waiting', attempts, token, errors }
  }
  const { results } = state
  const outcome = results.unarchived(offset)
  if (outcome !== undefined) return statusOfOutcome(outcome)
  const position = results.positionOf(offset)
  if (position !== undefined) return { offset, state: 'archived', position }
  return plainStatus(offset, offset < (results.location?.expiredUpTo ?? 0) ? 'expired' : 'finished')
}

/** Whether a scanned, untracked job is in a key backlog. Undefined if that depends on a key that is not in `keys`. */
function isBacklogged({ progress }: QueueState, offset: number, keys: KeyHashes): boolean | undefined {
  const candidates = progress?.backlogs.filter((backlog) => backlog.offset <= offset) ?? []
  if (candidates.length === 0) return false
  return keys.has(offset) ? candidates.some(({ key }) => key === keys.get(offset)) : undefined
}

export interface CancelContext {
  readonly nowMs: number
  /** Where to create the queue if it does not exist. */
  readonly logStartOffset: number
  readonly keys: KeyHashes
  readonly unfinishedMax: number
  /** The token in the job's id, which the queue does not have before it tracks the job. */
  readonly token?: string | undefined
}

/**
 * Cancels a job, unless it has finished or its key is needed. A leased job keeps its lease, and blocks its key, until its worker has
 * stopped. Throws `CONCURRENT_TRANSACTIONS` while the job is acknowledged in an open transaction.
 */
export function cancelJob(state: QueueState, offset: number, context: CancelContext): readonly QueueRecord[] {
  const found = lookUpJob(state, offset, context.keys)
  // A job that a dependency has failed must not resume after this.
  if (isFinal(found)) return state.options.causes.tombstones(state.queueId, [offset])
  if (found.state === 'needs-key' || (state.isGone && offset < context.logStartOffset)) return []
  const draft = new Draft(state, { offset: context.logStartOffset, isProvisional: true })
  const job = draft.job(offset)
  if (job?.transaction !== undefined) throw blockedError(offset)
  if (job?.state === 'leased') draft.set(offset, { ...job, isCancelled: true })
  else {
    if (job === undefined) markAhead(state, draft, offset, context)
    else draft.set(offset, undefined)
    draft.totals.cancelled++
  }
  const token = job?.options?.token || context.token
  draft.addOutcome({ offset, state: 'cancelled', attempts: job?.attempts ?? 0, finishedMs: context.nowMs, result: null, reason: '', token })
  return draft.records()
}

/** Marks a job that is not tracked yet, so that the scan or the refill of its key's backlog skips it. */
function markAhead(state: QueueState, draft: Draft, offset: number, { keys, unfinishedMax }: CancelContext): void {
  if (state.blockCount >= unfinishedMax)
    throw new TidemarkError('LIMIT_EXCEEDED', `the queue tracks ${unfinishedMax} scattered jobs (queues.unfinished); purge it instead`, {
      outcome: 'failed',
    })
  draft.set(offset, FINISHED_JOB)
  const backlog = offset < draft.nextOffset ? draft.backlogs.get(keys.get(offset) ?? 0) : undefined
  if (backlog !== undefined) draft.backlogs.set(backlog.key, { ...backlog, count: backlog.count - 1 })
}
