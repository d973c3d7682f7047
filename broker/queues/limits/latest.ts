/**
 * `ordering: 'latest'`: a waiting job is superseded by a newer job with the same key. Pure.
 *
 * Keys are compared by their digest (`Job.latest`). The 32-bit hash in `Job.key` only orders jobs, where a collision costs time but no job.
 */
import type { Draft } from '../state/draft.ts'
import { isBlocked } from '../state/option-state.ts'
import { type Job, type LatestKey, mayBeOutdated, NEW_JOB } from '../state/queue-state.ts'

/**
 * The number of blocks after which a decision stops superseding jobs. Superseded jobs can be scattered over the whole queue, and all changed
 * blocks must fit into one batch.
 */
export const SUPERSEDING_BLOCKS_MAX = 200

/** The `Job.latest` of a job that has superseded no other. */
export function latestKeyOf(digest: string, offset: number, redriveDistance = 0): LatestKey {
  return { digest, firstOffset: offset, rank: offset, redriveDistance }
}

/** Whether a new job with this digest would supersede another, so that the number of tracked jobs stays the same. */
export function replacesJob(draft: Draft, digest: string | undefined): boolean {
  return digest !== undefined && draft.offsetsOfDigest(digest).some((offset) => draft.job(offset)?.state === 'ready')
}

/** Finishes the waiting jobs of a key, except its newest job. A redriven record is as old as its original. */
export function supersede(draft: Draft, digest: string): void {
  const offsets = draft.offsetsOfDigest(digest).sort((a, b) => originalOffset(draft, a) - originalOffset(draft, b))
  while (offsets.length > 0 && !maySupersede(draft.job(offsets.at(-1) as number) as Job)) offsets.pop()
  const newest = offsets.pop()
  if (newest === undefined) return
  for (const offset of offsets) {
    const { state, attempts, latest: older } = draft.job(offset) as Job
    if (state !== 'ready' || older === undefined) continue
    draft.finish(offset, 'superseded')
    const job = draft.job(newest) as Job
    const { firstOffset, rank, redriveDistance } = job.latest as LatestKey
    // Inherit the rank, or a key that changes often would never reach the head of a long queue. A job that has been delivered has had its
    // turn, so its successor queues at the end.
    const inherited = { firstOffset: Math.min(firstOffset, older.firstOffset), rank: attempts === 0 ? Math.min(rank, older.rank) : rank }
    draft.set(newest, { ...job, latest: { digest, ...inherited, redriveDistance } })
  }
}

export function originalOffset(draft: Draft, offset: number): number {
  return offset - (draft.job(offset)?.latest?.redriveDistance ?? 0)
}

/** A job supersedes none while it may depend on them, or if it has failed without running. */
function maySupersede(job: Job): boolean {
  return !isBlocked(job) && (job.state !== 'dead' || job.attempts > 0)
}

/** Supersedes the jobs that are waiting again after a retry, a release or a lease expiry, if their key has a newer job. */
export function supersedeReturned(draft: Draft): void {
  if (draft.progress.keying?.isLatest === true) for (const digest of draft.changedDigests()) supersede(draft, digest)
}

/**
 * Restores superseded jobs before the state is truncated at `upTo`, because the records that superseded them are lost. Only the oldest
 * superseded offset of a key is known, so the job is restored there, and a recheck moves it to the key's newest remaining record.
 */
export function restoreSuperseded(draft: Draft, upTo: number): void {
  let from = upTo
  for (const [, { key, latest }] of draft.jobs(upTo)) {
    if (latest === undefined || latest.firstOffset >= upTo || draft.job(latest.firstOffset) !== undefined) continue
    draft.set(latest.firstOffset, { ...NEW_JOB, key, latest: latestKeyOf(latest.digest, latest.firstOffset) })
    draft.totals.superseded--
    from = Math.min(from, latest.firstOffset)
  }
  if (from < upTo) draft.progress.recheck = { offset: Math.min(from, draft.progress.recheck?.offset ?? from), isAfterLoss: true }
}

/** Starts or extends the review (see `review.ts`) if the job at `offset` needs one. */
export function reviewIfOutdated(draft: Draft, offset: number): void {
  if (!mayBeOutdated(draft.job(offset))) return
  const from = originalOffset(draft, offset) + 1
  draft.progress.review = { offset: Math.min(from, draft.progress.review?.offset ?? from), upTo: draft.nextOffset }
}
