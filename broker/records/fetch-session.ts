/**
 * The partitions of a consumer's fetch session, and which of them a fetch has to read.
 *
 * The session watches its partitions for as long as they belong to it, so a fetch is parked at the session alone. A partition is *pending*
 * from the time that its position changes or it commits records, until a response shows that the consumer has reached its end.
 */
import type { Access } from '../access/access.ts'
import type { Partition } from '../partitions/partition.ts'
import type { FetchWatcher } from '../partitions/purgatory.ts'
import type { PartitionServices } from '../partitions/services.ts'
import type { FetchPartition, FetchResult, FetchSelection } from './operations/fetch.ts'

/** All partitions are read at this interval, to return changes that commit no records: a new log start offset or leader epoch. */
const SWEEP_MS = 1000

interface Entry extends FetchWatcher {
  position: FetchPartition
  /** The watched partition. Undefined until it is found on this node. */
  partition: Partition | undefined
  /** True if the partition has changed since it was last selected. */
  isChanged: boolean
  /** The offsets in the last result that was sent. */
  sent: Omit<FetchResult, 'batches' | 'aborted'> | undefined
}

export type SessionDeps = Pick<PartitionServices, 'partitions' | 'runtime' | 'view'>

export class FetchSession implements FetchSelection {
  readonly parked: Set<FetchWatcher> = new Set()
  readonly #broker: SessionDeps
  /** Keyed by topic id, or by name if the consumer sends no ids, and then by partition number. */
  readonly #topics = new Map<string, Map<number, Entry>>()
  /** In the order in which they are read. */
  readonly #pending = new Set<Entry>()
  #selected: Entry[] = []
  #size = 0
  #isChanged = false
  #sweptAtMs: number

  constructor(broker: SessionDeps) {
    this.#broker = broker
    this.#sweptAtMs = broker.runtime.clock.monotonic()
  }

  /** The number of partitions. */
  get size(): number {
    return this.#size
  }

  get isChanged(): boolean {
    return this.#isChanged
  }

  /** The partitions that `select` last returned. */
  get selected(): FetchPartition[] {
    return this.#selected.map(({ position }) => position)
  }

  /** Adds a partition, or updates its position. */
  set(position: FetchPartition): void {
    const key = position.topicId ?? position.topic
    const entries = this.#topics.get(key) ?? new Map<number, Entry>()
    const entry = entries.get(position.partition) ?? this.#createEntry(position)
    this.#topics.set(key, entries.set(position.partition, entry))
    entry.position = position
    this.#pending.add(entry)
  }

  /** Removes a partition. `topicKey` is the topic's id, or its name if the consumer sends no ids. */
  delete(topicKey: string, partition: number): void {
    const entries = this.#topics.get(topicKey)
    const entry = entries?.get(partition)
    if (entries === undefined || entry === undefined) return
    entry.partition?.parked.delete(entry)
    this.#pending.delete(entry)
    this.#size--
    entries.delete(partition)
    if (entries.size === 0) this.#topics.delete(topicKey)
  }

  clear(): void {
    for (const [topicKey, entries] of this.#topics) for (const partition of entries.keys()) this.delete(topicKey, partition)
    this.#selected = []
  }

  select(access: Access): FetchPartition[] {
    const nowMs = this.#broker.runtime.clock.monotonic()
    const isSweep = nowMs - this.#sweptAtMs >= SWEEP_MS
    if (isSweep) this.#sweptAtMs = nowMs
    for (const entries of this.#topics.values()) {
      const first = entries.values().next().value as Entry
      // A fetch that fails as a whole reports its error on the partitions that it reads, so it must read at least one.
      if (this.#pending.size === 0) this.#pending.add(first)
      // Reading a partition returns the authorization error, so that a revocation also takes effect on idle partitions.
      if (isSweep || !access.allows('read', 'topic', first.position.topic)) for (const entry of entries.values()) this.#pending.add(entry)
    }
    this.#isChanged = false
    this.#selected = [...this.#pending]
    for (const entry of this.#selected) {
      entry.isChanged = false
      if (entry.partition?.isRetired !== false) this.#watch(entry)
    }
    return this.selected
  }

  /**
   * Records the result for the selected partition at `index`, which is about to be sent. Returns false if the consumer already has all the
   * information in it.
   */
  settle(index: number, result: FetchResult): boolean {
    const entry = this.#selected[index] as Entry
    const { topic, partition, error, highWatermark, logStartOffset, watermarks, batches } = result
    const isDrained = error === undefined && entry.position.offset >= highWatermark && !entry.isChanged
    if (isDrained || batches.length > 0) this.#pending.delete(entry)
    // A partition that returned records moves to the end, because a response may fill up before it reaches the last partitions.
    if (!isDrained) this.#pending.add(entry)
    const { sent } = entry
    const isRepeated =
      sent !== undefined &&
      sent.error === undefined &&
      sent.highWatermark === highWatermark &&
      sent.logStartOffset === logStartOffset &&
      sent.watermarks?.highWatermark === watermarks?.highWatermark &&
      sent.watermarks?.lastStableOffset === watermarks?.lastStableOffset
    if (isRepeated && error === undefined && batches.length === 0 && result.preferredReplica === undefined) return false
    entry.sent = { topic, partition, error, highWatermark, logStartOffset, ...(watermarks && { watermarks }) }
    return true
  }

  #createEntry(position: FetchPartition): Entry {
    this.#size++
    const entry: Entry = {
      position,
      partition: undefined,
      isChanged: false,
      sent: undefined,
      bytesCommitted: (bytes) => this.#changed(entry, bytes),
      wake: () => this.#changed(entry, Number.POSITIVE_INFINITY),
    }
    return entry
  }

  #changed(entry: Entry, bytes: number): void {
    entry.isChanged = true
    this.#isChanged = true
    this.#pending.add(entry)
    if (this.parked.size > 0) for (const fetch of [...this.parked]) fetch.bytesCommitted(bytes)
  }

  /** Looks up the partition of a new entry, or of one whose partition was closed or has not been found yet. */
  #watch(entry: Entry): void {
    const { topicId, partition } = entry.position
    const { topics, topicNamesById } = this.#broker.view.image
    const topic = topicNamesById.get(topicId ?? '') ?? entry.position.topic
    if (topic !== entry.position.topic) entry.position = { ...entry.position, topic }
    entry.partition?.parked.delete(entry)
    entry.partition = this.#broker.partitions.peekById(topicId ?? topics.get(topic)?.topicId ?? '', partition)
    entry.partition?.parked.add(entry)
  }
}
