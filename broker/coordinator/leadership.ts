/**
 * Tracks which partitions of an internal topic this node leads, and keeps one shard open for each. A shard is valid for one leader epoch. It
 * is closed when leadership ends, and replaced after a failure.
 */
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import type { FailingTasks } from '../limits/failing-tasks.ts'
import type { Partition } from '../partitions/partition.ts'
import type { PartitionRegistry } from '../partitions/partition-registry.ts'
import type { InternalTopic } from './internal-topic.ts'
import { everyOnceUsed } from './once-used.ts'

/** The interval for calling `onTick` and for reloading failed shards. */
const TICK_MS = 100

/**
 * The interval of the periodic leadership check, which runs even if the metadata has not changed. It finds partitions whose log was opened
 * after the previous check.
 */
const REVIEW_PERIOD_MS = 60_000

export interface OpenedShard<S> {
  readonly shard: S
  /** Resolves when loading has finished or failed. */
  readonly loaded: Promise<void>
}

/** Closes the shard, and opens a new one after the delay. */
export type FailShard = (error: TidemarkError, reloadAfterMs: number) => void

export interface LeadershipParts<S> {
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'log'>
  readonly failingTasks: FailingTasks
  readonly view: MetadataView
  readonly partitions: Pick<PartitionRegistry, 'peekById' | 'opened'>
  readonly topic: InternalTopic
  /** The plural name of the entities that the shards store, such as `groups`. Used in log events and errors. */
  readonly plural: string
  /** Creates a shard and starts loading it. Must not call `fail` before it returns. */
  readonly open: (partition: Partition, fail: FailShard) => OpenedShard<S>
  /** The error with which a shard is closed when this node stops leading its partition. */
  readonly lostError: (partition: Partition) => TidemarkError
  /** Called ten times a second while this node has shards. */
  readonly onTick?: () => void
}

interface Slot<S> extends OpenedShard<S> {
  readonly partition: Partition
  readonly leaderEpoch: number
  /** When to reload a failed shard (monotonic). Undefined if the shard is healthy. */
  reloadAtMs: number | undefined
}

export class Leadership<S extends { close(reason: TidemarkError): void }> {
  readonly #parts: LeadershipParts<S>
  /** The open shards, by partition number. */
  readonly #slots = new Map<number, Slot<S>>()
  readonly #unsubscribe: () => void
  readonly #review: Timer
  #tick: Timer | undefined
  #isReviewDue = false
  #isClosed = false

  constructor(parts: LeadershipParts<S>) {
    this.#parts = parts
    const { view, topic } = parts
    this.#unsubscribe = view.subscribe((_image, { changedTopics, removedTopics }) => {
      // Check leadership after a change to any topic, because a partition's log may have been opened since the last check.
      if (changedTopics.length + removedTopics.length > 0) this.#reviewSoon()
      if (changedTopics.some(({ name }) => name === topic.name)) this.#reviewWhenOpened()
    })
    this.#review = everyOnceUsed(
      parts,
      () => topic.metadata !== undefined,
      REVIEW_PERIOD_MS,
      () => this.review(),
    )
    this.#reviewSoon()
    this.#reviewWhenOpened()
  }

  /** The current shards, including those that are loading or have failed. */
  shards(): S[] {
    return Array.from(this.#slots.values(), ({ shard }) => shard)
  }

  /** Returns the shard of a partition, or undefined if this node does not lead the partition. */
  find(number: number): S | undefined {
    const slot = this.#slots.get(number)
    if (slot === undefined || !isCurrent(slot)) this.review()
    return this.#slots.get(number)?.shard
  }

  /** Creates the topic if it does not exist, and then waits for this node's shards to load. */
  async ensureTopic(): Promise<void> {
    const { topic, partitions } = this.#parts
    if (!(await topic.ensure())) return
    await partitions.opened([topic.name])
    this.review()
    await Promise.all(Array.from(this.#slots.values(), ({ loaded }) => loaded))
  }

  /** Closes the shards of partitions that this node no longer leads, and opens shards for those that it now leads. */
  review(): void {
    if (this.#isClosed) return
    const led = this.#ledPartitions()
    const nowMs = this.#parts.runtime.clock.monotonic()
    for (const [number, slot] of this.#slots) {
      const isReloadDue = slot.reloadAtMs !== undefined && nowMs >= slot.reloadAtMs
      if (led.get(number) === slot.partition && isCurrent(slot) && !isReloadDue) continue
      this.#close(number, this.#parts.lostError(slot.partition))
    }
    for (const [number, partition] of led) if (!this.#slots.has(number)) this.#open(number, partition)
  }

  /** Replaces the shard of a partition with one that replays the log, as after a failover. */
  reload(number: number, cause: string): void {
    this.#close(number, this.#reloadingError(cause))
    this.review()
  }

  close(reason: TidemarkError): void {
    this.#isClosed = true
    this.#tick?.cancel()
    this.#review.cancel()
    this.#unsubscribe()
    for (const number of this.#slots.keys()) this.#close(number, reason)
  }

  #ledPartitions(): Map<number, Partition> {
    const { metadata } = this.#parts.topic
    const led = new Map<number, Partition>()
    metadata?.partitions.forEach((_, number) => {
      const partition = this.#parts.partitions.peekById(metadata.topicId, number)
      if (partition !== undefined && isLed(partition)) led.set(number, partition)
    })
    return led
  }

  /** Schedules a leadership check for the next event loop turn, so that the local partitions apply the metadata change first. */
  #reviewSoon(): void {
    if (this.#isReviewDue) return
    this.#isReviewDue = true
    this.#parts.runtime.timers.nextTurn(() => {
      this.#isReviewDue = false
      this.review()
    })
  }

  /**
   * Checks leadership again once the logs of newly assigned partitions are open, so that their shards load without waiting for a request.
   */
  #reviewWhenOpened(): void {
    const { runtime, partitions, topic } = this.#parts
    runtime.timers.nextTurn(() => void partitions.opened([topic.name]).then(() => this.review()))
  }

  #onTick(): void {
    this.review()
    if (this.#slots.size === 0) {
      this.#tick?.cancel()
      this.#tick = undefined
    }
    this.#parts.onTick?.()
  }

  #open(number: number, partition: Partition): void {
    const opened = this.#parts.open(partition, (error, reloadAfterMs) => this.#onFailure(number, slot, error, reloadAfterMs))
    const slot: Slot<S> = { ...opened, partition, leaderEpoch: partition.leaderEpoch, reloadAtMs: undefined }
    this.#slots.set(number, slot)
    void opened.loaded.then(() => {
      if (this.#slots.get(number) === slot && slot.reloadAtMs === undefined)
        this.#parts.failingTasks.succeeded('shard-load', partition.name)
    })
    this.#tick ??= this.#parts.runtime.timers.every(TICK_MS, () => this.#onTick())
  }

  #onFailure(number: number, slot: Slot<S>, error: TidemarkError, reloadAfterMs: number): void {
    const { runtime, plural, topic, failingTasks } = this.#parts
    if (this.#slots.get(number) !== slot || slot.reloadAtMs !== undefined) return
    // A shard that fails because leadership has moved is normal, so it is not a warning.
    runtime.log[isCurrent(slot) ? 'warn' : 'debug'](`${plural}.broken`, { partition: number, code: error.code, error: error.message })
    const subject = { name: slot.partition.name, topic: topic.name, isCurrent: () => !this.#isClosed && isCurrent(slot) }
    // The error about an unreadable record may name its group or transactional id, which not every caller may describe.
    const unreadable = `it has a record that cannot be read; see the log event ${plural}.broken`
    failingTasks.failed('shard-load', subject, error.code === 'CORRUPT_LOG' ? new TidemarkError(error.code, unreadable) : error)
    slot.reloadAtMs = runtime.clock.monotonic() + reloadAfterMs
    slot.shard.close(this.#reloadingError(error.message))
  }

  #reloadingError(cause: string): TidemarkError {
    return new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS', `this node is reloading its ${this.#parts.plural}: ${cause}`, {
      retryAfterMs: 100,
    })
  }

  #close(number: number, reason: TidemarkError): void {
    const slot = this.#slots.get(number)
    this.#slots.delete(number)
    slot?.shard.close(reason)
  }
}

function isLed({ isLeader, isRetired }: Partition): boolean {
  return isLeader && !isRetired
}

function isCurrent({ partition, leaderEpoch }: Slot<unknown>): boolean {
  return isLed(partition) && partition.leaderEpoch === leaderEpoch
}
