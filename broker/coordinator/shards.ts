/**
 * The replicated state machine under every coordinator: state by key that outlives its nodes, kept on an internal topic.
 *
 * A key, such as the id of a group, hashes to a partition of the topic (`internal-topic.ts`), and whoever leads that partition coordinates
 * the key. For each partition that this node leads there is one shard (`shard.ts`), in the epoch in which it leads it. What a shard knows
 * is true only while the node leads without interruption: another epoch is another shard, which reads the log anew.
 *
 * ```
 * replay   a new shard reads the log of its partition, and waits until all of it is committed
 * decide   a request and the entity under its key become records and an answer; pure
 * write    the records are appended as one batch (`shard-log.ts`)
 * apply    the records change the entity, in the same turn: the next request sees them
 * answer   once the last record of the entity is committed, so that nobody is told what may be lost
 * ```
 *
 * A coordinator consists of:
 * - a row in `protocol/internal-topics.ts`. The topic is compacted, so a record replaces the earlier one with its key, and a null value
 *   removes it.
 * - an `EntityKind`: what lies under a key, its records, and their bytes. What is too large for one batch is written with `changeInPieces`.
 * - decisions, called through `change` of the shard that `shardOf` finds. Whatever takes time is asked for before, and whatever follows
 *   from a committed answer is done after.
 * - `activated`, which goes on with what the former leader left unfinished, and `tick`, which ends what has lasted too long.
 *
 * The machine promises that one entity has one state at a time on one node, and that an answer which was given is true for every later
 * leader. A former leader may believe in itself for a while: it can write nothing that lasts, and `graceMs` is how long others have to
 * reckon with it.
 */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import type { MetadataView } from '../../controller/metadata-view.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import type { Partition } from '../partitions/partition.ts'
import type { PartitionRegistry } from '../partitions/partition-registry.ts'
import type { InternalTopic, KeyPlace } from './internal-topic.ts'
import { type Entity, Shard, type ShardParts } from './shard.ts'
import type { ShardLog } from './shard-log.ts'

/** How often `tick` is called, and shards that failed are examined. */
const TICK_MS = 100

/** When a log cannot be read, the next attempt comes after this time. */
const RELOAD_AFTER_MS = 1000

/** How often the partitions are examined without a change of the metadata. A partition whose log was opened late begins to be led then. */
const REVIEW_PERIOD_MS = 60_000

export interface ShardsParts<Kept extends Entity<StateRecord>, StateRecord>
  extends Pick<ShardParts<Kept, StateRecord>, 'kind' | 'graceMs' | 'prepare'> {
  readonly nodeId: number
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'log'>
  readonly view: MetadataView
  readonly partitions: Pick<PartitionRegistry, 'peekById' | 'opened'>
  readonly topic: InternalTopic
  readonly openLog: (partition: Partition) => ShardLog
  /** True while this node would know if other nodes led its partitions by now. A node that is cut off must not go on giving answers. */
  readonly isUpToDate: () => boolean
  /** Called when a shard has read its log and can be worked on. */
  readonly activated: (shard: Shard<Kept, StateRecord>) => void
  /** Called for every active shard, ten times a second. */
  readonly tick: (shard: Shard<Kept, StateRecord>) => void
}

interface Slot<Kept extends Entity<StateRecord>, StateRecord> {
  readonly partition: Partition
  readonly leaderEpoch: number
  readonly shard: Shard<Kept, StateRecord>
  /** Resolves when the shard is active, or never will be. */
  loaded: Promise<void>
  /** When to read the log again (monotonic). Undefined: nothing is wrong. */
  reloadAtMs: number | undefined
}

export class Shards<Kept extends Entity<StateRecord>, StateRecord> {
  readonly #parts: ShardsParts<Kept, StateRecord>
  /** By partition number. */
  readonly #slots = new Map<number, Slot<Kept, StateRecord>>()
  readonly #unsubscribe: () => void
  readonly #review: Timer
  /** Runs only while there are shards. */
  #tick: Timer | undefined
  #isReviewDue = false
  #isClosed = false

  constructor(parts: ShardsParts<Kept, StateRecord>) {
    this.#parts = parts
    const { runtime, view } = parts
    this.#unsubscribe = view.subscribe((_image, { changedTopics, removedTopics }) => {
      // Any topic may matter: a partition may have been opened since the last change.
      if (changedTopics.length + removedTopics.length > 0) this.#reviewSoon()
    })
    this.#review = runtime.timers.every(REVIEW_PERIOD_MS, () => this.review())
    this.#reviewSoon()
  }

  /** The shards that can be worked on. */
  active(): Shard<Kept, StateRecord>[] {
    return [...this.#slots.values()].flatMap(({ shard }) => (shard.isActive ? [shard] : []))
  }

  /** The partitions that this node leads, but whose shards cannot be worked on yet. */
  loading(): number[] {
    return [...this.#slots.values()].flatMap(({ shard }) => (shard.isActive ? [] : [shard.partition]))
  }

  /**
   * The shard of a key, which may still be loading. Makes the topic if there is none. Rejects with `NOT_COORDINATOR`,
   * `COORDINATOR_NOT_AVAILABLE` or `COORDINATOR_LOAD_IN_PROGRESS`.
   */
  async shardOf(key: string): Promise<Shard<Kept, StateRecord>> {
    const { topic, partitions } = this.#parts
    if (await topic.ensure()) {
      await partitions.opened([topic.name])
      this.review()
      await Promise.all([...this.#slots.values()].map(({ loaded }) => loaded))
    }
    return this.presentShardOf(key)
  }

  /** Like `shardOf`, but throws `COORDINATOR_NOT_AVAILABLE` when there is no topic. */
  presentShardOf(key: string): Shard<Kept, StateRecord> {
    const { topic, kind, isUpToDate } = this.#parts
    const place = topic.partitionOf(key)
    if (place === undefined)
      throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', `no ${kind.noun} has been used yet`, { retryAfterMs: 200 })
    const shard = this.#find(place.number)
    if (shard === undefined) throw this.#elsewhere(key, place)
    if (!isUpToDate())
      throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', `this node does not know whether it still coordinates ${kind.noun} ${key}`, {
        retryAfterMs: 50,
      })
    return shard
  }

  /** Closes the shards of partitions that are not led any more, and opens those of partitions that are. */
  review(): void {
    if (this.#isClosed) return
    const { topic, partitions, runtime } = this.#parts
    const led = ledPartitions(topic.metadata, partitions)
    const nowMs = runtime.clock.monotonic()
    for (const [number, slot] of this.#slots) {
      const isReloadDue = slot.reloadAtMs !== undefined && nowMs >= slot.reloadAtMs
      if (led.get(number) !== slot.partition || !isCurrent(slot) || isReloadDue) this.#close(slot, this.#leadershipGone(number))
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

  /** Undefined: this node does not lead the partition. */
  #find(number: number): Shard<Kept, StateRecord> | undefined {
    const slot = this.#slots.get(number)
    if (slot === undefined || !isCurrent(slot)) this.review()
    return this.#slots.get(number)?.shard
  }

  /** Waits until the partitions have followed the metadata, which they do in this turn. */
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
      broken: (error) => this.#broken(slot, error, 0),
    })
    const slot: Slot<Kept, StateRecord> = {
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

  async #load(slot: Slot<Kept, StateRecord>): Promise<void> {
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
      this.#broken(slot, TidemarkError.from(error), RELOAD_AFTER_MS)
    }
  }

  #broken(slot: Slot<Kept, StateRecord>, error: TidemarkError, reloadAfterMs: number): void {
    const { runtime, kind } = this.#parts
    const { partition } = slot.shard
    if (this.#slots.get(partition) !== slot || slot.reloadAtMs !== undefined) return
    // A shard that is broken because another node leads now is no failure.
    runtime.log[isCurrent(slot) ? 'warn' : 'debug'](`${kind.plural}.broken`, { partition, code: error.code, error: error.message })
    slot.reloadAtMs = runtime.clock.monotonic() + reloadAfterMs
    const message = `this node has to read its ${kind.plural} again: ${error.message}`
    slot.shard.close(new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS', message, { retryAfterMs: 100 }))
  }

  #close(slot: Slot<Kept, StateRecord>, reason: TidemarkError): void {
    this.#slots.delete(slot.shard.partition)
    slot.shard.close(reason)
  }

  #leadershipGone(number: number): TidemarkError {
    return new TidemarkError('NOT_COORDINATOR', `this node is no longer the leader of ${this.#parts.topic.name}-${number}`)
  }

  #elsewhere(key: string, { number, metadata: { leader, leaderEpoch } }: KeyPlace): TidemarkError {
    const { nodeId, view, topic, kind } = this.#parts
    const soon = { retryAfterMs: 50, outcome: 'failed' } as const
    if (leader < 0) return new TidemarkError('COORDINATOR_NOT_AVAILABLE', `${topic.name}-${number} has no leader`, soon)
    if (leader === nodeId)
      return new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS', `this node is about to coordinate ${kind.noun} ${key}`, soon)
    const node = view.image.nodes.get(leader)
    return new TidemarkError('NOT_COORDINATOR', `node ${leader} coordinates ${kind.noun} ${key}`, {
      outcome: 'failed',
      // Which of several addresses the client can reach is not known here; the client asks.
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
