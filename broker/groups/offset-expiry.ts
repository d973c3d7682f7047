/**
 * The periodic check that deletes offsets: those of deleted topics, and unused ones after `groups.offsets_retention` or, without that
 * setting, when the node is close to a limit (`eviction.ts`).
 */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { SharedTime } from '../../runtime/shared-time.ts'
import { nextTurn } from '../../runtime/turns.ts'
import type { Shard } from '../coordinator/shard.ts'
import type { Shards } from '../coordinator/shards.ts'
import {
  candidateOf,
  EVICTION_IDLE_MS,
  type EvictionCandidate,
  excessOf,
  type GroupLimits,
  type GroupUsage,
  selectEvictions,
} from './eviction.ts'
import { groupConfigOf } from './group-config.ts'
import type { GroupRecord, GroupState } from './group-state.ts'
import type { LiveGroup } from './live-group.ts'
import { expireOffsets, keepOffsets } from './offsets.ts'
import { partitionOf } from './partition-keys.ts'
import { liveOffsets, type TopicView } from './topic-view.ts'

/** The number of groups that are checked in one event loop turn. Their tombstones share an fsync. */
const GROUPS_PER_TURN = 50

type GroupShard = Shard<LiveGroup, GroupRecord>

export interface OffsetExpiryParts {
  readonly runtime: Pick<Runtime, 'timers' | 'log'>
  readonly time: SharedTime
  readonly view: MetadataView
  readonly shards: Shards<LiveGroup, GroupRecord>
  readonly groups: GroupUsage & { readonly topics: TopicView }
  readonly limits: GroupLimits
  /** Undefined keeps unused offsets until they are evicted. */
  readonly offsetsRetentionMs: number | undefined
}

export class OffsetExpiry {
  /** Offsets can be deleted once they have been unused for this long. */
  readonly idleMs: number
  readonly #parts: OffsetExpiryParts
  /** The number of each shard's offsets whose topic may be undeleted, as of the last check. */
  readonly #keptCounts = new WeakMap<GroupShard, number>()
  #isRunning = false

  constructor(parts: OffsetExpiryParts) {
    this.#parts = parts
    this.idleMs = parts.offsetsRetentionMs ?? EVICTION_IDLE_MS
  }

  keptCountOf(shard: GroupShard): number {
    return this.#keptCounts.get(shard) ?? 0
  }

  onActivated(shard: GroupShard): void {
    this.#keptCounts.set(shard, this.#countKept([...shard.entities.values()]))
  }

  /** Never rejects. */
  async run(): Promise<void> {
    if (this.#isRunning) return
    this.#isRunning = true
    const { shards, offsetsRetentionMs = Number.POSITIVE_INFINITY } = this.#parts
    const evicted = await this.#selectEvictions()
    await shards.runTask('offset-expiry', 'offsets.expiry-failed', async (shard) => {
      let keptCount = 0
      for await (const some of this.#inTurns(shard)) {
        const expiring = some.map((group) => ({ group, retentionMs: evicted.has(group) ? this.idleMs : offsetsRetentionMs }))
        const due = expiring.filter(({ group, retentionMs }) => this.#decide(group, retentionMs).length > 0)
        await Promise.all(due.map(({ group, retentionMs }) => this.#expire(shard, group, retentionMs)))
        keptCount += this.#countKept(some)
      }
      this.#keptCounts.set(shard, keptCount)
    })
    this.#isRunning = false
  }

  async #selectEvictions(): Promise<ReadonlySet<LiveGroup>> {
    const { shards, groups, limits, offsetsRetentionMs } = this.#parts
    if (offsetsRetentionMs !== undefined || excessOf(groups, limits) === undefined) return new Set()
    const candidates: (EvictionCandidate & { readonly group: LiveGroup })[] = []
    for (const shard of shards.active())
      for await (const some of this.#inTurns(shard))
        for (const group of some) {
          const tombstones = this.#decide(group, this.idleMs).filter(({ value }) => value === null)
          if (tombstones.length > 0) candidates.push({ group, ...candidateOf(group.state, tombstones) })
        }
    const excess = excessOf(groups, limits)
    return new Set(excess && selectEvictions(candidates, excess).map(({ group }) => group))
  }

  async *#inTurns(shard: GroupShard): AsyncGenerator<LiveGroup[]> {
    const groups = [...shard.entities.values()]
    for (let at = 0; at < groups.length && shard.isActive; at += GROUPS_PER_TURN) {
      yield groups.slice(at, at + GROUPS_PER_TURN)
      await nextTurn(this.#parts.runtime.timers)
    }
  }

  #decide({ state, classic }: LiveGroup, retentionMs: number): GroupRecord[] {
    const { time, view, groups } = this.#parts
    // Expire nothing while a classic group forms its first generation. Its members are not stored yet, so the stored state looks empty.
    if (classic.members.size > 0 && state.classic === undefined) return []
    // While the cluster time is unknown, only the offsets of deleted topics expire.
    const context = { nowMs: time.atLeast() ?? 0, topics: groups.topics }
    // The position of a route never expires, however long the route is idle or paused.
    if (view.image.routes.has(state.group)) return expireOffsets(state, Number.POSITIVE_INFINITY, context)
    const isHeld = groupConfigOf(view.image, state.group).paused || hasStalledMirror(view.image, state, context.nowMs - this.idleMs / 4)
    return isHeld && state.offsets.size > 0 ? keepOffsets(state, this.idleMs, context) : expireOffsets(state, retentionMs, context)
  }

  async #expire(shard: GroupShard, { state }: LiveGroup, retentionMs: number): Promise<void> {
    const { runtime, groups, offsetsRetentionMs } = this.#parts
    const before = liveOffsets(state, groups.topics).length
    await shard.changeInPieces(state.group, (group) => this.#decide(group, retentionMs))
    const partitionCount = before - liveOffsets(state, groups.topics).length
    const why = !Number.isFinite(retentionMs) ? 'deletion' : offsetsRetentionMs === undefined ? 'eviction' : 'retention'
    if (partitionCount > 0) runtime.log.warn('offsets.expired', { group: state.group, partitionCount, retentionMs: this.idleMs, why })
  }

  #countKept(some: readonly LiveGroup[]): number {
    const { view, groups } = this.#parts
    if (view.image.restorableTopics.size === 0) return 0
    return some.reduce((sum, { state }) => sum + state.offsets.size - liveOffsets(state, groups.topics).length, 0)
  }
}

/** Whether an offset belongs to a copy that has been behind since `sinceMs`. A paused, blocked or disconnected mirror cannot renew it. */
function hasStalledMirror({ mirrors, topics }: MetadataImage, { offsets }: GroupState, sinceMs: number): boolean {
  if (mirrors.size === 0) return false
  return offsets.entries().some(([key, { topic, isMirrored }]) => {
    const checkpoint = topics.get(topic)?.mirror?.checkpoints[partitionOf(key)]
    return isMirrored === true && checkpoint !== undefined && checkpoint.syncedMs < sinceMs
  })
}
