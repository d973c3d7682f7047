/**
 * Applies the workers' use of keys (`ordering: 'latest'`, `fair`, or a limit per key) to a queue. Pure.
 *
 * Jobs that were tracked earlier may lack the key hash or digest that the new setting needs. The leader then scans their records again, which
 * is called a *recheck*. No job is leased until the recheck is complete.
 */
import type { Draft } from '../state/draft.ts'
import type { ScannedJob, ScannedRange } from '../state/intake.ts'
import { withOptions } from '../state/option-decisions.ts'
import { isUnfinished, type Job, NEW_JOB } from '../state/queue-state.ts'
import type { RoundPolicy } from '../state/round.ts'
import { takesTurns, UNLIMITED } from './key-turns.ts'
import { latestKeyOf, reviewIfOutdated, supersede, SUPERSEDING_BLOCKS_MAX } from './latest.ts'

export function applyKeying(draft: Draft, { ordering, perKey: limit, keyIntervalMs, scanTarget, ...policy }: RoundPolicy): void {
  const before = draft.progress.keying ?? { isLatest: false, perKey: 0 }
  const hasJobs = draft.trackedCount > 0 || draft.backlogs.size > 0
  const isLatest = ordering === 'latest'
  // A queue stays fair until it is empty, or each pause of a key would need a recheck.
  const wasFair = before.isFair === true && hasJobs
  const isFair = policy.isFair === true || keyIntervalMs !== undefined || wasFair || draft.hasPauses || undefined
  const perKey = ordering === 'none' ? limit || (isFair || (before.perKey > 0 && hasJobs) ? UNLIMITED : 0) : 0
  if (isLatest === before.isLatest && perKey === before.perKey && isFair === before.isFair && keyIntervalMs === before.keyIntervalMs) return
  const keying = { isLatest, perKey, isFair, keyIntervalMs }
  draft.progress.keying = isLatest || perKey > 0 || isFair ? keying : undefined
  if (!isLatest) draft.progress.review = undefined
  const needsKeys = isLatest || (takesTurns(keying) && !takesTurns(before))
  // After a pause, the leader has scanned this round's records without their keys.
  if (needsKeys && (draft.trackedCount > 0 || (isFair && scanTarget === undefined)))
    draft.progress.recheck = { offset: draft.startOffset, isAfterLoss: draft.progress.recheck?.isAfterLoss ?? false }
}

/** Continues the recheck with rescanned records. */
export function recheck(draft: Draft, range: ScannedRange, logStartOffset: number): void {
  if (draft.progress.recheck === undefined || range.from > Math.max(draft.progress.recheck.offset, logStartOffset)) return
  const { offset: from, isAfterLoss } = draft.progress.recheck
  const blocksMax = draft.changedBlockCount + SUPERSEDING_BLOCKS_MAX
  const endOffset = Math.max(draft.nextOffset, draft.progress.aheadOffset ?? 0)
  let next = Math.max(from, range.upTo)
  for (const record of range.jobs) {
    if (record.offset < from || record.offset >= endOffset) continue
    if (draft.changedBlockCount >= blocksMax) {
      next = record.offset
      break
    }
    let job = draft.job(record.offset)
    // A restored job has lost its options.
    if (isAfterLoss && job?.state === 'ready' && job.options === undefined && record.options !== undefined)
      draft.set(record.offset, (job = withOptions(draft, job, record.options)))
    if (isUnfinished(job) && !draft.isLost(record.offset)) addKey(draft, record, job)
    else if (job === undefined && isAfterLoss && record.offset < draft.nextOffset) moveRestored(draft, record)
  }
  if (!isAfterLoss) next = draft.jobs(next, endOffset).find(([, job]) => isUnfinished(job))?.[0] ?? endOffset
  draft.progress.recheck = next < endOffset ? { offset: next, isAfterLoss } : undefined
}

function addKey(draft: Draft, { offset, key, digest, redriveDistance = 0 }: ScannedJob, job: Job): void {
  if (draft.progress.keying === undefined || key === 0) return
  const isLatest = draft.progress.keying.isLatest && digest !== undefined
  let latest = job.latest ?? (isLatest ? latestKeyOf(digest, offset) : undefined)
  if (latest !== undefined && redriveDistance > 0) latest = { ...latest, redriveDistance }
  if (job.key !== key || job.latest !== latest) draft.set(offset, { ...job, key, latest })
  if (!isLatest) return
  supersede(draft, digest)
  reviewIfOutdated(draft, offset)
}

/** Moves a restored job (see `restoreSuperseded`) to a newer record of its key, which had been superseded too. */
function moveRestored(draft: Draft, { offset, key, digest, redriveDistance, options }: ScannedJob): void {
  if (digest === undefined || offset >= (draft.backlogs.get(key)?.offset ?? Number.POSITIVE_INFINITY)) return
  const newest = draft.offsetsOfDigest(digest).at(-1)
  if (newest === undefined || newest > offset || draft.job(newest)?.state !== 'ready') return
  draft.set(offset, withOptions(draft, { ...NEW_JOB, key, latest: latestKeyOf(digest, offset, redriveDistance) }, options))
  draft.totals.superseded--
  supersede(draft, digest)
}
