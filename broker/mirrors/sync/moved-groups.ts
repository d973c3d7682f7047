/** Detects groups that are used in both clusters. A group has moved once it has had a local member or commit. */
import type { LiveGroup } from '../../groups/live-group.ts'
import type { PartitionCommit } from '../../groups/offsets.ts'
import type { PartitionKey } from '../../groups/partition-keys.ts'

/** `offset` is `sourceOffset`, capped at the end of the copy. */
export type Commit = PartitionCommit & { readonly key: PartitionKey; readonly sourceOffset: number }

/** A group counts as active at the source for this long after one of its offsets has changed there. */
const ACTIVE_MS = 300_000

/** The source offsets that the coordinator has seen since each group moved. */
const observed = new WeakMap<LiveGroup, { readonly offsets: Map<PartitionKey, number>; activeUntilMs: number }>()

export function hasMoved({ state, classic }: LiveGroup, { key }: Commit): boolean {
  // A commit creates a group in epoch 1, and only members raise the epoch.
  const hasHadMembers = state.epoch > 1 || state.members.size + classic.members.size > 0
  return hasHadMembers || state.pending.size > 0 || (state.offsets.has(key) && state.offsets.get(key)?.isMirrored !== true)
}

/** Records the source's offsets, and returns whether one has changed recently. */
export function observeActivity(live: LiveGroup, moved: readonly Commit[], nowMs: number): boolean {
  if (moved.length === 0) return false
  const seen = observed.get(live) ?? { offsets: new Map<PartitionKey, number>(), activeUntilMs: nowMs }
  observed.set(live, seen)
  for (const { key, sourceOffset } of moved) {
    if (sourceOffset !== (seen.offsets.get(key) ?? sourceOffset)) seen.activeUntilMs = nowMs + ACTIVE_MS
    seen.offsets.set(key, sourceOffset)
  }
  return nowMs < seen.activeUntilMs
}

/** Returns a problem if the group is further ahead at the source, or still active there. */
export function movedProblems({ state: { group, offsets } }: LiveGroup, moved: readonly Commit[], isActive: boolean): string[] {
  const ahead = moved.find(({ key, offset }) => offset > (offsets.get(key)?.offset ?? 0))
  if (ahead === undefined && !isActive) return []
  const symptom = ahead
    ? `is ahead at the source (offset ${ahead.sourceOffset} in ${ahead.topic}-${ahead.partition})`
    : 'still commits at the source'
  return [
    `group ${group} ${symptom}, but is no longer copied because it was used in the target cluster; ` +
      'delete the group in the target cluster to copy it again, or omit it from --groups to keep its offsets there',
  ]
}
