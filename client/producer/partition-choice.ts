/** Chooses the partition of a record: its explicit partition, the hash of its key, or the sticky partition. */
import { TidemarkError } from '../../protocol/errors.ts'
import { partitionForKey } from '../../protocol/records/partitioner.ts'
import type { ClusterClient, TopicInfo } from '../cluster-client.ts'
import type { PartitionQueue } from './partition-queue.ts'
import type { EncodedRecord } from './record-encoding.ts'

/** The minimum interval between metadata refreshes for a leaderless partition. */
const LEADER_REFRESH_INTERVAL_MS = 1000

/** The partition that currently receives records without a key, and the `order` (batch number) of the batch that they are filling. */
interface Sticky {
  readonly partition: number
  readonly order: number
}

export class PartitionChoice {
  readonly #client: ClusterClient
  readonly #queueOf: (topic: string, partition: number) => PartitionQueue
  readonly #sticky = new Map<string, Sticky>()

  constructor(client: ClusterClient, queueOf: (topic: string, partition: number) => PartitionQueue) {
    this.#client = client
    this.#queueOf = queueOf
  }

  /** Returns the queue of the record's partition. Throws `UNKNOWN_PARTITION` if the record specifies a partition that does not exist. */
  choose(info: TopicInfo, record: EncodedRecord): PartitionQueue {
    if (record.partition !== undefined) {
      const error = unknownPartitionError(info, record.partition)
      if (error !== undefined) throw error
      return this.#queueOf(info.name, record.partition)
    }
    if (record.key !== null) return this.#queueOf(info.name, partitionForKey(info.partitioner, record.key, info.partitions.length))
    return this.#stickyQueue(info)
  }

  forget(topic: string): void {
    this.#sticky.delete(topic)
  }

  /**
   * Returns the queue for a record without a key. Such records go to one partition until its batch is closed, and then to the next
   * partition that has a leader and is not at its backlog limit.
   */
  #stickyQueue(info: TopicInfo): PartitionQueue {
    const { name, partitions } = info
    const sticky = this.#sticky.get(name)
    let from: number
    if (sticky === undefined) from = Math.floor(this.#client.runtime.random.float() * partitions.length)
    else {
      const queue = this.#queueOf(name, sticky.partition)
      const isFilling = queue.open?.order === sticky.order
      if (isFilling && queue.backlogError === undefined && partitions[sticky.partition]?.address !== undefined) return queue
      from = (isFilling ? sticky.partition : sticky.partition + 1) % partitions.length
    }
    const partition = this.#nextWithRoom(info, from) ?? this.#nextWithLeader(info, from)
    const queue = this.#queueOf(name, partition)
    this.#sticky.set(name, { partition, order: queue.open?.order ?? queue.nextOrder })
    return queue
  }

  /** If the partition `from` is at its backlog limit, the next one that has a leader and is not. */
  #nextWithRoom({ name, partitions }: TopicInfo, from: number): number | undefined {
    if (this.#queueOf(name, from).backlogError === undefined) return undefined
    for (let step = 1; step < partitions.length; step++) {
      const at = (from + step) % partitions.length
      if (partitions[at]?.address !== undefined && this.#queueOf(name, at).backlogError === undefined) return at
    }
    return undefined
  }

  /** The first partition at or after `from` (wrapping around) that has a leader, or `from` if none has. */
  #nextWithLeader({ name, partitions }: TopicInfo, from: number): number {
    if (partitions[from]?.address !== undefined) return from
    const sinceMs = this.#client.runtime.clock.monotonic() - LEADER_REFRESH_INTERVAL_MS
    // Refresh the metadata in the background. No records are sent to a leaderless partition, so nothing else would discover its new leader.
    // If the refresh fails, a later record triggers another.
    Promise.resolve(this.#client.topicSince(name, sinceMs)).catch(() => {})
    for (let at = from + 1; at < from + partitions.length; at++)
      if (partitions[at % partitions.length]?.address !== undefined) return at % partitions.length
    return from
  }
}

export function unknownPartitionError(info: TopicInfo, partition: number): TidemarkError | undefined {
  const count = info.partitions.length
  if (Number.isInteger(partition) && partition >= 0 && partition < count) return undefined
  return new TidemarkError('UNKNOWN_PARTITION', `topic ${info.name} has no partition ${partition}; it has ${count}`, { outcome: 'failed' })
}
