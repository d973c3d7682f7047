/**
 * `ordering: 'latest'`: keeps a redriven or retried job from undoing a newer job of its key that has already finished. Pure.
 *
 * The state has no trace of finished jobs, so the leader scans the log again from the job's original record. That is called a *review*. The
 * redriven and retried jobs of the partition wait for its end, and other jobs continue.
 */
import type { Draft } from '../state/draft.ts'
import { type ScannedJob, type ScannedRange } from '../state/intake.ts'
import { mayBeOutdated, type QueueState } from '../state/queue-state.ts'
import type { JobStatus } from '../status/job-status.ts'
import { originalOffset, SUPERSEDING_BLOCKS_MAX } from './latest.ts'

/** Continues the review with rescanned records. `neverRun` has the result of `hasNeverRun` for their `doubtfulOffsets`. */
export function review(draft: Draft, range: ScannedRange, logStartOffset: number, neverRun?: ReadonlyMap<number, boolean>): void {
  if (draft.progress.review === undefined || range.from > Math.max(draft.progress.review.offset, logStartOffset)) return
  const upTo = Math.min(draft.progress.review.upTo, draft.nextOffset)
  const blocksMax = draft.changedBlockCount + SUPERSEDING_BLOCKS_MAX
  let next = Math.max(draft.progress.review.offset, range.upTo)
  for (const { offset, digest, redriveDistance = 0, options } of range.jobs) {
    // A tracked job supersedes the others itself.
    if (digest === undefined || offset >= upTo || neverRun?.get(offset) === true || draft.job(offset) !== undefined) continue
    const outdated = draft.offsetsOfDigest(digest).filter((other) => {
      const job = draft.job(other)
      return job?.state === 'ready' && mayBeOutdated(job) && originalOffset(draft, other) < offset - redriveDistance
    })
    // A job can be retried or finish while the outcomes are read. The next round then reads the missing one.
    const lacksOutcome = outdated.length > 0 && options !== undefined && neverRun?.has(offset) !== true
    if (lacksOutcome || draft.changedBlockCount >= blocksMax) {
      next = offset
      break
    }
    for (const other of outdated) draft.finish(other, 'superseded')
  }
  draft.progress.review = next < upTo ? { offset: next, upTo } : undefined
  if (draft.progress.review === undefined) for (const { offset } of range.jobs) draft.offer(offset)
}

/** The offsets of the rescanned records whose outcomes decide whether a review ignores them. */
export function doubtfulOffsets(state: QueueState, { jobs }: ScannedRange): number[] {
  const concerns = ({ digest = '', options }: ScannedJob): boolean =>
    options !== undefined && state.offsetsOfDigest(digest).some((offset) => mayBeOutdated(state.job(offset)))
  return jobs.filter((job) => state.job(job.offset) === undefined && concerns(job)).map(({ offset }) => offset)
}

/** Whether the job was a duplicate, or was cancelled or failed before its first attempt. */
export function hasNeverRun({ state, attempts, duplicateOf }: JobStatus): boolean {
  return attempts === 0 && (duplicateOf !== undefined || state === 'failed' || state === 'cancelled')
}
