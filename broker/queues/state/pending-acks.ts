/**
 * Applies the outcome of a transaction to the jobs that it has acknowledged. Pure.
 *
 * Such a job stays leased until the outcome arrives: its lease does not expire, and the only settlement that applies is an extension. A
 * commit finishes the job. An abort leaves an ordinary lease, so the worker can acknowledge the job in another transaction without running
 * it again. If the lease time has passed by then, the job is redelivered.
 */
import { Draft } from './draft.ts'
import type { Job, PendingAcks, QueueRecord, QueueState } from './queue-state.ts'
import type { WorkerCall } from './round.ts'

/** Maximum number of jobs in one decision, so that their blocks fit into one batch. */
const JOBS_PER_DECISION_MAX = 1000

/** What an outcome means for the acknowledgements of one open transaction. */
export type AckEffect = (acks: PendingAcks) => 'commit' | 'abort' | 'ignore'

export interface EndedAcks {
  readonly records: readonly QueueRecord[]
  /** False if the outcome applies to more jobs, which need another decision. */
  readonly isComplete: boolean
}

export function endAcks(state: QueueState, effectOf: AckEffect, nowMs: number): EndedAcks {
  if (state.isGone || state.pendingAcks === undefined) return { records: [], isComplete: true }
  const draft = new Draft(state)
  let count = 0
  for (const acks of state.pendingAcks.values()) {
    const effect = effectOf(acks)
    if (effect === 'ignore') continue
    for (const offset of acks.offsets) {
      if (count++ === JOBS_PER_DECISION_MAX) return { records: draft.records(), isComplete: false }
      if (effect === 'commit') complete(draft, offset, nowMs)
      else abort(state, draft, offset)
    }
  }
  return { records: draft.records(), isComplete: true }
}

function complete(draft: Draft, offset: number, nowMs: number): void {
  const isLost = draft.isLost(offset)
  draft.set(offset, undefined)
  if (isLost) return
  draft.totals.completed++
  draft.totals.lastCompletedMs = nowMs
}

function abort({ results }: QueueState, draft: Draft, offset: number): void {
  draft.set(offset, { ...(draft.job(offset) as Job), transaction: undefined })
  const outcome = results.unarchived(offset)
  if (outcome !== undefined) draft.addOutcome({ ...outcome, state: 'withdrawn', result: null })
}

export function acknowledgesInTransaction({ settlements }: Pick<WorkerCall, 'settlements'>): boolean {
  return settlements.some(({ outcome }) => outcome.kind === 'done-in-transaction')
}

/**
 * Returns a write that changes nothing. A deposed coordinator cannot commit it, and therefore cannot report from stale state that a
 * transaction has no acknowledgement here.
 */
export function leadershipProof({ queueId, progress }: QueueState): readonly QueueRecord[] {
  return [{ kind: 'progress', ...queueId, value: progress ?? null }]
}
