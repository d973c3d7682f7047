/**
 * Opens, configures and deletes the partitions of this node according to the cluster metadata.
 *
 * Metadata deltas arrive in order, but opening a log is asynchronous. The work for each partition is therefore chained, so that a topic
 * that is deleted while it is being opened ends up deleted. Data on disk is deleted only on an explicit removal in the metadata, never
 * because a topic is absent from it.
 */

import type { MetadataDelta, MetadataImage, PartitionMetadata, TopicMetadata } from '../../controller/metadata/image.ts'
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import type { DataDir } from '../../log/directory/data-dir.ts'
import type { DirectoryHealth } from '../../log/directory/directory-health.ts'
import type { PartitionLog } from '../../log/partition-log.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import { Semaphore } from '../../runtime/semaphore.ts'
import { ByteBudget } from '../limits/backpressure.ts'
import { KeyPlacement } from './key-placement.ts'
import { type ArchiveLink, Partition, type PartitionHost } from './partition.ts'
import { notHere, type RemotePartition, replicaCorrupt } from './partition-errors.ts'
import { mayBeOpenedNow, NEVER_REPORTED, openOrQuarantine } from './replication/damaged-replicas.ts'
import { mayBeAcknowledged } from './replication/follower-rules.ts'
import type { Throttles } from './replication/throttle.ts'
import { isMirrored } from '../../controller/metadata/mirror-state.ts'

/**
 * Maximum number of logs that are opened concurrently: enough to keep the disk busy, and few enough to bound memory and file descriptors.
 */
const OPEN_CONCURRENCY = 32

/** The interval of progress logging while logs are being opened. */
const PROGRESS_EVERY_MS = 2000

/** The retry interval for partitions that failed to open. */
const REOPEN_PERIOD_MS = 5000

/** The node services that the registry and its partitions depend on. */
export interface RegistryHost extends PartitionHost {
  readonly throttles: Throttles
  /** Called when a partition has been opened or its metadata has changed. */
  partitionUpdated(partition: Partition): void
  /** Called when a partition has been removed from this node or has failed. */
  closed(partition: Partition): void
  /** Called when the log of a replica cannot be opened. */
  unreadable(replica: { readonly topic: string; readonly topicId: string; readonly partition: number }, error: TidemarkError): void
  /** Looks up a partition that has no replica on this node. */
  metadataOf(topic: string, partition: number): RemotePartition | undefined
}

interface OpeningSlot {
  readonly state: 'opening'
  readonly topicId: string
  opened: Promise<void>
  /** The latest metadata, which may change while the log is being opened. */
  latest: { readonly topic: TopicMetadata; readonly metadata: PartitionMetadata }
  readonly reportedEpoch: number
}

/** A partition that is being opened, is open, or has failed. */
type Slot =
  | OpeningSlot
  | { readonly state: 'open'; readonly topicId: string; readonly partition: Partition }
  | { readonly state: 'failed'; readonly topicId: string; readonly error: TidemarkError; readonly reportedEpoch: number }

/** A truncation or a reset. Resolves with the reopened log and, if the operation failed and left it unchanged, with the error. */
type LogChange = () => Promise<{ readonly log: PartitionLog; readonly failure: TidemarkError | undefined }>

export class PartitionRegistry {
  readonly keyPlacement: KeyPlacement
  readonly #dataDir: DataDir
  readonly #runtime: Runtime
  readonly #host: RegistryHost
  readonly #archive: ArchiveLink | undefined
  readonly #partitionBudgetBytes: number
  /** Keyed by topic name, then by partition number. */
  readonly #topics = new Map<string, Map<number, Slot>>()
  /** The number of slots in `#topics`. */
  #count = 0
  /** The result of `open`, until a slot becomes open or ceases to be. */
  #opened: readonly Partition[] | undefined
  readonly #namesById = new Map<string, string>()
  /** Pending deletions, keyed by directory. A topic that is recreated with the same name waits until the old directory is deleted. */
  readonly #deletions = new Map<string, Promise<void>>()
  /** Truncations and resets in progress. Deleting a partition waits for them. */
  readonly #changes = new Map<Partition, Promise<void>>()
  readonly #salvageErrors = new WeakMap<PartitionLog, TidemarkError>()
  readonly #openings = new Semaphore(OPEN_CONCURRENCY)

  constructor(parts: {
    readonly dataDir: DataDir
    readonly runtime: Runtime
    readonly partitionBudgetBytes: number
    readonly host: RegistryHost
    readonly archive?: ArchiveLink
  }) {
    this.keyPlacement = new KeyPlacement(parts.runtime.clock)
    this.#archive = parts.archive
    this.#dataDir = parts.dataDir
    this.#runtime = parts.runtime
    this.#partitionBudgetBytes = parts.partitionBudgetBytes
    this.#host = parts.host
  }

  /** The replication throttles that all partitions of the node share. */
  get throttles(): Throttles {
    return this.#host.throttles
  }

  get replicaLagMaxMs(): number {
    return this.#host.replicaLagMaxMs
  }

  /**
   * Returns an open partition. Throws `UNKNOWN_TOPIC`, `UNKNOWN_PARTITION`, `UNKNOWN_TOPIC_ID`, `LEADER_NOT_AVAILABLE`, `NOT_LEADER` if
   * only other nodes host it, or the error with which it failed to open.
   */
  find(topic: string, partition: number, topicId: string | undefined): Partition {
    const slot = this.#topics.get(topic)?.get(partition)
    if (slot === undefined) throw this.#notHere(topic, partition, topicId)
    if (topicId !== undefined && topicId !== slot.topicId) {
      throw new TidemarkError(
        'UNKNOWN_TOPIC_ID',
        `topic ${topic} was recreated: its id is ${slot.topicId}, but the request has ${topicId}`,
        { outcome: 'failed' },
      )
    }
    switch (slot.state) {
      case 'open':
        return slot.partition
      case 'opening':
        throw new TidemarkError('LEADER_NOT_AVAILABLE', `${topic}-${partition} is being opened`, { retryAfterMs: 50, outcome: 'failed' })
      case 'failed':
        throw this.#host.isRelinquished({ topic, partition }) ? replicaCorrupt(`${topic}-${partition}`) : slot.error
    }
  }

  /** Like `find`, but looks the partition up by topic id, as requests from other nodes do. */
  findById(topicId: string, partition: number): Partition {
    const topic = this.#namesById.get(topicId)
    if (topic === undefined) throw new TidemarkError('UNKNOWN_TOPIC_ID', `no topic with the id ${topicId} is on this node`)
    return this.find(topic, partition, topicId)
  }

  /** Like `findById`, but returns undefined instead of throwing. */
  peekById(topicId: string, partition: number): Partition | undefined {
    const slot = this.#topics.get(this.#namesById.get(topicId) ?? '')?.get(partition)
    return slot?.state === 'open' && slot.topicId === topicId ? slot.partition : undefined
  }

  /** The open partitions of a topic, sorted by number. Throws `UNKNOWN_TOPIC`. */
  ofTopic(topic: string): Partition[] {
    const slots = this.#topics.get(topic)
    if (slots === undefined) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(topic)}`)
    return [...slots.entries()].sort(([a], [b]) => a - b).flatMap(([, slot]) => (slot.state === 'open' ? [slot.partition] : []))
  }

  /** Quarantines the local log of a partition and starts an empty one, which the fetcher then fills. */
  async refetch(topicId: string, number: number): Promise<void> {
    const partition = this.peekById(topicId, number)
    if (partition !== undefined) await this.reset(partition, 0)
  }

  /** Truncates the log of a follower. Rejects if the truncation fails, which leaves the log unchanged. */
  truncate(partition: Partition, offset: number): Promise<void> {
    return this.#change(partition, () => this.#afterSalvage(partition, offset, () => this.#dataDir.truncateLog(partition.log, offset)))
  }

  /**
   * Quarantines the log of a partition and starts an empty one at `offset`, with the state `producers`. Reads from the old log stop.
   * `hasDiverged` means that the leader lacks the old log's records from `offset` on.
   */
  reset(partition: Partition, offset: number, producers?: Buffer, hasDiverged = false): Promise<void> {
    const { topic, topicId, partition: number, config } = partition
    const reset: LogChange = async () => ({
      log: await this.#dataDir.resetLog({ topic, topicId, partition: number, config, producers }, offset),
      failure: undefined,
    })
    return this.#change(partition, hasDiverged ? () => this.#afterSalvage(partition, offset, reset) : reset)
  }

  /** The followers that cannot truncate their logs, because they failed to save the affected records. */
  salvageFailures(): { readonly name: string; readonly error: TidemarkError }[] {
    return this.open().flatMap(({ name, log, metadata }) => {
      const error = this.#salvageErrors.get(log)
      return error === undefined || metadata.isr.includes(this.#host.nodeId) ? [] : { name, error }
    })
  }

  /** All open partitions, sorted by topic and number. */
  all(): Partition[] {
    return [...this.#topics.keys()].sort().flatMap((topic) => this.ofTopic(topic))
  }

  /** Like `all`, but unsorted and therefore cheaper. */
  open(): readonly Partition[] {
    this.#opened ??= [...this.#topics.values()].flatMap((slots) =>
      [...slots.values()].flatMap((slot) => (slot.state === 'open' ? slot.partition : [])),
    )
    return this.#opened
  }

  get count(): number {
    return this.#count
  }

  /** The failed partitions with their errors, for the health check. */
  failures(): { readonly topic: string; readonly partition: number; readonly error: TidemarkError }[] {
    return [...this.#topics].flatMap(([topic, slots]) =>
      [...slots].flatMap(([partition, slot]) => (slot.state === 'failed' ? [{ topic, partition, error: slot.error }] : [])),
    )
  }

  /**
   * Opens every partition that the image assigns to this node, retrying those that failed earlier. Resolves when each is open or has
   * failed.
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
   * Periodically retries partitions that failed to open for a transient reason, such as a full disk or a lack of file descriptors. `close`
   * waits for a retry in progress.
   */
  keepOpening(view: MetadataView, health: DirectoryHealth): { close(): Promise<void> } {
    let pass: Promise<void> | undefined
    const timer = this.#runtime.timers.every(REOPEN_PERIOD_MS, () => {
      // Without any space, a retry would only log the same error again.
      if (this.failures().length === 0 || health.failure !== undefined) return
      if (health.error !== undefined && !health.hasReserve('progress')) return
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

  apply(delta: MetadataDelta): void {
    for (const topic of delta.removedTopics) this.#removeTopic(topic)
    for (const topic of delta.changedTopics) this.#openTopic(topic)
  }

  /** Resolves when the partitions of these topics that are currently being opened are open or have failed. */
  async opened(topics: readonly string[]): Promise<void> {
    await Promise.all(this.#opening(topics))
  }

  /** Resolves when no log is being opened, truncated or deleted. Also waits for work that starts in the meantime. */
  async settled(): Promise<void> {
    for (let pending = this.#pending(); pending.length > 0; pending = this.#pending()) await Promise.all(pending)
  }

  /** Fails the pending requests of all partitions. The data directory closes the logs. */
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
      const current = slots.get(partition)
      if (!metadata.replicas.includes(this.#host.nodeId)) {
        if (current !== undefined) this.#removePartition(topic, partition, current, slots)
      } else if (current === undefined) {
        slots.set(partition, this.#openSlot(topic, partition, metadata, NEVER_REPORTED))
        this.#count++
      } else if (current.state === 'open') this.#update(current.partition, topic, metadata)
      else if (current.state === 'opening') current.latest = { topic, metadata }
      else if (mayBeOpenedNow(current.error, metadata, this.#host.nodeId, current.reportedEpoch))
        slots.set(partition, this.#openSlot(topic, partition, metadata, current.reportedEpoch))
    })
  }

  #openSlot(topic: TopicMetadata, partition: number, metadata: PartitionMetadata, reportedEpoch: number): Slot {
    const { topicId } = topic
    const slot: OpeningSlot = { state: 'opening', topicId, opened: Promise.resolve(), latest: { topic, metadata }, reportedEpoch }
    // Store the promise, so that a later deletion of the partition can wait until the log has been opened.
    slot.opened = this.#open(topic, partition, slot, this.#deletions.get(`${topic.name}-${partition}`))
    return slot
  }

  async #open(topic: TopicMetadata, number: number, opening: OpeningSlot, deletion: Promise<void> | undefined): Promise<void> {
    let slot: Slot
    await this.#openings.acquire()
    try {
      await deletion
      const options = { topic: topic.name, topicId: topic.topicId, partition: number, config: topic.config }
      const { reportedEpoch } = opening
      const current = (): PartitionMetadata => opening.latest.metadata
      const log = await openOrQuarantine(this.#dataDir, this.#runtime.log, options, this.#host.nodeId, reportedEpoch, current)
      const partition = new Partition({
        log,
        config: topic.config,
        // The metadata may have changed while the log was being opened.
        metadata: opening.latest.metadata,
        budget: new ByteBudget(`produce bytes in flight of ${topic.name}-${number}`, this.#partitionBudgetBytes, this.#runtime.clock),
        host: this.#host,
        archive: this.#archive,
        archiveState: opening.latest.topic.archives?.get(number),
      })
      partition.isMirrored = isMirrored(opening.latest.topic)
      if (partition.config !== opening.latest.topic.config) partition.configure(opening.latest.topic.config)
      slot = { state: 'open', topicId: topic.topicId, partition }
    } catch (caught) {
      const error = TidemarkError.from(caught)
      this.#runtime.log.error('partition.open-failed', { topic: topic.name, partition: number, code: error.code, error: error.message })
      slot = { state: 'failed', topicId: topic.topicId, error, reportedEpoch: opening.reportedEpoch }
    } finally {
      this.#openings.release()
    }
    const slots = this.#topics.get(topic.name)
    // The topic may have been deleted, and even recreated, in the meantime.
    if (slots?.get(number) !== opening) return
    slots.set(number, slot)
    this.#opened = undefined
    if (slot.state === 'open') this.#host.partitionUpdated(slot.partition)
    else if (slot.state === 'failed') this.#host.unreadable({ topic: topic.name, topicId: topic.topicId, partition: number }, slot.error)
  }

  /** Runs a change that removes the records from `offset` on. If they may have been acknowledged, it saves them first. */
  async #afterSalvage({ log, metadata }: Partition, offset: number, change: LogChange): ReturnType<LogChange> {
    const from = Math.max(offset, log.logStartOffset)
    try {
      if (mayBeAcknowledged(log, from, metadata.unverifiedEpoch)) await this.#dataDir.salvage.save(log, from)
    } catch (error) {
      const failure = TidemarkError.from(error)
      this.#salvageErrors.set(log, failure)
      return { log, failure }
    }
    return change()
  }

  /** Runs a truncation or a reset of a partition's log, and installs the reopened log. Throws the change's `failure`. */
  async #change(partition: Partition, change: LogChange): Promise<void> {
    partition.beginChange()
    const changed = change()
    const finished = changed.then(
      ({ log }) => partition.replaceLog(log),
      (error: unknown) => this.#fail(partition, TidemarkError.from(error)),
    )
    this.#changes.set(partition, finished)
    await finished
    this.#changes.delete(partition)
    const { failure } = await changed
    if (failure !== undefined) throw failure
  }

  #removeTopic(topic: TopicMetadata): void {
    const slots = this.#topics.get(topic.name)
    if (slots === undefined) return
    this.#topics.delete(topic.name)
    this.#opened = undefined
    this.#namesById.delete(topic.topicId)
    const reason = new TidemarkError('UNKNOWN_TOPIC_ID', `topic ${topic.name} was deleted`)
    for (const [number, slot] of slots) this.#drop(topic, number, slot, reason)
  }

  /** Deletes a replica that has been reassigned to another node. */
  #removePartition(topic: TopicMetadata, number: number, slot: Slot, slots: Map<number, Slot>): void {
    slots.delete(number)
    this.#opened = undefined
    this.#runtime.log.info('replica.removed', { topic: topic.name, partition: number })
    this.#drop(topic, number, slot, new TidemarkError('NOT_LEADER', `${topic.name}-${number} was reassigned to other nodes`))
  }

  #drop(topic: TopicMetadata, number: number, slot: Slot, reason: TidemarkError): void {
    this.#count--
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

  /** Marks a partition as failed because its log cannot be reopened. */
  #fail(partition: Partition, error: TidemarkError): void {
    const { topic, topicId, partition: number, leaderEpoch: reportedEpoch } = partition
    this.#runtime.log.error('partition.failed', { topic, partition: number, code: error.code, error: error.message })
    partition.retire(error)
    this.#host.closed(partition)
    if (this.peekById(topicId, number) !== partition) return
    this.#topics.get(topic)?.set(number, { state: 'failed', topicId, error, reportedEpoch })
    this.#opened = undefined
    this.#host.unreadable(partition, error)
  }

  #update(partition: Partition, topic: TopicMetadata, metadata: PartitionMetadata): void {
    partition.isMirrored = isMirrored(topic)
    partition.setArchiveState(topic.archives?.get(partition.partition))
    if (partition.config !== topic.config) partition.configure(topic.config)
    if (metadata.partitionEpoch <= partition.metadata.partitionEpoch) return
    partition.applyMetadata(metadata)
    this.#host.partitionUpdated(partition)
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
