/**
 * The replicated state machine that all coordinators are built on: keyed state that is stored in an internal topic and survives failover.
 *
 * A key, such as a group id, hashes to a partition of the topic (`internal-topic.ts`). The leader of that partition is the key's
 * coordinator. This node has one shard (`shard.ts`) for each partition that it leads. A shard is valid for one leader epoch; in a new
 * epoch, a new shard replays the log.
 *
 * ```
 * replay    a new shard reads its partition, and waits until all of it is committed
 * decide    a pure function turns a request and its entity into records and a response
 * write     the records are appended as one batch (`shard-log.ts`)
 * apply     the records update the entity in the same event loop turn, so the next request sees them
 * respond   after the entity's last record is committed, so that no response reports state that could be lost
 * ```
 *
 * To add a coordinator, provide:
 * - An entry in `protocol/internal-topics.ts`. The topic is compacted: a record replaces the previous one with its key, and a null value
 *   deletes it.
 * - An `EntityKind`, which defines the state under a key, its records and their encoding.
 * - Request handlers that find the shard with `shardOf` and call `change`, or `changeInPieces` if the records do not fit into one batch. Do
 *   asynchronous lookups before `change`, and side effects after it resolves.
 * - `activated`, which resumes work that the previous leader left unfinished, and `tick`, which handles timeouts.
 *
 * Guarantees: each entity has one authoritative state, on one node, and every later leader has the state that a response has reported. A
 * deposed leader may keep responding for up to `graceMs`, but cannot commit any writes.
 */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import type { MetadataView } from '../../controller/metadata-view.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import type { Partition } from '../partitions/partition.ts'
import type { PartitionRegistry } from '../partitions/partition-registry.ts'
import type { InternalTopic, KeyPartition } from './internal-topic.ts'
import { type Entity, Shard, type ShardParts } from './shard.ts'
import type { ShardLog } from './shard-log.ts'

/** The interval for calling `tick` and for checking failed shards. */
const TICK_MS = 100

/** The delay before reloading a shard whose log could not be read. */
const RELOAD_AFTER_MS = 1000

/** The interval for checking leadership without a metadata change. This finds partitions whose log was opened late. */
const REVIEW_PERIOD_MS = 60_000

export interface ShardsParts<E extends Entity<StateRecord>, StateRecord>
  extends Pick<ShardParts<E, StateRecord>, 'kind' | 'graceMs' | 'prepare'> {
  readonly nodeId: number
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'log'>
  readonly view: MetadataView
  readonly partitions: Pick<PartitionRegistry, 'peekById' | 'opened'>
  readonly topic: InternalTopic
  readonly openLog: (partition: Partition) => ShardLog
  /** False if this node may have missed a leadership change. An isolated node must stop responding as coordinator. */
  readonly isUpToDate: () => boolean
  /** Called when a shard has finished loading. */
  readonly activated: (shard: Shard<E, StateRecord>) => void
  /** Called for every active shard, ten times a second. */
  readonly tick: (shard: Shard<E, StateRecord>) => void
}

interface Slot<E extends Entity<StateRecord>, StateRecord> {
  readonly partition: Partition
  readonly leaderEpoch: number
  readonly shard: Shard<E, StateRecord>
  /** Resolves when loading has finished or failed. */
  loaded: Promise<void>
  /** When to reload a failed shard (monotonic). Undefined if the shard is healthy. */
  reloadAtMs: number | undefined
}

export class Shards<E extends Entity<StateRecord>, StateRecord> {
  readonly #parts: ShardsParts<E, StateRecord>
  /** By partition number. */
  readonly #slots = new Map<number, Slot<E, StateRecord>>()
  readonly #unsubscribe: () => void
  readonly #review: Timer
  /** Runs only while there are shards. */
  #tick: Timer | undefined
  #isReviewDue = false
  #isClosed = false

  constructor(parts: ShardsParts<E, StateRecord>) {
    this.#parts = parts
    const { runtime, view } = parts
    this.#unsubscribe = view.subscribe((_image, { changedTopics, removedTopics }) => {
      // Check after a change to any topic, because a partition may have been opened since the last check.
      if (changedTopics.length + removedTopics.length > 0) this.#reviewSoon()
    })
    this.#review = runtime.timers.every(REVIEW_PERIOD_MS, () => this.review())
    this.#reviewSoon()
  }

  /** The shards that have finished loading. */
  active(): Shard<E, StateRecord>[] {
    return [...this.#slots.values()].flatMap(({ shard }) => (shard.isActive ? [shard] : []))
  }

  /** The partitions that this node leads and whose shards are not active yet. */
  loading(): number[] {
    return [...this.#slots.values()].flatMap(({ shard }) => (shard.isActive ? [] : [shard.partition]))
  }

  /**
   * Returns the shard of a key, which may still be loading. Creates the topic if needed. Rejects with `NOT_COORDINATOR`,
   * `COORDINATOR_NOT_AVAILABLE` or `COORDINATOR_LOAD_IN_PROGRESS`.
   */
  async shardOf(key: string): Promise<Shard<E, StateRecord>> {
    const { topic, partitions } = this.#parts
    if (await topic.ensure()) {
      await partitions.opened([topic.name])
      this.review()
      await Promise.all([...this.#slots.values()].map(({ loaded }) => loaded))
    }
    return this.existingShardOf(key)
  }

  /** Like `shardOf`, but throws `COORDINATOR_NOT_AVAILABLE` instead of creating the topic. */
  existingShardOf(key: string): Shard<E, StateRecord> {
    const { topic, kind, isUpToDate } = this.#parts
    const keyPartition = topic.partitionOf(key)
    if (keyPartition === undefined)
      throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', `no ${kind.noun} has been used yet`, { retryAfterMs: 200 })
    const shard = this.#find(keyPartition.number)
    if (shard === undefined) throw this.#notCoordinatorError(key, keyPartition)
    if (!isUpToDate())
      throw new TidemarkError(
        'COORDINATOR_NOT_AVAILABLE',
        `this node may no longer coordinate ${kind.noun} ${key}: its metadata may be out of date`,
        {
          retryAfterMs: 50,
        },
      )
    return shard
  }

  /** Closes the shards of partitions that this node no longer leads, and opens shards for those that it now leads. */
  review(): void {
    if (this.#isClosed) return
    const { topic, partitions, runtime } = this.#parts
    const led = ledPartitions(topic.metadata, partitions)
    const nowMs = runtime.clock.monotonic()
    for (const [number, slot] of this.#slots) {
      const isReloadDue = slot.reloadAtMs !== undefined && nowMs >= slot.reloadAtMs
      if (led.get(number) !== slot.partition || !isCurrent(slot) || isReloadDue) this.#close(slot, this.#leadershipLostError(number))
    }
    for (const [number, partition] of led) if (!this.#slots.has(number)) this.#open(number, partition)
  }

  close(reason: TidemarkError): void {
    this.#isClosed = true
    this.#tick?.cancel()
    this.#review.cancel()
    this.#unsubscribe()
    for (const slot of this.#slots.values()) this.#close(slot, reason)
  }

  /** Undefined if this node does not lead the partition. */
  #find(number: number): Shard<E, StateRecord> | undefined {
    const slot = this.#slots.get(number)
    if (slot === undefined || !isCurrent(slot)) this.review()
    return this.#slots.get(number)?.shard
  }

  /** Defers the check by one event loop turn, so that the partitions apply the metadata change first. */
  #reviewSoon(): void {
    if (this.#isReviewDue) return
    this.#isReviewDue = true
    this.#parts.runtime.timers.nextTurn(() => {
      this.#isReviewDue = false
      this.review()
    })
  }

  #onTick(): void {
    this.review()
    if (this.#slots.size === 0) {
      this.#tick?.cancel()
      this.#tick = undefined
    }
    for (const shard of this.active()) this.#parts.tick(shard)
  }

  #open(number: number, partition: Partition): void {
    const { runtime, kind, openLog, graceMs, prepare } = this.#parts
    const shard = new Shard({
      kind,
      partition: number,
      log: openLog(partition),
      clock: runtime.clock,
      graceMs,
      prepare,
      broken: (error) => this.#onFailure(slot, error, 0),
    })
    const slot: Slot<E, StateRecord> = {
      partition,
      leaderEpoch: partition.leaderEpoch,
      shard,
      loaded: Promise.resolve(),
      reloadAtMs: undefined,
    }
    this.#slots.set(number, slot)
    slot.loaded = this.#load(slot)
    this.#tick ??= runtime.timers.every(TICK_MS, () => this.#onTick())
  }

  async #load(slot: Slot<E, StateRecord>): Promise<void> {
    const { runtime, kind, activated } = this.#parts
    const { shard, leaderEpoch } = slot
    const startedMs = runtime.clock.monotonic()
    try {
      await shard.load()
      if (!shard.isActive) return
      const tookMs = Math.round(runtime.clock.monotonic() - startedMs)
      const count = { [`${kind.noun}Count`]: shard.entities.size }
      runtime.log.info(`${kind.plural}.loaded`, { partition: shard.partition, leaderEpoch, ...count, tookMs })
      activated(shard)
    } catch (error) {
      this.#onFailure(slot, TidemarkError.from(error), RELOAD_AFTER_MS)
    }
  }

  #onFailure(slot: Slot<E, StateRecord>, error: TidemarkError, reloadAfterMs: number): void {
    const { runtime, kind } = this.#parts
    const { partition } = slot.shard
    if (this.#slots.get(partition) !== slot || slot.reloadAtMs !== undefined) return
    // A shard that fails because leadership has moved is normal, so it is not a warning.
    runtime.log[isCurrent(slot) ? 'warn' : 'debug'](`${kind.plural}.broken`, { partition, code: error.code, error: error.message })
    slot.reloadAtMs = runtime.clock.monotonic() + reloadAfterMs
    const message = `this node is reloading its ${kind.plural}: ${error.message}`
    slot.shard.close(new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS', message, { retryAfterMs: 100 }))
  }

  #close(slot: Slot<E, StateRecord>, reason: TidemarkError): void {
    this.#slots.delete(slot.shard.partition)
    slot.shard.close(reason)
  }

  #leadershipLostError(number: number): TidemarkError {
    return new TidemarkError('NOT_COORDINATOR', `this node is no longer the leader of ${this.#parts.topic.name}-${number}`)
  }

  #notCoordinatorError(key: string, { number, metadata: { leader, leaderEpoch } }: KeyPartition): TidemarkError {
    const { nodeId, view, topic, kind } = this.#parts
    const retrySoon = { retryAfterMs: 50, outcome: 'failed' } as const
    if (leader < 0) return new TidemarkError('COORDINATOR_NOT_AVAILABLE', `${topic.name}-${number} has no leader`, retrySoon)
    if (leader === nodeId)
      return new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS', `this node is about to coordinate ${kind.noun} ${key}`, retrySoon)
    const node = view.image.nodes.get(leader)
    return new TidemarkError('NOT_COORDINATOR', `node ${leader} coordinates ${kind.noun} ${key}`, {
      outcome: 'failed',
      // Omit the hint if the node has several addresses, because it is unknown which one the client can reach. The client then looks it up.
      leader: node && node.alternatives.length === 0 ? { nodeId: leader, leaderEpoch, host: node.host, port: node.port } : undefined,
    })
  }
}

function ledPartitions(topic: TopicMetadata | undefined, partitions: Pick<PartitionRegistry, 'peekById'>): Map<number, Partition> {
  const led = new Map<number, Partition>()
  topic?.partitions.forEach((_, number) => {
    const partition = partitions.peekById(topic.topicId, number)
    if (partition !== undefined && isLed(partition)) led.set(number, partition)
  })
  return led
}

function isLed({ isLeader, isRetired }: Partition): boolean {
  return isLeader && !isRetired
}

function isCurrent({ partition, leaderEpoch }: { readonly partition: Partition; readonly leaderEpoch: number }): boolean {
  return isLed(partition) && partition.leaderEpoch === leaderEpoch
}
