/**
 * Reads and changes whether dead letters are resolved. The workers of a dead-letter target may order its jobs by key, so a letter can be
 * in a key backlog (see `../state/intake.ts`), where only its key identifies it as unfinished. Pure.
 */
import { Draft } from '../state/draft.ts'
import { type FinishRequest, finishJobs } from '../state/finish-jobs.ts'
import { FINISHED_JOB, type QueueRecord, type QueueState } from '../state/queue-state.ts'
import type { KeyHashes } from '../status/job-status.ts'

export function isUnresolved(state: QueueState, offset: number, keys: KeyHashes): boolean {
  if (state.isUnfinished(offset)) return true
  const backlog = state.progress?.backlogs.find(({ key }) => key === keys.get(offset))
  return backlog !== undefined && backlog.offset <= offset && state.job(offset) === undefined
}

/** Whether a worker holds the letter, or it has failed again and is being copied to the next dead-letter topic. */
export function isInProgress(state: QueueState, offset: number): boolean {
  const job = state.job(offset)
  return job?.state === 'leased' || job?.state === 'dead'
}

export function resolveLetters(state: QueueState, request: FinishRequest, keys: KeyHashes): readonly QueueRecord[] {
  if (!state.progress?.backlogs.length) return finishJobs(state, request)
  const draft = new Draft(state)
  draft.progress.intent = request.intent
  for (const offset of new Set(request.offsets)) {
    if (!isUnresolved(state, offset, keys)) continue
    const [isScanned, isTracked] = [offset < draft.nextOffset, state.job(offset) !== undefined]
    const backlog = isScanned && !isTracked ? draft.backlogs.get(keys.get(offset) ?? 0) : undefined
    if (backlog !== undefined) draft.backlogs.set(backlog.key, { ...backlog, count: backlog.count - 1 })
    // The marker makes the scan, or the refill of the backlog, skip the record.
    draft.set(offset, isScanned && isTracked ? undefined : FINISHED_JOB)
    draft.totals.completed++
  }
  return draft.records()
}
