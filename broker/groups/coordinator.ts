/**
 * The group coordinator's background work: expires sessions and offsets, and rebalances groups when topics or ACLs change.
 *
 * Groups are stored in the shards of `__consumer_offsets` (`../coordinator/shards.ts`). Requests are handled in `operations/`.
 */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { CONSUMER_OFFSETS_TOPIC } from '../../protocol/naming/internal-topics.ts'
import type { Clock, Runtime, Timer } from '../../runtime/runtime.ts'
import type { SharedTime } from '../../runtime/shared-time.ts'
import { TimeSlices } from '../../runtime/turns.ts'
import type { AccessControl } from '../access/access-control.ts'
import { InternalTopic, replicationSettings } from '../coordinator/internal-topic.ts'
import { everyOnceUsed } from '../coordinator/once-used.ts'
import type { Decision, Shard } from '../coordinator/shard.ts'
import { PartitionShardLog } from '../coordinator/shard-log.ts'
import { Shards } from '../coordinator/shards.ts'
import type { FailingTasks } from '../limits/failing-tasks.ts'
import type { PartitionRegistry } from '../partitions/partition-registry.ts'
import type { PartitionServices } from '../partitions/services.ts'
import type { ClassicEnvironment } from './classic-group.ts'
import type { GroupLimits } from './eviction.ts'
import type { GroupRecord } from './group-state.ts'
import { GroupTransactions, type GroupTransactionsParts } from './group-transactions.ts'
import { ImageTopics } from './image-topics.ts'
import type { GroupLag } from './lag.ts'
import { GROUPS, type LiveGroup } from './live-group.ts'
import { rebalanceForTopics } from './member-changes.ts'
import { OffsetExpiry } from './offset-expiry.ts'
import { TopicPatterns } from './topic-patterns.ts'
import type { TopicView } from './topic-view.ts'

/** How long lag results are cached. Computing lag requires requests to the partition leaders. */
const LAG_CACHE_TTL_MS = 1000

/** The backoff after a group's records could not be written, for example because the ISR is too small. */
const RETRY_MS = 1000

/**
 * The maximum interval between checks for expired offsets. Below this cap, the interval is a fraction of the offset retention time. An
 * offset can outlive its retention time by up to one interval.
 */
const EXPIRY_PERIOD_MAX_MS = 60_000
const EXPIRY_PERIOD_FRACTION = 0.1

export type GroupShard = Shard<LiveGroup, GroupRecord>

export interface CoordinatorParts {
  readonly nodeId: number
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'log'>
  readonly failingTasks: FailingTasks
  readonly time: SharedTime
  readonly view: MetadataView
  readonly partitions: PartitionRegistry
  /** The ACL authorizer. Undefined on a node without authentication. */
  readonly acls?: AccessControl | undefined
  readonly topic: InternalTopic
  /** Undefined keeps unused offsets until they are evicted. */
  readonly offsetsRetentionMs: number | undefined
  readonly limits: GroupLimits
  readonly joinDelayMs: number
  readonly membersMax: number
  /** False if this node may have missed a leadership change. An isolated node must not keep renewing sessions. */
  readonly isUpToDate: () => boolean
  /** How long the previous coordinator may keep responding after a failover. */
  readonly graceMs: () => number
  /** Asks the transaction coordinator about a transaction with pending offsets. */
  readonly inquire: GroupTransactionsParts['inquire']
}

export function createCoordinator(
  broker: Pick<
    PartitionServices,
    'config' | 'controller' | 'failingTasks' | 'guard' | 'partitions' | 'runtime' | 'stateMemory' | 'time' | 'view'
  >,
  parts: Pick<CoordinatorParts, 'graceMs' | 'inquire' | 'isUpToDate'>,
): GroupCoordinator {
  const { config, view, controller, runtime, time, partitions, failingTasks, stateMemory } = broker
  const { nodeId, groups } = config
  const topic = new InternalTopic({
    name: CONSUMER_OFFSETS_TOPIC,
    view,
    controller,
    partitions: groups.offsetsPartitions,
    ...replicationSettings(config),
  })
  return new GroupCoordinator({
    ...parts,
    nodeId,
    runtime,
    time,
    view,
    partitions,
    failingTasks,
    acls: broker.guard?.control,
    topic,
    offsetsRetentionMs: groups.offsetsRetentionMs,
    limits: { ...config.limits, stateMemory },
    joinDelayMs: groups.joinDelayMs,
    membersMax: config.limits.groupMembersMax,
  })
}

export class GroupCoordinator {
  readonly topic: InternalTopic
  readonly patterns: TopicPatterns = new TopicPatterns()
  /** Joins and leaves of all protocols run in these slices, because each can take time in proportion to the group's size. */
  readonly slices: TimeSlices
  readonly lags: TtlCache<ReadonlyMap<string, GroupLag>>
  /** The groups' part in transactions. */
  readonly transactions: GroupTransactions
  readonly #parts: CoordinatorParts
  readonly #shards: Shards<LiveGroup, GroupRecord>
  readonly #unsubscribe: () => void
  readonly #expiry: OffsetExpiry
  readonly #expiryTimer: Timer
  /** The metadata image that was last applied to the groups. */
  #appliedImage: MetadataImage
  /** Topics that may have changed since `#appliedImage`. */
  readonly #dirtyTopics = new Set<string>()
  /** Whether ACLs have changed since `#appliedImage`. */
  #haveAclsChanged = false
  #isUpdateScheduled = false
  #isClosed = false

  constructor(parts: CoordinatorParts) {
    const { runtime, view, time } = parts
    this.#parts = parts
    this.topic = parts.topic
    this.slices = new TimeSlices(runtime)
    this.#appliedImage = view.image
    this.#shards = new Shards({
      ...parts,
      kind: GROUPS,
      openLog: (partition) => new PartitionShardLog(partition, runtime, time),
      prepare: async () => {},
      activated: (shard) => {
        // Recompute all assignments, because topics may have changed while the groups had no coordinator.
        this.#rebalanceAll(shard, () => true)
        this.#expiry.onActivated(shard)
      },
      tick: (shard) => this.#onTick(shard),
    })
    this.#expiry = new OffsetExpiry({ ...parts, shards: this.#shards, groups: this })
    this.#unsubscribe = view.subscribe((_image, { changedTopics, removedTopics, changedGroups, changedAccess }) => {
      for (const group of changedGroups) for (const shard of this.shards()) shard.entities.get(group)?.parked.wakeAll()
      for (const { name } of [...changedTopics, ...removedTopics]) this.#dirtyTopics.add(name)
      this.#haveAclsChanged ||= changedAccess.some(({ before, after }) => (before ?? after)?.$case === 'acl')
      if (this.#dirtyTopics.size > 0 || this.#haveAclsChanged) this.#scheduleMetadataUpdate()
    })
    const retentionMs = this.offsetIdleMs
    this.transactions = new GroupTransactions({ runtime, inquire: parts.inquire, context: () => ({ ...this.#context(), retentionMs }) })
    this.lags = new TtlCache(runtime.clock, LAG_CACHE_TTL_MS)
    const expiryPeriodMs = Math.min(EXPIRY_PERIOD_MAX_MS, this.offsetIdleMs * EXPIRY_PERIOD_FRACTION)
    this.#expiryTimer = everyOnceUsed(
      parts,
      () => parts.topic.metadata !== undefined,
      expiryPeriodMs,
      () => void this.#expiry.run(),
    )
  }

  /** Offsets can expire or be evicted once they have been unused for this long. */
  get offsetIdleMs(): number {
    return this.#expiry.idleMs
  }

  get topics(): TopicView {
    return new ImageTopics(this.#parts.view.image, this.patterns, this.#parts.acls)
  }

  get groupCount(): number {
    return this.#shards.entityCount
  }

  get memoryBytes(): number {
    return this.#shards.memoryBytes
  }

  /** The number of committed offsets in all groups, without those that are kept for the undeletion of their topic. */
  get offsetCount(): number {
    return this.shards().reduce((sum, shard) => sum + Math.max(0, shard.itemCount - this.#expiry.keptCountOf(shard)), 0)
  }

  /** The shards that have finished loading. */
  shards(): GroupShard[] {
    return this.#shards.active()
  }

  /** The partitions of `__consumer_offsets` that this node leads and is still loading. */
  loadingPartitions(): number[] {
    return this.#shards.loading()
  }

  /** See `Shards.shardOf`. */
  shardOf(group: string): Promise<GroupShard> {
    return this.#shards.shardOf(group)
  }

  /** See `Shards.existingShardOf`. */
  existingShardOf(group: string): GroupShard {
    return this.#shards.existingShardOf(group)
  }

  close(reason: TidemarkError): void {
    this.#isClosed = true
    this.#expiryTimer.cancel()
    this.#unsubscribe()
    this.#shards.close(reason)
  }

  #onTick(shard: GroupShard): void {
    const nowMs = this.#parts.runtime.clock.monotonic()
    for (const group of shard.busy) {
      if (nowMs < group.retryAtMs) continue
      if (group.needsRebalance || group.isAssignmentDue(nowMs)) this.#rebalance(shard, group)
      if (group.state.members.size > 0) this.#expireSessions(shard, group, nowMs)
      else this.#tickClassic(shard, group, nowMs)
      if (group.state.pending.size > 0) this.transactions.inquireOverdue(shard, group)
    }
  }

  #expireSessions(shard: GroupShard, group: LiveGroup, monotonicMs: number): void {
    const { state } = group
    const { expired, records } = group.expireSessions({ ...this.#context(), monotonicMs })
    if (expired.length === 0) return
    const respond = (): void => {
      for (const { memberId, why } of expired) this.#parts.runtime.log.info('member.removed', { group: state.group, memberId, why })
    }
    // If the write fails, a later tick finds the same expired sessions.
    this.#write(shard, group, () => ({ records, respond })).catch(() => {})
  }

  #tickClassic(shard: GroupShard, group: LiveGroup, nowMs: number): void {
    const decision = group.classic.tick(this.classicEnvironment(nowMs))
    if (decision === undefined) return
    const respond = (): void => {
      for (const memberId of decision.respond()) this.#parts.runtime.log.info('member.removed', { group: group.state.group, memberId })
    }
    this.#write(shard, group, () => ({ records: decision.records, respond })).catch(() => {})
  }

  /** The current time and the settings that the classic protocol needs. */
  classicEnvironment(nowMs: number = this.#parts.runtime.clock.monotonic()): ClassicEnvironment {
    const { time, joinDelayMs, membersMax } = this.#parts
    return { nowMs, timeMs: time.atMost(), joinDelayMs, membersMax }
  }

  /** Schedules `#applyMetadata` for the next event loop turn, so that all metadata changes of this turn are applied together. */
  #scheduleMetadataUpdate(): void {
    if (this.#isUpdateScheduled || this.#isClosed) return
    this.#isUpdateScheduled = true
    this.#parts.runtime.timers.nextTurn(() => {
      this.#isUpdateScheduled = false
      if (!this.#isClosed) this.#applyMetadata()
    })
  }

  #applyMetadata(): void {
    const { image } = this.#parts.view
    const before = this.#appliedImage
    const changed = new Set([...this.#dirtyTopics].filter((name) => hasTopicChanged(before, image, name)))
    const hasRemoved = [...changed].some((name) => before.topics.get(name)?.topicId !== image.topics.get(name)?.topicId)
    this.#dirtyTopics.clear()
    this.#appliedImage = image
    const haveAclsChanged = this.#haveAclsChanged
    this.#haveAclsChanged = false
    if (changed.size === 0 && !haveAclsChanged) return
    const mayBeNew = haveAclsChanged ? (topic: string): boolean => changed.has(topic) : undefined
    for (const shard of this.shards()) this.#rebalanceAll(shard, (group) => isAffected(group, changed), mayBeNew)
    if (hasRemoved) void this.#expiry.run()
  }

  #rebalanceAll(shard: GroupShard, isAffected: (group: LiveGroup) => boolean, mayBeNew?: (topic: string) => boolean): void {
    // A group with `needsRebalance` has missed earlier metadata changes, so treat any of its topics as possibly new.
    for (const group of shard.busy) if (isAffected(group)) this.#rebalance(shard, group, group.needsRebalance ? undefined : mayBeNew)
  }

  #rebalance(shard: GroupShard, group: LiveGroup, mayBeNew?: (topic: string) => boolean): void {
    const { state } = group
    group.needsRebalance = false
    if (state.members.size === 0) return
    this.#write(shard, group, () => ({ records: rebalanceForTopics(state, this.#context(), mayBeNew), respond: () => undefined })).catch(
      () => {
        group.needsRebalance = true
      },
    )
    group.assigned(this.#parts.runtime.clock.monotonic())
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

function hasTopicChanged(before: MetadataImage, after: MetadataImage, name: string): boolean {
  const [was, is] = [before.topics.get(name), after.topics.get(name)]
  return was?.topicId !== is?.topicId || was?.partitions.length !== is?.partitions.length
}

function isAffected({ state }: LiveGroup, changed: ReadonlySet<string>): boolean {
  return [...state.members.values()].some(({ topics, topicPattern }) => topicPattern !== '' || topics.some((name) => changed.has(name)))
}

/** A cache of expensive results with a fixed time to live. Concurrent callers share one computation. */
class TtlCache<Value> {
  readonly #clock: Clock
  readonly #ttlMs: number
  /** The cached results, in insertion order, which is also expiry order. */
  readonly #entries = new Map<string, { readonly atMs: number; readonly value: Promise<Value> }>()

  constructor(clock: Clock, ttlMs: number) {
    this.#clock = clock
    this.#ttlMs = ttlMs
  }

  get(name: string, compute: () => Promise<Value>): Promise<Value> {
    const nowMs = this.#clock.monotonic()
    for (const [old, { atMs }] of this.#entries) {
      if (nowMs - atMs < this.#ttlMs) break
      this.#entries.delete(old)
    }
    const present = this.#entries.get(name)
    if (present !== undefined) return present.value
    const value = compute()
    this.#entries.set(name, { atMs: nowMs, value })
    return value
  }
}
