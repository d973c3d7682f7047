/** The decisions that start and end the holds of keys (`key-holds.ts`). Pure. */
import type { Draft } from '../state/draft.ts'
import type { QueueState } from '../state/queue-state.ts'
import type { WorkerCall } from '../state/round.ts'

/** The maximum number of holds that one decision deletes. It is more than one round can start. */
const ENDED_MAX = 5000

export function endHolds(state: QueueState, draft: Draft, nowMs: number): void {
  for (const key of state.options.keyHolds.ended(nowMs, ENDED_MAX)) {
    draft.setHold(key, null)
    // The same decision can then lease the key's next job.
    state.turns?.resume(key)
  }
}

/** Applies the pauses that the settlements request, even if their leases have ended. `retryNow` ends all earlier ones. */
export function changePauses({ options: { keyHolds } }: QueueState, draft: Draft, calls: readonly WorkerCall[]): void {
  const { nowMs, progress } = draft
  if (calls.some(({ retryNow }) => retryNow) && keyHolds.pausedCount(nowMs) > 0) progress.resumeCount = (progress.resumeCount ?? 0) + 1
  for (const { settlements } of calls)
    for (const { outcome } of settlements) {
      if (outcome.kind !== 'return' || outcome.keyPause?.key === undefined) continue
      const { key, durationMs } = outcome.keyPause
      draft.setHold(key, { ...keyHolds.afterPause(draft.holdOf(key), durationMs, nowMs), resumeCount: progress.resumeCount ?? 0 })
    }
}

/** Counts new leases against the rates of their keys. */
export function countStarts({ options: { keyHolds } }: QueueState, draft: Draft, leases: readonly { readonly offset: number }[]): void {
  for (const [key, own] of Map.groupBy(leases, ({ offset }) => draft.job(offset)?.key ?? 0))
    if (key !== 0) draft.setHold(key, keyHolds.afterStarts(draft.holdOf(key), own.length, draft.nowMs))
}
