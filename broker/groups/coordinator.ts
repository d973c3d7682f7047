/**
 * The groups that this node coordinates: ends sessions, follows topics that change, lets offsets expire.
 *
 * The groups live in the shards of `__consumer_offsets` (`../coordinator/shards.ts`), where every request to a group is decided. This file
 * decides what happens without a request.
 */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import type { MetadataView } from '../../controller/metadata-view.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { CONSUMER_OFFSETS_TOPIC } from '../../protocol/internal-topics.ts'
import type { Clock, Runtime, Timer } from '../../runtime/runtime.ts'
import type { SharedTime } from '../../runtime/shared-time.ts'
import type { AccessControl } from '../access/access-control.ts'
import type { NodeConfig } from '../config/config.ts'
import { copiesWanted, InternalTopic } from '../coordinator/internal-topic.ts'
import type { Decision, Shard } from '../coordinator/shard.ts'
import { PartitionShardLog } from '../coordinator/shard-log.ts'
import { Shards } from '../coordinator/shards.ts'
import type { NodeLifecycle } from '../node/node-lifecycle.ts'
import type { PartitionRegistry } from '../partitions/partition-registry.ts'
import type { ClassicNow } from './classic-group.ts'
import type { GroupRecord } from './group-state.ts'
import { ImageTopics } from './image-topics.ts'
import type { GroupLag } from './lag.ts'
import { GROUPS, type LiveGroup } from './live-group.ts'
import { followTopics } from './member-changes.ts'
import { expireOffsets } from './offsets.ts'
import { TopicPatterns } from './topic-patterns.ts'
import type { TopicView } from './topic-view.ts'

/** For so long a lag that was asked for counts: leaders on other nodes have to be asked for it. */
const LAG_FRESH_MS = 1000

/** A group that could not be written, as while too few replicas are in sync, is left alone for so long. */
const RETRY_MS = 1000

/** How often offsets are looked at that may have expired: they may be kept for so much longer than they should. */
const EXPIRY_PERIOD_MAX_MS = 60_000
const EXPIRY_PERIOD_PART = 0.1

export type GroupShard = Shard<LiveGroup, GroupRecord>

export interface CoordinatorParts {
  readonly nodeId: number
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'log'>
  readonly time: SharedTime
  readonly view: MetadataView
  readonly partitions: PartitionRegistry
  /** Undefined on a node without authentication. */
  readonly acls?: AccessControl | undefined
  readonly topic: InternalTopic
  readonly offsetsRetentionMs: number
  readonly joinDelayMs: number
  readonly membersMax: number
  /** The node would know if others led what it leads. One that is cut off must not keep members believing that they are part of a group. */
  readonly isUpToDate: () => boolean
  /** How long an earlier coordinator may go on without knowing that it is none any more. */
  readonly graceMs: () => number
}

export function createCoordinator({
  config,
  cluster,
  ...parts
}: Pick<CoordinatorParts, 'runtime' | 'time' | 'partitions' | 'acls'> & {
  readonly config: NodeConfig
  readonly cluster: NodeLifecycle
}): GroupCoordinator {
  const { view, controller } = cluster
  const { nodeId, groups } = config
  const topic = new InternalTopic({
    name: CONSUMER_OFFSETS_TOPIC,
    view,
    controller,
    partitions: groups.offsetsPartitions,
    ...copiesWanted(config),
  })
  return new GroupCoordinator({
    ...parts,
    nodeId,
    view,
    topic,
    offsetsRetentionMs: groups.offsetsRetentionMs,
    joinDelayMs: groups.joinDelayMs,
    membersMax: config.limits.groupMembersMax,
    isUpToDate: () => cluster.isUpToDate,
    graceMs: () => cluster.unawareMaxMs,
  })
}

export class GroupCoordinator {
  readonly topic: InternalTopic
  readonly patterns: TopicPatterns = new TopicPatterns()
  /** How far groups are behind. */
  readonly lags: RecentAnswers<ReadonlyMap<string, GroupLag>>
  readonly #parts: CoordinatorParts
  readonly #shards: Shards<LiveGroup, GroupRecord>
  readonly #unsubscribe: () => void
  readonly #expiry: Timer
  /** The metadata of which the groups have been told. */
  #followed: MetadataImage
  /** Topics that may have changed since. */
  readonly #touched = new Set<string>()
  /** Whether ACLs have changed since. */
  #haveAclsChanged = false
  #isFollowing = false
  #isExpiring = false
  #isClosed = false

  constructor(parts: CoordinatorParts) {
    const { runtime, view, time, offsetsRetentionMs } = parts
    this.#parts = parts
    this.topic = parts.topic
    this.#followed = view.image
    this.#shards = new Shards({
      ...parts,
      kind: GROUPS,
      openLog: (partition) => new PartitionShardLog(partition, runtime, time),
      prepare: (groups) => this.#loadPatterns(groups),
      // Topics may have changed while nobody coordinated the groups.
      activated: (shard) => this.#followAll(shard, () => true),
      tick: (shard) => this.#onTick(shard),
    })
    this.#unsubscribe = view.subscribe((_image, { changedTopics, removedTopics, changedGroups, changedAccess }) => {
      for (const group of changedGroups) for (const shard of this.shards()) shard.entities.get(group)?.parked.wakeAll()
      for (const { name } of [...changedTopics, ...removedTopics]) this.#touched.add(name)
      this.#haveAclsChanged ||= changedAccess.some(({ before, after }) => (before ?? after)?.$case === 'acl')
      if (this.#touched.size > 0 || this.#haveAclsChanged) this.#followSoon()
    })
    this.lags = new RecentAnswers(runtime.clock, LAG_FRESH_MS)
    const expiryPeriodMs = Math.min(EXPIRY_PERIOD_MAX_MS, offsetsRetentionMs * EXPIRY_PERIOD_PART)
    this.#expiry = runtime.timers.every(expiryPeriodMs, () => void this.#expireOffsets())
  }

  get topics(): TopicView {
    return new ImageTopics(this.#parts.view.image, this.patterns, this.#parts.acls)
  }

  /** Shards that can be worked on. */
  shards(): GroupShard[] {
    return this.#shards.active()
  }

  /** Partitions of the topic that are led here and still being read. */
  loadingPartitions(): number[] {
    return this.#shards.loading()
  }

  /** As `shardOf` of `Shards`. */
  shardOf(group: string): Promise<GroupShard> {
    return this.#shards.shardOf(group)
  }

  /** As `presentShardOf` of `Shards`. */
  presentShardOf(group: string): GroupShard {
    return this.#shards.presentShardOf(group)
  }

  close(reason: TidemarkError): void {
    this.#isClosed = true
    this.#expiry.cancel()
    this.#unsubscribe()
    this.#shards.close(reason)
  }

  async #loadPatterns(groups: Iterable<LiveGroup>): Promise<void> {
    const members = [...groups].flatMap(({ state }) => [...state.members.values()])
    if (members.some(({ topicPattern }) => topicPattern !== '')) await this.patterns.load()
  }

  #onTick(shard: GroupShard): void {
    const nowMs = this.#parts.runtime.clock.monotonic()
    for (const group of shard.entities.values()) {
      if (nowMs < group.retryAtMs) continue
      if (group.isBehind) this.#followTopics(shard, group)
      if (group.state.members.size > 0) this.#endSessions(shard, group, nowMs)
      else this.#tickClassic(shard, group, nowMs)
    }
  }

  #endSessions(shard: GroupShard, group: LiveGroup, monotonicMs: number): void {
    const { state } = group
    const { overdue, records } = group.endSessions({ ...this.#context(), monotonicMs })
    if (overdue.length === 0) return
    const answer = (): void => {
      for (const { memberId, why } of overdue) this.#parts.runtime.log.info('member.removed', { group: state.group, memberId, why })
    }
    // A later tick finds again what could not be written.
    this.#write(shard, group, () => ({ records, answer })).catch(() => {})
  }

  #tickClassic(shard: GroupShard, group: LiveGroup, nowMs: number): void {
    const decision = group.classic.tick(this.classicNow(nowMs))
    if (decision === undefined) return
    const answer = (): void => {
      for (const memberId of decision.answer()) this.#parts.runtime.log.info('member.removed', { group: group.state.group, memberId })
    }
    this.#write(shard, group, () => ({ records: decision.records, answer })).catch(() => {})
  }

  /** What decisions about Kafka consumers go by. */
  classicNow(nowMs: number = this.#parts.runtime.clock.monotonic()): ClassicNow {
    const { time, joinDelayMs, membersMax } = this.#parts
    return { nowMs, timeMs: time.atMost(), joinDelayMs, membersMax }
  }

  /** Once for all changes of the metadata in this turn. */
  #followSoon(): void {
    if (this.#isFollowing || this.#isClosed) return
    this.#isFollowing = true
    this.#parts.runtime.timers.nextTurn(() => {
      this.#isFollowing = false
      if (!this.#isClosed) this.#follow()
    })
  }

  #follow(): void {
    const { image } = this.#parts.view
    const before = this.#followed
    const changed = new Set([...this.#touched].filter((name) => isOther(before, image, name)))
    const hasRemoved = [...changed].some((name) => before.topics.get(name)?.topicId !== image.topics.get(name)?.topicId)
    this.#touched.clear()
    this.#followed = image
    const haveAclsChanged = this.#haveAclsChanged
    this.#haveAclsChanged = false
    if (changed.size === 0 && !haveAclsChanged) return
    const mayBeNew = haveAclsChanged ? (topic: string): boolean => changed.has(topic) : undefined
    for (const shard of this.shards()) this.#followAll(shard, (group) => isConcerned(group, changed), mayBeNew)
    if (hasRemoved) void this.#expireOffsets()
  }

  #followAll(shard: GroupShard, isConcerned: (group: LiveGroup) => boolean, mayBeNew?: (topic: string) => boolean): void {
    // A group that is behind has missed earlier changes, so any of its topics may be new.
    for (const group of shard.entities.values())
      if (isConcerned(group)) this.#followTopics(shard, group, group.isBehind ? undefined : mayBeNew)
  }

  #followTopics(shard: GroupShard, group: LiveGroup, mayBeNew?: (topic: string) => boolean): void {
    const { state } = group
    group.isBehind = false
    if (state.members.size === 0) return
    this.#write(shard, group, () => ({ records: followTopics(state, this.#context(), mayBeNew), answer: () => undefined })).catch(() => {
      group.isBehind = true
    })
  }

  async #expireOffsets(): Promise<void> {
    if (this.#isExpiring || this.#isClosed) return
    this.#isExpiring = true
    const { runtime, time, offsetsRetentionMs } = this.#parts
    const { timers, log } = runtime
    try {
      for (const shard of this.shards()) {
        for (const id of [...shard.entities.keys()]) {
          if (!shard.isActive) break
          await shard.changeInPieces(id, ({ state, classic }) =>
            // The first members of a group are not recorded yet.
            classic.members.size > 0 && state.classic === undefined
              ? []
              : // While nobody knows what time it is, only offsets of topics that are gone expire.
                expireOffsets(state, offsetsRetentionMs, { nowMs: time.atLeast() ?? 0, topics: this.topics }),
          )
          await new Promise<void>((resolve) => timers.nextTurn(resolve))
        }
      }
    } catch (error) {
      log.warn('offsets.expiry-failed', { error: TidemarkError.from(error).message })
    } finally {
      this.#isExpiring = false
    }
  }

  async #write(shard: GroupShard, group: LiveGroup, decide: () => Decision<GroupRecord, void>): Promise<void> {
    const { clock, log } = this.#parts.runtime
    try {
      await shard.change(group.state.group, decide)
    } catch (error) {
      group.retryAtMs = clock.monotonic() + RETRY_MS
      log.debug('group.unwritten', { group: group.state.group, error: TidemarkError.from(error).message })
      throw error
    }
  }

  #context(): { readonly nowMs: number; readonly topics: TopicView } {
    return { nowMs: this.#parts.time.atMost(), topics: this.topics }
  }
}

function isOther(before: MetadataImage, after: MetadataImage, name: string): boolean {
  const [was, is] = [before.topics.get(name), after.topics.get(name)]
  return was?.topicId !== is?.topicId || was?.partitions.length !== is?.partitions.length
}

function isConcerned({ state }: LiveGroup, changed: ReadonlySet<string>): boolean {
  return [...state.members.values()].some(({ topics, topicPattern }) => topicPattern !== '' || topics.some((name) => changed.has(name)))
}

/** Answers that cost something, remembered for a moment: whoever asks meanwhile gets the same one. */
class RecentAnswers<Answer> {
  readonly #clock: Clock
  readonly #freshMs: number
  /** The oldest first. */
  readonly #answers = new Map<string, { readonly atMs: number; readonly answer: Promise<Answer> }>()

  constructor(clock: Clock, freshMs: number) {
    this.#clock = clock
    this.#freshMs = freshMs
  }

  get(name: string, ask: () => Promise<Answer>): Promise<Answer> {
    const nowMs = this.#clock.monotonic()
    for (const [old, { atMs }] of this.#answers) {
      if (nowMs - atMs < this.#freshMs) break
      this.#answers.delete(old)
    }
    const present = this.#answers.get(name)
    if (present !== undefined) return present.answer
    const answer = ask()
    this.#answers.set(name, { atMs: nowMs, answer })
    return answer
  }
}
