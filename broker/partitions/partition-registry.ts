/**
 * The partitions of this node: opens, configures and deletes them as the metadata says.
 *
 * Metadata comes as deltas, in order, while opening a log takes time. So each partition has its own chain of work, and a topic that is
 * deleted while it is being opened ends deleted. Data on disk is deleted only when the metadata says that its topic was removed, never
 * because a topic is missing from the metadata.
 */
import type { MetadataView } from '../../controller/metadata-view.ts'
import type { MetadataDelta, MetadataImage, PartitionMetadata, TopicMetadata } from '../../controller/metadata/image.ts'
import type { DataDir } from '../../log/data-dir.ts'
import type { DirectoryHealth } from '../../log/directory-health.ts'
import type { PartitionLog } from '../../log/partition-log.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import { ByteBudget } from '../limits/backpressure.ts'
import { Partition, type PartitionHost } from './partition.ts'
import type { Throttles } from './replication/throttle.ts'
import { givenUp, type KnownElsewhere, notHere } from './partition-errors.ts'
import { mayBeOpenedNow, openOrSetAside, UNTOLD } from './replication/damaged-replicas.ts'
import { Semaphore } from '../../runtime/semaphore.ts'

/** Logs that are opened at the same time: enough to keep the disk busy, few enough to bound memory and handles. */
const OPEN_CONCURRENCY = 32

/** How often opening many logs reports its progress. */
const PROGRESS_EVERY_MS = 2000

/** How often partitions are opened again that could not be opened. */
const REOPEN_PERIOD_MS = 5000

/** What the registry and its partitions need of their node. */
export interface RegistryHost extends PartitionHost {
  readonly throttles: Throttles
  /** The partition was opened, or its metadata changed. */
  reviewed(partition: Partition): void
  /** The partition is gone from this node. */
  closed(partition: Partition): void
  /** The log of a replica could not be opened. */
  unreadable(replica: { readonly topic: string; readonly topicId: string; readonly partition: number }, error: TidemarkError): void
  /** The replica is damaged, and another one is about to lead. */
  isGivenUp(replica: { readonly topic: string; readonly partition: number }): boolean
  /** What the metadata knows of a partition that is not on this node. */
  metadataOf(topic: string, partition: number): KnownElsewhere | undefined
}

interface OpeningSlot {
  readonly state: 'opening'
  readonly topicId: string
  opened: Promise<void>
  /** The newest metadata, which may have changed since the opening began. */
  latest: { readonly topic: TopicMetadata; readonly metadata: PartitionMetadata }
  readonly toldEpoch: number
}

/** A partition that exists, is on its way, or could not be opened. */
type Slot =
  | OpeningSlot
  | { readonly state: 'open'; readonly topicId: string; readonly partition: Partition }
  | { readonly state: 'failed'; readonly topicId: string; readonly error: TidemarkError; readonly toldEpoch: number }

export class PartitionRegistry {
  readonly #dataDir: DataDir
  readonly #runtime: Runtime
  readonly #host: RegistryHost
  readonly #partitionBudgetBytes: number
  /** By topic name, then by partition number. */
  readonly #topics = new Map<string, Map<number, Slot>>()
  readonly #namesById = new Map<string, string>()
  /** By directory. A topic that is created again under its old name waits until the old directory is gone. */
  readonly #deletions = new Map<string, Promise<void>>()
  /** Logs that are being truncated or begun anew. Whoever removes such a partition waits until that is over. */
  readonly #changes = new Map<Partition, Promise<void>>()
  readonly #openings = new Semaphore(OPEN_CONCURRENCY)

  constructor(parts: {
    readonly dataDir: DataDir
    readonly runtime: Runtime
    readonly partitionBudgetBytes: number
    readonly host: RegistryHost
  }) {
    this.#dataDir = parts.dataDir
    this.#runtime = parts.runtime
    this.#partitionBudgetBytes = parts.partitionBudgetBytes
    this.#host = parts.host
  }

  /** The replication throttles that all partitions of the node share. */
  get throttles(): Throttles {
    return this.#host.throttles
  }

  /**
   * The partition, ready for work. Throws `UNKNOWN_TOPIC`, `UNKNOWN_PARTITION`, `UNKNOWN_TOPIC_ID`, `LEADER_NOT_AVAILABLE`, `NOT_LEADER`
   * when it is on other nodes, or why it could not be opened.
   */
  find(topic: string, partition: number, topicId: string | undefined): Partition {
    const slot = this.#topics.get(topic)?.get(partition)
    if (slot === undefined) throw this.#notHere(topic, partition, topicId)
    if (topicId !== undefined && topicId !== slot.topicId) {
      throw new TidemarkError(
        'UNKNOWN_TOPIC_ID',
        `topic ${topic} was created again: its id is ${slot.topicId}, the request has ${topicId}`,
        { outcome: 'failed' },
      )
    }
    switch (slot.state) {
      case 'open':
        return slot.partition
      case 'opening':
        throw new TidemarkError('LEADER_NOT_AVAILABLE', `${topic}-${partition} is being opened`, { retryAfterMs: 50, outcome: 'failed' })
      case 'failed':
        throw this.#host.isGivenUp({ topic, partition }) ? givenUp(`${topic}-${partition}`) : slot.error
    }
  }

  /** As `find`, for other nodes, which know topics by their ids. */
  findById(topicId: string, partition: number): Partition {
    const topic = this.#namesById.get(topicId)
    if (topic === undefined) throw new TidemarkError('UNKNOWN_TOPIC_ID', `no topic with the id ${topicId} is on this node`)
    return this.find(topic, partition, topicId)
  }

  /** As `findById`, but undefined where that throws. */
  peekById(topicId: string, partition: number): Partition | undefined {
    const slot = this.#topics.get(this.#namesById.get(topicId) ?? '')?.get(partition)
    return slot?.state === 'open' && slot.topicId === topicId ? slot.partition : undefined
  }

  /** The open partitions of a topic, by number. Throws `UNKNOWN_TOPIC`. */
  ofTopic(topic: string): Partition[] {
    const slots = this.#topics.get(topic)
    if (slots === undefined) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(topic)}`)
    return [...slots.entries()].sort(([a], [b]) => a - b).flatMap(([, slot]) => (slot.state === 'open' ? [slot.partition] : []))
  }

  /** Sets the replica of a partition aside, and begins it anew. */
  async refetch(topicId: string, number: number): Promise<void> {
    const partition = this.peekById(topicId, number)
    if (partition !== undefined) await this.reset(partition, 0)
  }

  /** Truncates the log of a partition that follows. Rejects when that failed; the log is as it was then. */
  truncate(partition: Partition, offset: number): Promise<void> {
    return this.#change(partition, () => this.#dataDir.truncateLog(partition.log, offset))
  }

  /** Sets the log of a partition aside, and begins a new one at `offset`. From this call on nothing is read from the old one. */
  reset(partition: Partition, offset: number): Promise<void> {
    const { topic, topicId, partition: number, config } = partition
    return this.#change(partition, async () => ({
      log: await this.#dataDir.resetLog({ topic, topicId, partition: number, config }, offset),
      failure: undefined,
    }))
  }

  /** Every open partition, by topic and number. */
  all(): Partition[] {
    return [...this.#topics.keys()].sort().flatMap((topic) => this.ofTopic(topic))
  }

  /** As `all`, in no order and without the cost of sorting. */
  *open(): Iterable<Partition> {
    for (const slots of this.#topics.values()) for (const slot of slots.values()) if (slot.state === 'open') yield slot.partition
  }

  get count(): number {
    return this.#topics.values().reduce((count, slots) => count + slots.size, 0)
  }

  /** Why partitions cannot be used, for the health page. */
  failures(): { readonly topic: string; readonly partition: number; readonly error: TidemarkError }[] {
    return [...this.#topics].flatMap(([topic, slots]) =>
      [...slots].flatMap(([partition, slot]) => (slot.state === 'failed' ? [{ topic, partition, error: slot.error }] : [])),
    )
  }

  /**
   * Opens every partition that the image assigns to this node and that is not open, also those that failed before. Resolves when each is
   * open or has failed.
   */
  async openAll(image: MetadataImage): Promise<void> {
    for (const topic of image.topics.values()) this.#openTopic(topic)
    const total = this.count
    const names = [...image.topics.keys()]
    const progress = this.#runtime.timers.every(PROGRESS_EVERY_MS, () => {
      this.#runtime.log.info('partitions.opening', { openCount: total - this.#opening(names).length, totalCount: total })
    })
    await this.opened(names)
    progress.cancel()
  }

  /**
   * From time to time opens partitions that could not be opened for a reason that passes: a full disk, no file descriptor. `close` resolves
   * when none is being opened.
   */
  keepOpening(view: MetadataView, health: DirectoryHealth): { close(): Promise<void> } {
    let pass: Promise<void> | undefined
    const timer = this.#runtime.timers.every(REOPEN_PERIOD_MS, () => {
      // As long as the disk is full another attempt would only say so once more.
      if (this.failures().length === 0 || health.trouble !== undefined) return
      pass ??= this.openAll(view.image).finally(() => {
        pass = undefined
      })
    })
    return {
      close: async () => {
        timer.cancel()
        await pass
      },
    }
  }

  /** Follows a change of the metadata. */
  apply(delta: MetadataDelta): void {
    for (const topic of delta.removedTopics) this.#removeTopic(topic)
    for (const topic of delta.changedTopics) this.#openTopic(topic)
  }

  /** Resolves when the partitions of these topics that are being opened now are open, or have failed. */
  async opened(topics: readonly string[]): Promise<void> {
    await Promise.all(this.#opening(topics))
  }

  /** Resolves when no log is being opened, truncated or deleted. Does not resolve as long as more of that begins all the time. */
  async settled(): Promise<void> {
    for (let pending = this.#pending(); pending.length > 0; pending = this.#pending()) await Promise.all(pending)
  }

  /** Refuses whoever waits on any partition. The data directory closes the logs. */
  retireAll(reason: TidemarkError): void {
    for (const partition of this.open()) partition.retire(reason)
  }

  #pending(): Promise<void>[] {
    return [...this.#opening([...this.#topics.keys()]), ...this.#changes.values(), ...this.#deletions.values()]
  }

  #opening(topics: readonly string[]): Promise<void>[] {
    const slots = topics.flatMap((name) => [...(this.#topics.get(name)?.values() ?? [])])
    return slots.flatMap((slot) => (slot.state === 'opening' ? [slot.opened] : []))
  }

  #openTopic(topic: TopicMetadata): void {
    const slots = this.#topics.get(topic.name) ?? new Map<number, Slot>()
    this.#topics.set(topic.name, slots)
    this.#namesById.set(topic.topicId, topic.name)
    topic.partitions.forEach((metadata, partition) => {
      const present = slots.get(partition)
      if (!metadata.replicas.includes(this.#host.nodeId)) {
        if (present !== undefined) this.#removePartition(topic, partition, present, slots)
      } else if (present === undefined) slots.set(partition, this.#openSlot(topic, partition, metadata, UNTOLD))
      else if (present.state === 'open') this.#update(present.partition, topic, metadata)
      else if (present.state === 'opening') present.latest = { topic, metadata }
      else if (mayBeOpenedNow(present.error, metadata, this.#host.nodeId, present.toldEpoch))
        slots.set(partition, this.#openSlot(topic, partition, metadata, present.toldEpoch))
    })
  }

  #openSlot(topic: TopicMetadata, partition: number, metadata: PartitionMetadata, toldEpoch: number): Slot {
    const { topicId } = topic
    const slot: OpeningSlot = { state: 'opening', topicId, opened: Promise.resolve(), latest: { topic, metadata }, toldEpoch }
    // A deletion from here on waits for this slot.
    slot.opened = this.#open(topic, partition, slot, this.#deletions.get(`${topic.name}-${partition}`))
    return slot
  }

  async #open(topic: TopicMetadata, number: number, opening: OpeningSlot, deletion: Promise<void> | undefined): Promise<void> {
    let slot: Slot
    await this.#openings.acquire()
    try {
      await deletion
      const options = { topic: topic.name, topicId: topic.topicId, partition: number, config: topic.config }
      const { toldEpoch } = opening
      const present = (): PartitionMetadata => opening.latest.metadata
      const log = await openOrSetAside(this.#dataDir, this.#runtime.log, options, this.#host.nodeId, toldEpoch, present)
      const partition = new Partition({
        log,
        config: topic.config,
        // The metadata may have changed while the log was being opened.
        metadata: opening.latest.metadata,
        budget: new ByteBudget(`produce bytes in flight of ${topic.name}-${number}`, this.#partitionBudgetBytes, this.#runtime.clock),
        host: this.#host,
      })
      if (partition.config !== opening.latest.topic.config) partition.configure(opening.latest.topic.config)
      slot = { state: 'open', topicId: topic.topicId, partition }
    } catch (caught) {
      const error = TidemarkError.from(caught)
      this.#runtime.log.error('partition.open-failed', { topic: topic.name, partition: number, code: error.code, error: error.message })
      slot = { state: 'failed', topicId: topic.topicId, error, toldEpoch: opening.toldEpoch }
    } finally {
      this.#openings.release()
    }
    const slots = this.#topics.get(topic.name)
    // Meanwhile the topic may have been removed, and even created again.
    if (slots?.get(number) !== opening) return
    slots.set(number, slot)
    if (slot.state === 'open') this.#host.reviewed(slot.partition)
    else if (slot.state === 'failed') this.#host.unreadable({ topic: topic.name, topicId: topic.topicId, partition: number }, slot.error)
  }

  /** `change` resolves with the log there is now, and why it is as it was, if so. */
  async #change(
    partition: Partition,
    change: () => Promise<{ readonly log: PartitionLog; readonly failure: TidemarkError | undefined }>,
  ): Promise<void> {
    partition.beginChange()
    const changed = change()
    const over = changed.then(
      ({ log }) => partition.replaceLog(log),
      (error: unknown) => this.#fail(partition, TidemarkError.from(error)),
    )
    this.#changes.set(partition, over)
    await over
    this.#changes.delete(partition)
    const { failure } = await changed
    if (failure !== undefined) throw failure
  }

  #removeTopic(topic: TopicMetadata): void {
    const slots = this.#topics.get(topic.name)
    if (slots === undefined) return
    this.#topics.delete(topic.name)
    this.#namesById.delete(topic.topicId)
    const reason = new TidemarkError('UNKNOWN_TOPIC_ID', `topic ${topic.name} was deleted`)
    for (const [number, slot] of slots) this.#drop(topic, number, slot, reason)
  }

  /** The metadata has given the replica to another node. */
  #removePartition(topic: TopicMetadata, number: number, slot: Slot, slots: Map<number, Slot>): void {
    slots.delete(number)
    this.#runtime.log.info('replica.removed', { topic: topic.name, partition: number })
    this.#drop(topic, number, slot, new TidemarkError('NOT_LEADER', `${topic.name}-${number} is on other nodes now`))
  }

  #drop(topic: TopicMetadata, number: number, slot: Slot, reason: TidemarkError): void {
    if (slot.state === 'open') {
      slot.partition.retire(reason)
      this.#host.closed(slot.partition)
    }
    const directory = `${topic.name}-${number}`
    const deletion = this.#delete(topic, number, slot, this.#deletions.get(directory)).finally(() => {
      if (this.#deletions.get(directory) === deletion) this.#deletions.delete(directory)
    })
    this.#deletions.set(directory, deletion)
  }

  /** The log of the partition cannot be opened again. */
  #fail(partition: Partition, error: TidemarkError): void {
    const { topic, topicId, partition: number, leaderEpoch: toldEpoch } = partition
    this.#runtime.log.error('partition.failed', { topic, partition: number, code: error.code, error: error.message })
    partition.retire(error)
    this.#host.closed(partition)
    if (this.peekById(topicId, number) !== partition) return
    this.#topics.get(topic)?.set(number, { state: 'failed', topicId, error, toldEpoch })
    this.#host.unreadable(partition, error)
  }

  #update(partition: Partition, topic: TopicMetadata, metadata: PartitionMetadata): void {
    if (partition.config !== topic.config) partition.configure(topic.config)
    if (metadata.partitionEpoch <= partition.metadata.partitionEpoch) return
    partition.follow(metadata)
    this.#host.reviewed(partition)
  }

  #notHere(topic: string, partition: number, topicId: string | undefined): TidemarkError {
    const { nodeId } = this.#host
    const known = this.#host.metadataOf(topic, partition)
    const address = known && this.#host.addressOf(known.leader)
    return notHere({ topic, partition, topicId, nodeId, known, address, hasTopic: (this.#topics.get(topic)?.size ?? 0) > 0 })
  }

  async #delete(topic: TopicMetadata, number: number, slot: Slot, earlier: Promise<void> | undefined): Promise<void> {
    try {
      await earlier
      if (slot.state === 'opening') await slot.opened
      if (slot.state === 'open') await this.#changes.get(slot.partition)
      await this.#dataDir.deleteLog(topic.name, number)
    } catch (error) {
      this.#runtime.log.error('partition.delete-failed', { topic: topic.name, partition: number, error: TidemarkError.from(error).message })
    }
  }
}
