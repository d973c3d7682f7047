/**
 * Decides which unused offsets to evict when a node is close to a limit. Without `groups.offsets_retention`, nothing else expires them.
 * Pure.
 */
import type { StateMemory } from '../limits/state-memory.ts'
import { GROUP_BYTES, growthBy } from './group-memory.ts'
import type { GroupRecord, GroupState } from './group-state.ts'
import { partitionKey } from './partition-keys.ts'

/** Offsets that were used more recently than this are never evicted. */
export const EVICTION_IDLE_MS: number = 7 * 86_400_000

/** Eviction keeps the usage of each limit at this fraction. It is above that of `LIMIT_NEAR`, so that the warning comes first. */
const USED_FRACTION_MAX = 0.8

/** The groups may always keep this fraction of the state memory. Evicting them would gain little on a node that is full of other state. */
const MEMORY_FRACTION_KEPT = 0.1

export interface GroupUsage {
  readonly groupCount: number
  readonly offsetCount: number
  readonly memoryBytes: number
}

export interface GroupLimits {
  readonly groupsMax: number
  readonly groupOffsetsMax: number
  readonly stateMemory: Pick<StateMemory, 'maxBytes' | 'usedBytes' | 'usage'>
}

export interface EvictionCandidate {
  /** When the offsets were last used, in milliseconds since the Unix epoch. */
  readonly usedMs: number
  readonly freed: GroupUsage
}

/** How much eviction should free. Undefined if the node is not close to a limit. */
export function excessOf(usage: GroupUsage, { groupsMax, groupOffsetsMax, stateMemory }: GroupLimits): GroupUsage | undefined {
  const { maxBytes, usedBytes } = stateMemory
  // The budget counts the groups once for each replica.
  const countedBytes = stateMemory.usage().find(({ kind }) => kind === 'groups')?.bytes ?? 0
  const excessBytes = Math.min(usedBytes - maxBytes * USED_FRACTION_MAX, countedBytes - maxBytes * MEMORY_FRACTION_KEPT)
  const excess = {
    groupCount: usage.groupCount - Math.floor(groupsMax * USED_FRACTION_MAX),
    offsetCount: usage.offsetCount - Math.floor(groupOffsetsMax * USED_FRACTION_MAX),
    memoryBytes: excessBytes > 0 ? (excessBytes * usage.memoryBytes) / countedBytes : 0,
  }
  return Object.values(excess).some((amount) => amount > 0) ? excess : undefined
}

/** Describes the effect of `tombstones`, the records that would evict a group or some of its offsets. */
export function candidateOf(state: GroupState, tombstones: readonly GroupRecord[]): EvictionCandidate {
  const groupCount = Number(tombstones.some(({ kind, value }) => kind === 'group' && value === null))
  const offsets = tombstones.filter((record) => record.kind === 'offset')
  const commitMs = ({ topicId, partition }: (typeof offsets)[number]): number =>
    state.offsets.get(partitionKey(topicId, partition))?.commitTimeMs ?? 0
  const memoryBytes = tombstones.reduce((sum, record) => sum - growthBy(state, record), groupCount * (GROUP_BYTES + state.group.length))
  return {
    usedMs: offsets.reduce((latest, record) => Math.max(latest, commitMs(record)), state.emptySinceMs),
    freed: { groupCount, offsetCount: offsets.length, memoryBytes },
  }
}

/** Selects the least recently used candidates that together free `excess`, or as much of it as they can. */
export function selectEvictions<Candidate extends EvictionCandidate>(candidates: readonly Candidate[], excess: GroupUsage): Candidate[] {
  const left = { ...excess }
  const kinds = Object.keys(left) as (keyof GroupUsage)[]
  const selected: Candidate[] = []
  for (const candidate of candidates.toSorted((a, b) => a.usedMs - b.usedMs)) {
    if (!kinds.some((kind) => left[kind] > 0 && candidate.freed[kind] > 0)) continue
    for (const kind of kinds) left[kind] -= candidate.freed[kind]
    selected.push(candidate)
  }
  return selected
}
