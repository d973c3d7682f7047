/** A simulated coordinator: the real shard and group logic on a simulated log. */
import { Shard } from '../../../broker/coordinator/shard.ts'
import type { GroupShard } from '../../../broker/groups/coordinator.ts'
import type { GroupRecord, GroupState, Member } from '../../../broker/groups/group-state.ts'
import { GROUPS, type LiveGroup } from '../../../broker/groups/live-group.ts'
import { rebalanceForTopics, type Heartbeat } from '../../../broker/groups/member-changes.ts'
import {
  type Commit,
  type CommitResult,
  commitOffsets,
  fetchOffset,
  type OffsetsContext,
  resetOffsets,
} from '../../../broker/groups/offsets.ts'
import { type PartitionKey, partitionKey, partitionOf, topicIdOf } from '../../../broker/groups/partition-keys.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { MemberTarget, HeartbeatResult } from '../../sim/group-member.ts'
import type { VirtualTime } from '../../sim/virtual-time.ts'
import type { SimLog } from '../coordinator/sim-log.ts'
import type { TestTopics } from './support.ts'

export const GROUP = 'billing'
const TICK_MS = 100

/** Bugs that the simulation must detect, injected where requests arrive. */
export interface Mistakes {
  /** Alters the heartbeat of a member. */
  readonly beat?: (beat: Heartbeat, state: GroupState) => Heartbeat
  readonly commit?: (commit: Commit, state: GroupState) => Commit
  /** Sends responses before their changes are committed. */
  readonly isHasty?: boolean
  /** A new coordinator counts the time before the failover towards session timeouts. */
  readonly forgetsGrace?: boolean
}

export interface CoordinatorParts {
  readonly time: VirtualTime
  readonly topics: TestTopics
  readonly log: SimLog
  readonly graceMs: number
  readonly mistakes: Mistakes
  readonly broken: (coordinator: SimCoordinator, error: TidemarkError) => void
  readonly loaded: (coordinator: SimCoordinator) => void
  /** Called when the coordinator accepts an offset commit, which may not be committed to the log yet. */
  readonly accepted: (coordinator: SimCoordinator, commit: Commit) => void
}

export class SimCoordinator implements MemberTarget {
  readonly shard: GroupShard
  readonly log: SimLog
  readonly #parts: CoordinatorParts
  readonly #stop: () => void

  constructor(parts: CoordinatorParts) {
    const { time, log, graceMs } = parts
    this.#parts = parts
    this.log = log
    this.shard = new Shard({
      kind: GROUPS,
      partition: 0,
      log,
      clock: time,
      graceMs: () => graceMs,
      prepare: async () => {},
      broken: (error) => parts.broken(this, error),
    })
    const tick = time.every(TICK_MS, () => this.#endSessions())
    this.#stop = () => tick.cancel()
    void this.#load()
  }

  async #load(): Promise<void> {
    try {
      await this.shard.load()
    } catch (error) {
      this.#parts.broken(this, TidemarkError.from(error))
    }
    if (!this.shard.isActive) return
    this.#parts.loaded(this)
    this.followTopics()
  }

  get state(): GroupState | undefined {
    return this.shard.entities.get(GROUP)?.state
  }

  beat(beat: Heartbeat): Promise<HeartbeatResult> {
    return this.shard.change(GROUP, (group) => {
      const meant = this.#parts.mistakes.beat?.(beat, group.state) ?? beat
      const { records, respond: answer } = group.heartbeat(meant, {
        ...this.#context(),
        monotonicMs: this.#parts.time.monotonic(),
        membersMax: 100,
        peer: '',
      })
      return { records, respond: () => toldOf(answer()) }
    })
  }

  commit(commit: Commit): Promise<readonly CommitResult[]> {
    return this.shard.change(GROUP, ({ state }) => {
      const meant = this.#parts.mistakes.commit?.(commit, state) ?? commit
      const { records, results } = commitOffsets(state, meant, this.#context())
      if (results.every(({ error }) => error === undefined)) this.#parts.accepted(this, commit)
      return { records, respond: () => results }
    })
  }

  fetch(memberId: string, key: PartitionKey, assignedEpoch: number): Promise<number | undefined> {
    return this.shard.change(GROUP, ({ state }) => {
      const member = state.members.get(memberId)
      if (member === undefined) throw new TidemarkError('UNKNOWN_MEMBER_ID')
      const wanted = { topic: '', topicId: topicIdOf(key), partition: partitionOf(key), assignedEpoch }
      return { records: [], respond: () => fetchOffset(state, wanted, member, this.#parts.topics).stored?.offset }
    })
  }

  reset(key: PartitionKey, topic: string, offset: number): Promise<void> {
    return this.shard.change(GROUP, ({ state }) => ({
      records: resetOffsets(state, new Map([[key, { topic, offset }]]), this.#context()),
      respond: () => undefined,
    }))
  }

  followTopics(): void {
    this.#write(({ state }) => (state.members.size === 0 ? [] : rebalanceForTopics(state, this.#context())))
  }

  /** Called when the coordinator is deposed or must reload. */
  close(): void {
    this.#stop()
    this.log.depose()
    this.shard.close(new TidemarkError('NOT_COORDINATOR'))
  }

  #endSessions(): void {
    const group = this.shard.isActive ? this.shard.entities.get(GROUP) : undefined
    if (group?.isAssignmentDue(this.#parts.time.monotonic())) {
      this.followTopics()
      group.assigned(this.#parts.time.monotonic())
    }
    const ended = group?.expireSessions({ ...this.#context(), monotonicMs: this.#parts.time.monotonic() })
    if (ended !== undefined && ended.expired.length > 0) this.#write(() => ended.records)
  }

  #write(decide: (group: LiveGroup) => readonly GroupRecord[]): void {
    this.shard.change(GROUP, (group) => ({ records: decide(group), respond: () => undefined })).catch(() => {})
  }

  #context(): OffsetsContext {
    return { nowMs: this.#parts.time.now(), topics: this.#parts.topics, offsetsMax: () => 1000, retentionMs: 86_400_000 }
  }
}

/** Returns the key of the first partition in a commit. Simulated members commit only one partition at a time. */
export function keyOf({ partitions: [first] }: Commit): PartitionKey {
  return partitionKey(first?.topicId ?? '', first?.partition ?? 0)
}

function toldOf(member: Member | undefined): HeartbeatResult {
  const held = [...(member?.held ?? [])]
  return {
    epoch: member?.epoch ?? 0,
    assigned: new Map(held.flatMap(([key, { assigned, revoked }]) => (revoked === 0 ? [[key, assigned] as const] : []))),
  }
}
