/**
 * Keeps the state of a queue consistent with the log: scanned records become jobs, and jobs whose records were deleted are counted as
 * expired or compacted. Pure.
 *
 * A queue tracks a limited number of jobs individually. To keep one key from using up that limit, further jobs of a key that already has
 * many go into the key's *backlog*. A backlog stores only an offset and a count. When the key needs more jobs, the leader scans the log
 * again from that offset.
 *
 * A job with a priority can be admitted *ahead*: before the scan reaches it, or in spite of its key's backlog. The scan and the refill then
 * skip the job, or the marker that it leaves when it finishes.
 */
import { countOffsets, type Gaps } from '../../../protocol/records/offset-gaps.ts'
import type { Draft } from './draft.ts'
import { finishUnadmitted, withOptions } from './option-decisions.ts'
import type { RecordOptions } from '../leader/record-options.ts'
import { takesTurns } from '../limits/key-turns.ts'
import { latestKeyOf, replacesJob, reviewIfOutdated, supersede, SUPERSEDING_BLOCKS_MAX } from '../limits/latest.ts'
import { isAhead } from './option-state.ts'
import { FINISHED_JOB, isMarker, type Job, type KeyBacklog, NEW_JOB, type QueueState } from './queue-state.ts'
import { priorityOf } from './ranks.ts'

/**
 * Maximum number of keys with a backlog in one queue. It is limited because the queue's progress record lists all backlogs, and is
 * rewritten with every change.
 */
export const KEY_BACKLOGS_MAX = 250

/** Urgent jobs may exceed the limit of tracked jobs by this factor, so that the jobs which they overtake cannot keep them out. */
const AHEAD_FACTOR = 1.1

/** The part of that limit up to which a key with a backlog may exceed its share. */
const GENEROUS_FRACTION = 0.75

export interface ScannedJob {
  readonly offset: number
  readonly key: number
  /** The digest of the key. Set for `ordering: 'latest'` and for a recheck, unless the record has no key. */
  readonly digest?: string | undefined
  /** See `LatestKey.redriveDistance`. */
  readonly redriveDistance?: number | undefined
  readonly options?: RecordOptions | undefined
}

/** The records of a range of the log. Offsets that are not listed have no record. */
export interface ScannedRange {
  readonly from: number
  /** The end offset of the range (exclusive). */
  readonly upTo: number
  readonly jobs: readonly ScannedJob[]
  /** The runs of records that the queue's filter or a redrive for another group excludes, as pairs of a start offset and an end offset (exclusive). */
  readonly filtered?: readonly number[] | undefined
}

export interface IntakeLimits {
  /** The maximum number of unfinished jobs that a queue tracks individually. */
  readonly unfinishedMax: number
  /** Whether the topic is compacted. If not, offsets without a record belong to transaction markers or aborted records, and are not counted. */
  readonly isCompacted: boolean
  /** The offsets that restores have skipped. They are never counted. */
  readonly gaps?: Gaps
}

/** Whether the record's job was admitted or finished before the scan reached it, and is therefore counted already. */
export function isTakenAhead(job: Job | undefined): boolean {
  return isMarker(job) || isAhead(job)
}

export function hasRoom(draft: Draft, unfinishedMax: number): boolean {
  return draft.trackedCount < unfinishedMax
}

/** Turns the records that follow `nextOffset` into jobs, as far as the limit allows. */
export function admit(draft: Draft, { from, upTo, jobs, filtered = [] }: ScannedRange, limits: IntakeLimits, mayOvertake = false): void {
  const start = draft.nextOffset
  const blocksMax = draft.changedBlockCount + SUPERSEDING_BLOCKS_MAX
  let next = start
  if (from > next || upTo <= next) return
  let end = upTo
  let admittedCount = 0
  for (const job of jobs) {
    const { offset } = job
    if (offset < next) continue
    if ((job.digest !== undefined && draft.changedBlockCount >= blocksMax) || !admitOne(draft, job, limits, mayOvertake)) {
      end = offset
      break
    }
    admittedCount++
    next = offset + 1
  }
  const absentCount = countOffsets(limits.gaps, start, end) - admittedCount - skipFiltered(draft, filtered, start, end)
  if (limits.isCompacted && absentCount > 0) draft.totals.compacted += absentCount - countAbsentMarkers(draft, jobs, start, end)
  draft.advanceTo(end)
}

/** The jobs of a round that have a priority. */
export function urgentJobsOf(scanned: ScannedRange, urgent: { readonly jobs: readonly ScannedJob[] }): ScannedJob[] {
  return [...scanned.jobs.filter((job) => priorityOf(job) > 0), ...urgent.jobs]
}

/** Admits those of the jobs that are beyond `nextOffset`. Returns false if there is no room for all of them. */
export function admitAhead(draft: Draft, jobs: readonly ScannedJob[], unfinishedMax: number): boolean {
  for (const job of jobs) {
    const { offset } = job
    if (offset < draft.nextOffset || isTakenAhead(draft.job(offset))) continue
    // A block stays until the scan has passed it, even if all its jobs have finished.
    if (!hasRoom(draft, unfinishedMax * AHEAD_FACTOR) || draft.blockCountMax >= unfinishedMax * AHEAD_FACTOR) return false
    if (finishUnadmitted(draft, offset, job.options)) draft.set(offset, FINISHED_JOB)
    else track(draft, job, true)
    draft.progress.aheadOffset = Math.max(draft.progress.aheadOffset ?? 0, offset + 1)
    // This stores the leader epoch, which reveals a later loss of the record.
    draft.advanceTo(draft.nextOffset)
  }
  return true
}

/** The number of jobs between `start` and `end` that were counted in advance, and whose records the scan has not found. */
function countAbsentMarkers(draft: Draft, jobs: readonly ScannedJob[], start: number, end: number): number {
  const found = new Set(jobs.map(({ offset }) => offset))
  return [...draft.jobs(start, end)].filter(([at, job]) => isTakenAhead(job) && !found.has(at)).length
}

/** Counts the records between `start` and `end` that do not match the filter, and returns their number. */
function skipFiltered(draft: Draft, runs: readonly number[], start: number, end: number): number {
  let count = 0
  for (let at = 0; at < runs.length; at += 2) {
    const [from, upTo] = [Math.max(start, runs[at] as number), Math.min(end, runs[at + 1] as number)]
    if (from >= upTo) continue
    count += upTo - from
    // An entry here is either a record that was counted before it was scanned, or a lease on a lost record.
    for (const [offset, job] of draft.jobs(from, upTo)) {
      if (!isAhead(job)) draft.discard(offset)
      if (isTakenAhead(job)) draft.totals.filtered--
    }
  }
  draft.totals.filtered += count
  return count
}

/**
 * Adds one scanned record to the queue, as a tracked job or to its key's backlog. Returns false if the limit of tracked jobs is reached.
 */
function admitOne(draft: Draft, job: ScannedJob, { unfinishedMax }: IntakeLimits, mayOvertake: boolean): boolean {
  const { offset, key } = job
  const present = draft.job(offset)
  if (isAhead(present)) return true
  const isReplacement = replaces(draft, job)
  const backlog = draft.backlogs.get(key)
  if (present?.state === 'finished' || finishUnadmitted(draft, offset, job.options)) {
    // The marker must stay while a refill of the key's backlog can still reach the record.
    const marker = backlog && FINISHED_JOB
    if (present !== marker) draft.set(offset, marker)
  } else if (backlog !== undefined) {
    const overtakes = mayOvertake && priorityOf(job) > (backlog.priority ?? 0) && hasRoom(draft, unfinishedMax * GENEROUS_FRACTION)
    if (overtakes) track(draft, job, true)
    else draft.backlogs.set(key, { ...backlog, count: backlog.count + 1 })
  } else if (!isReplacement && needsBacklog(draft, job, unfinishedMax, mayOvertake))
    draft.backlogs.set(key, { key, offset, count: 1, isTrimmed: false, priority: job.options?.priority })
  else if (hasRoom(draft, unfinishedMax) || isReplacement) {
    // A job at `nextOffset` or beyond counts as lost, and would not supersede others.
    if (job.digest !== undefined) draft.advanceTo(offset + 1)
    track(draft, job)
  } else return false
  return true
}

/**
 * Whether further jobs of this key should go into a backlog instead of being tracked individually. A backlog requires scanning the log
 * twice, so none is created until the queue has reached half of `unfinishedMax`, and somewhat later for a job with a priority.
 */
function needsBacklog(draft: Draft, job: ScannedJob, unfinishedMax: number, mayOvertake: boolean): boolean {
  const { key } = job
  const fraction = mayOvertake && priorityOf(job) > 0 ? (0.5 + GENEROUS_FRACTION) / 2 : 0.5
  if (key === 0 || hasRoom(draft, unfinishedMax * fraction) || draft.backlogs.size >= KEY_BACKLOGS_MAX) return false
  return draft.trackedCountOf(key) >= keyShare(unfinishedMax)
}

/**
 * How many jobs are tracked individually for a key that has a backlog. The value is chosen so that all such keys together use at most half
 * of `unfinishedMax`.
 */
function keyShare(unfinishedMax: number): number {
  return Math.max(2, Math.floor(unfinishedMax / 2 / KEY_BACKLOGS_MAX))
}

/**
 * Creates a job for the record. If the offset already has a job, that job's record was lost in an unclean leader election. The new job then
 * continues its attempt count: see `Draft.truncate`.
 */
function track(draft: Draft, job: ScannedJob, isEarly = false): void {
  const { offset, key } = job
  const attempts = draft.job(offset)?.attempts ?? 0
  const digest = digestOf(draft, job)
  const latest = digest === undefined ? undefined : latestKeyOf(digest, offset, job.redriveDistance)
  const plain = attempts === 0 && key === 0 ? NEW_JOB : { ...NEW_JOB, attempts, key, latest }
  draft.set(offset, withOptions(draft, plain, job.options, isEarly))
  if (digest === undefined) return
  supersede(draft, digest)
  reviewIfOutdated(draft, offset)
}

/** Whether the record supersedes a job as soon as it is admitted. */
function replaces(draft: Draft, job: ScannedJob): boolean {
  return job.options?.hasDependencies !== true && job.options?.problem === undefined && replacesJob(draft, digestOf(draft, job))
}

/** The digest under which the record supersedes older jobs. Undefined if it supersedes none. */
function digestOf({ progress: { keying } }: Draft, { digest }: ScannedJob): string | undefined {
  return keying?.isLatest === true ? digest : undefined
}

/**
 * The offset from which the leader must rescan the log, because a key with a backlog is running out of tracked jobs, or for a recheck
 * or a review. Undefined if no rescan is needed.
 */
export function rescanOffset(state: QueueState, unfinishedMax: number): number | undefined {
  if (state.progress?.recheck !== undefined) return state.progress.recheck.offset
  if (state.progress?.review !== undefined) return state.progress.review.offset
  const backlogs = state.progress?.backlogs ?? []
  if (backlogs.length === 0 || state.trackedCount >= unfinishedMax) return undefined
  const low = backlogs.filter(({ key }) => heldCountOf(state, key, unfinishedMax) <= keyShare(unfinishedMax) / 2)
  const turnOf = ({ key }: KeyBacklog): number => state.turns?.turnOf(key) ?? 0
  return low.sort((a, b) => turnOf(a) - turnOf(b) || a.offset - b.offset)[0]?.offset
}

/**
 * How many jobs count against the share of a key with a backlog. While keys take turns and the queue has room, only the ready ones do, so
 * that one key can keep all workers busy.
 */
function heldCountOf(state: QueueState, key: number, unfinishedMax: number): number {
  const isGenerous = takesTurns(state.progress?.keying) && state.trackedCount < unfinishedMax * GENEROUS_FRACTION
  return isGenerous ? (state.turns?.readyCountOf(key) ?? 0) : state.trackedCountOf(key)
}

/**
 * Turns rescanned records into tracked jobs, for each key whose backlog begins within the rescanned range. The key with the fewest tracked
 * jobs is refilled first.
 */
export function refill(state: QueueState, draft: Draft, range: ScannedRange, unfinishedMax: number): void {
  const upTo = Math.min(range.upTo, draft.nextOffset)
  const byKey = Map.groupBy(range.jobs, ({ key }) => key)
  const within = [...draft.backlogs.values()].filter(({ offset }) => offset >= range.from && offset < upTo)
  for (const backlog of within.sort((a, b) => draft.trackedCountOf(a.key) - draft.trackedCountOf(b.key))) {
    const { key } = backlog
    const jobs = (byKey.get(key) ?? []).filter(
      ({ offset }) => offset >= backlog.offset && offset < upTo && !isTakenAhead(draft.job(offset)),
    )
    const uncounted = state.trackedCountOf(key) - heldCountOf(state, key, unfinishedMax)
    let takenCount = 0
    for (const job of jobs) {
      const fits = draft.trackedCountOf(key) - uncounted < keyShare(unfinishedMax) && hasRoom(draft, unfinishedMax)
      if (!fits && !replaces(draft, job)) break
      if (!finishUnadmitted(draft, job.offset, job.options)) track(draft, job)
      takenCount++
    }
    moveBacklog(draft, { ...backlog, offset: jobs[takenCount]?.offset ?? upTo, count: backlog.count - takenCount })
  }
}

/**
 * Stores a key's updated backlog, or removes the backlog if it is empty or has reached `nextOffset`. Any jobs that it still counts at that
 * point were deleted from the log, and are added to the totals as expired or compacted.
 */
function moveBacklog(draft: Draft, backlog: KeyBacklog): void {
  if (backlog.count > 0 && backlog.offset < draft.nextOffset) draft.backlogs.set(backlog.key, backlog)
  else {
    draft.backlogs.delete(backlog.key)
    draft.totals[backlog.isTrimmed ? 'expired' : 'compacted'] += Math.max(0, backlog.count)
  }
}

/**
 * Counts the waiting jobs below the log start offset as expired. A leased job is kept, because its worker has the record and may still
 * acknowledge it. A dead job is kept, because its copy to the dead-letter topic may be in progress.
 */
export function expire(draft: Draft, logStartOffset: number, nowMs: number, gaps: Gaps): void {
  // A restored job may be below the log start offset until the recheck has moved it.
  if (logStartOffset <= draft.startOffset || draft.progress.recheck?.isAfterLoss === true) return
  const before = draft.totals.expired
  for (const [offset, job] of draft.jobs(draft.startOffset, logStartOffset)) {
    if (job.state === 'ready') draft.totals.expired++
    // The code below counts all unscanned offsets as expired.
    if (isTakenAhead(job) && offset >= draft.nextOffset) draft.totals.expired--
    if (job.state === 'ready' || job.state === 'finished') draft.discard(offset)
  }
  if (logStartOffset > draft.nextOffset) {
    draft.totals.expired += countOffsets(gaps, draft.nextOffset, logStartOffset)
    draft.advanceTo(logStartOffset)
  }
  for (const backlog of draft.backlogs.values())
    if (backlog.offset < logStartOffset) moveBacklog(draft, { ...backlog, offset: logStartOffset, isTrimmed: true })
  if (draft.totals.expired > before) draft.totals.lastExpiredMs = nowMs
}
