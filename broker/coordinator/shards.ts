/**
 * The replicated state machine that all coordinators are built on: keyed state that is stored in an internal topic and survives failover.
 *
 * A key, such as a group id, hashes to a partition of the topic (`internal-topic.ts`). The leader of that partition is the key's
 * coordinator. This node has one shard (`shard.ts`) for each partition that it leads (`leadership.ts`). A shard is valid for one leader epoch; in a new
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
 * - An entry in `protocol/naming/internal-topics.ts`. The topic is compacted: a record replaces the previous one with its key, and a null value
 *   deletes it.
 * - An `EntityKind`, which defines the state under a key, its records and their encoding.
 * - An entry for `memoryBytes` in the node's `StateMemory`, and a check of that budget before state is added.
 * - Request handlers that find the shard with `shardOf` and call `change`, or `changeInPieces` if the records do not fit into one batch. Do
 *   asynchronous lookups before `change`, and side effects after it resolves.
 * - `activated`, which resumes work that the previous leader left unfinished, and `tick`, which handles timeouts.
 *
 * Guarantees: each entity has one authoritative state, on one node, and every later leader has the state that a response has reported. A
 * deposed leader may keep responding for up to `graceMs`, but cannot commit any writes.
 */
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { FailingTasks, Task } from '../limits/failing-tasks.ts'
import type { Partition } from '../partitions/partition.ts'
import type { PartitionRegistry } from '../partitions/partition-registry.ts'
import type { InternalTopic, KeyPartition } from './internal-topic.ts'
import { type FailShard, Leadership, type OpenedShard } from './leadership.ts'
import { type Entity, Shard, type ShardParts } from './shard.ts'
import type { ShardLog } from './shard-log.ts'

/** The delay before reloading a shard whose log could not be read. */
const RELOAD_AFTER_MS = 1000

export interface ShardsParts<E extends Entity<StateRecord>, StateRecord>
  extends Pick<ShardParts<E, StateRecord>, 'kind' | 'graceMs' | 'prepare'> {
  readonly nodeId: number
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'log'>
  readonly failingTasks: FailingTasks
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

export class Shards<E extends Entity<StateRecord>, StateRecord> {
  readonly #parts: ShardsParts<E, StateRecord>
  readonly #leadership: Leadership<Shard<E, StateRecord>>

  constructor(parts: ShardsParts<E, StateRecord>) {
    this.#parts = parts
    const { runtime, failingTasks, view, partitions, topic, kind, tick } = parts
    this.#leadership = new Leadership({
      runtime,
      failingTasks,
      view,
      partitions,
      topic,
      plural: kind.plural,
      open: (partition, fail) => this.#open(partition, fail),
      lostError: ({ partition }) => new TidemarkError('NOT_COORDINATOR', `this node is no longer the leader of ${topic.name}-${partition}`),
      onTick: () => {
        for (const shard of this.active()) tick(shard)
      },
    })
  }

  /** The shards that have finished loading. */
  active(): Shard<E, StateRecord>[] {
    return this.#leadership.shards().filter(({ isActive }) => isActive)
  }

  /** The number of entities in the shards that have finished loading. */
  get entityCount(): number {
    return this.active().reduce((sum, { entities }) => sum + entities.size, 0)
  }

  /** The estimated memory of all shards, including those that are loading. */
  get memoryBytes(): number {
    return this.#leadership.shards().reduce((sum, { memoryBytes }) => sum + memoryBytes, 0)
  }

  /** The partitions that this node leads and whose shards are not open or not active yet. */
  loading(): number[] {
    const { nodeId, topic } = this.#parts
    const isLoading = (leader: number, number: number): boolean => leader === nodeId && this.#leadership.find(number)?.isActive !== true
    return (topic.metadata?.partitions ?? []).flatMap(({ leader }, number) => (isLoading(leader, number) ? [number] : []))
  }

  /**
   * Returns the shard of a key, which may still be loading. Creates the topic if needed. Rejects with `NOT_COORDINATOR`,
   * `COORDINATOR_NOT_AVAILABLE` or `COORDINATOR_LOAD_IN_PROGRESS`.
   */
  async shardOf(key: string): Promise<Shard<E, StateRecord>> {
    await this.#leadership.ensureTopic()
    return this.existingShardOf(key)
  }

  /** Like `shardOf`, but throws `COORDINATOR_NOT_AVAILABLE` instead of creating the topic. */
  existingShardOf(key: string): Shard<E, StateRecord> {
    return this.existingShardAt(this.#parts.topic.partitionOf(key)?.number ?? 0, key)
  }

  /** Like `existingShardOf`, for a coordinator that chooses the partition itself. `key` appears only in errors. */
  existingShardAt(number: number, key: string): Shard<E, StateRecord> {
    const { topic, kind, isUpToDate } = this.#parts
    const metadata = topic.metadata?.partitions[number]
    if (metadata === undefined)
      throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', `no ${kind.noun} has been used yet`, { retryAfterMs: 200 })
    const shard = this.#leadership.find(number)
    if (shard === undefined) throw this.#notCoordinatorError(key, { number, metadata })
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

  /** Creates the topic if it does not exist, and then waits for this node's shards to load. */
  ensureTopic(): Promise<void> {
    return this.#leadership.ensureTopic()
  }

  /**
   * Runs a periodic task on each active shard in turn. A failure is reported, and does not keep the task from the other shards. Never
   * rejects.
   */
  async runTask(task: Task, failedEvent: string, run: (shard: Shard<E, StateRecord>) => Promise<void>): Promise<void> {
    const { runtime, failingTasks, topic } = this.#parts
    for (const shard of this.active()) {
      const name = `${topic.name}-${shard.partition}`
      try {
        await run(shard)
        failingTasks.succeeded(task, name)
      } catch (error) {
        runtime.log.warn(failedEvent, { partition: shard.partition, error: TidemarkError.from(error).message })
        failingTasks.failed(task, { name, topic: topic.name, isCurrent: () => shard.isActive }, error)
      }
    }
  }

  /** Checks leadership now, instead of waiting for the next metadata change or tick. */
  review(): void {
    this.#leadership.review()
  }

  /** Discards the in-memory state of a shard, and loads it again. */
  reload({ partition }: Shard<E, StateRecord>, cause: string): void {
    this.#leadership.reload(partition, cause)
  }

  close(reason: TidemarkError): void {
    this.#leadership.close(reason)
  }

  #open(partition: Partition, fail: FailShard): OpenedShard<Shard<E, StateRecord>> {
    const { runtime, kind, openLog, graceMs, prepare } = this.#parts
    const broken = (error: TidemarkError): void => fail(error, 0)
    const shard = new Shard({
      kind,
      partition: partition.partition,
      log: openLog(partition),
      clock: runtime.clock,
      graceMs,
      prepare,
      broken,
    })
    const loaded = this.#load(shard, partition.leaderEpoch).catch((error: unknown) => fail(TidemarkError.from(error), RELOAD_AFTER_MS))
    return { shard, loaded }
  }

  async #load(shard: Shard<E, StateRecord>, leaderEpoch: number): Promise<void> {
    const { runtime, kind, activated } = this.#parts
    const startedMs = runtime.clock.monotonic()
    await shard.load()
    if (!shard.isActive) return
    const tookMs = Math.round(runtime.clock.monotonic() - startedMs)
    const count = { [`${kind.noun}Count`]: shard.entities.size }
    runtime.log.info(`${kind.plural}.loaded`, { partition: shard.partition, leaderEpoch, ...count, tookMs })
    activated(shard)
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
      // Omit the leader hint if the coordinator advertises several addresses, because this node does not know which one the client can
      // reach. The client then looks up the coordinator itself.
      leader: node && node.alternatives.length === 0 ? { nodeId: leader, leaderEpoch, host: node.host, port: node.port } : undefined,
    })
  }
}
