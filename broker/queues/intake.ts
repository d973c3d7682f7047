/**
 * Keeps the state of a queue in step with the log: scanned records become jobs, and jobs whose records were deleted are counted. Pure.
 *
 * A queue tracks a bounded number of jobs. So that one key cannot use them all, the further jobs of a key that already has many go into a
 * backlog: only an offset and a count are stored, and the leader scans the log from that offset again when the key needs more jobs.
 */
import type { Draft } from './draft.ts'
import { type KeyBacklog, NEW_JOB, type QueueState } from './queue-state.ts'

/** Maximum number of keys with a backlog in one queue. The progress record lists them, and is written with every change. */
export const KEY_BACKLOGS_MAX = 250

/** The records of a range of the log. Offsets that are not listed have no record. */
export interface ScannedRange {
  readonly from: number
  /** Exclusive. */
  readonly upTo: number
  readonly jobs: readonly { readonly offset: number; readonly key: number }[]
}

export interface IntakeLimits {
  /** The maximum number of tracked jobs. */
  readonly unfinishedMax: number
  /** False while a node of the cluster does not support backlogs. */
  readonly allowsBacklogs: boolean
}

/** Turns the records that follow `nextOffset` into jobs, as far as the limit allows. */
export function admit(draft: Draft, { from, upTo, jobs }: ScannedRange, limits: IntakeLimits): void {
  let next = draft.nextOffset
  if (from > next || upTo <= next) return
  let end = upTo
  for (const { offset, key } of jobs) {
    if (offset < next) continue
    if (!admitOne(draft, offset, key, limits)) {
      end = offset
      break
    }
    draft.totals.compacted += offset - next
    next = offset + 1
  }
  draft.totals.compacted += end - next
  draft.advanceTo(end)
}

/** Returns false if the limit of tracked jobs is reached. */
function admitOne(draft: Draft, offset: number, key: number, { unfinishedMax, allowsBacklogs }: IntakeLimits): boolean {
  const present = draft.job(offset)
  const backlog = draft.backlogs.get(key)
  if (present?.state === 'finished') draft.set(offset, undefined)
  else if (backlog !== undefined) draft.backlogs.set(key, { ...backlog, count: backlog.count + 1 })
  else if (allowsBacklogs && needsBacklog(draft, key, unfinishedMax)) draft.backlogs.set(key, { key, offset, count: 1, isTrimmed: false })
  else if (draft.trackedCount < unfinishedMax) track(draft, offset, key)
  else return false
  return true
}

/** Scanning twice has a cost, so backlogs are used only once half of the limit is taken. */
function needsBacklog(draft: Draft, key: number, unfinishedMax: number): boolean {
  if (key === 0 || draft.trackedCount < unfinishedMax / 2 || draft.backlogs.size >= KEY_BACKLOGS_MAX) return false
  return draft.trackedCountOf(key) >= keyShare(unfinishedMax)
}

/** How many jobs of a key with a backlog are tracked. All such keys together fit into the second half of the limit. */
function keyShare(unfinishedMax: number): number {
  return Math.max(2, Math.floor(unfinishedMax / 2 / KEY_BACKLOGS_MAX))
}

/** If the offset already has a job, its record was lost in an unclean election. The attempt count continues: see `Draft.truncate`. */
function track(draft: Draft, offset: number, key: number): void {
  const attempts = draft.job(offset)?.attempts ?? 0
  draft.set(offset, attempts === 0 && key === 0 ? NEW_JOB : { ...NEW_JOB, attempts, key })
}

/**
 * The offset from which the leader must rescan the log, because a key with a backlog is running out of tracked jobs. Undefined if no rescan
 * is needed.
 */
export function rescanOffset(state: QueueState, unfinishedMax: number): number | undefined {
  const backlogs = state.progress?.backlogs ?? []
  if (backlogs.length === 0 || state.trackedCount >= unfinishedMax) return undefined
  const low = backlogs.filter(({ key }) => state.trackedCountOf(key) <= keyShare(unfinishedMax) / 2)
  return low.length === 0 ? undefined : Math.min(...low.map(({ offset }) => offset))
}

/** Moves jobs out of all backlogs that begin within the range. The key with the fewest tracked jobs is refilled first. */
export function refill(draft: Draft, range: ScannedRange, unfinishedMax: number): void {
  const upTo = Math.min(range.upTo, draft.nextOffset)
  const byKey = Map.groupBy(range.jobs, ({ key }) => key)
  const within = [...draft.backlogs.values()].filter(({ offset }) => offset >= range.from && offset < upTo)
  for (const backlog of within.sort((a, b) => draft.trackedCountOf(a.key) - draft.trackedCountOf(b.key))) {
    const { key } = backlog
    const jobs = (byKey.get(key) ?? []).filter(({ offset }) => offset >= backlog.offset && offset < upTo)
    const room = Math.max(0, Math.min(keyShare(unfinishedMax) - draft.trackedCountOf(key), unfinishedMax - draft.trackedCount))
    const taken = jobs.slice(0, room)
    for (const { offset } of taken) track(draft, offset, key)
    moveBacklog(draft, { ...backlog, offset: jobs[room]?.offset ?? upTo, count: backlog.count - taken.length })
  }
}

/** Jobs that are still counted when a backlog reaches the end of the scanned records were deleted from the log. */
function moveBacklog(draft: Draft, backlog: KeyBacklog): void {
  if (backlog.count > 0 && backlog.offset < draft.nextOffset) draft.backlogs.set(backlog.key, backlog)
  else {
    draft.backlogs.delete(backlog.key)
    draft.totals[backlog.isTrimmed ? 'expired' : 'compacted'] += Math.max(0, backlog.count)
  }
}

/**
 * Counts the waiting jobs below the log start offset as expired. A leased job stays, because its worker has the record and may still
 * acknowledge it. A dead job stays, because it may be being copied.
 */
export function expire(draft: Draft, logStartOffset: number, nowMs: number): void {
  if (logStartOffset <= draft.startOffset) return
  const before = draft.totals.expired
  for (const [offset, job] of draft.jobs(draft.startOffset, logStartOffset)) {
    if (job.state === 'ready') draft.totals.expired++
    // The range of unscanned records, counted below, includes its offset.
    if (job.state === 'finished') draft.totals.expired--
    if (job.state === 'ready' || job.state === 'finished') draft.set(offset, undefined)
  }
  if (logStartOffset > draft.nextOffset) {
    draft.totals.expired += logStartOffset - draft.nextOffset
    draft.advanceTo(logStartOffset)
  }
  for (const backlog of draft.backlogs.values())
    if (backlog.offset < logStartOffset) moveBacklog(draft, { ...backlog, offset: logStartOffset, isTrimmed: true })
  if (draft.totals.expired > before) draft.totals.lastExpiredMs = nowMs
}
