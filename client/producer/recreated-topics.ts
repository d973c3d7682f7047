/**
 * Handles a topic that is deleted and recreated with a different partition count while the producer has records for it.
 *
 * The mapping from keys to partitions changes, so the topic is held: no records are appended or sent until all in-flight batches have
 * completed. Records that were definitely not written are then repartitioned in order. Records that may have been written to the old topic
 * fail, and so do batches that must not be split.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { ClusterClient, TopicInfo } from '../cluster-client.ts'
import type { Accumulator } from './accumulator.ts'
import type { PartitionQueue, ProducerBatch } from './partition-queue.ts'
import { unknownPartitionError } from './partition-choice.ts'

export class RecreatedTopics {
  readonly #client: ClusterClient
  readonly #accumulator: Accumulator
  /** The last observed metadata of each topic. */
  readonly #known = new Map<string, TopicInfo>()
  readonly #held = new Map<string, PromiseWithResolvers<void>>()

  constructor(client: ClusterClient, accumulator: Accumulator) {
    this.#client = client
    this.#accumulator = accumulator
  }

  /**
   * Checks whether the topic was recreated with a different partition count. While its records are waiting to be repartitioned, returns a
   * promise that resolves when sending may continue. Otherwise returns undefined.
   */
  held(topic: string): Promise<void> | undefined {
    const info = this.#client.lastKnownTopic(topic)
    const known = this.#known.get(topic)
    if (info !== undefined && info !== known) {
      this.#known.set(topic, info)
      if (known !== undefined && !known.topicId.equals(info.topicId)) this.#recreated(known, info)
    }
    return this.#held.size === 0 ? undefined : this.#held.get(topic)?.promise
  }

  /** Repartitions a recreated topic's records if its last in-flight batch has completed. Call this whenever a batch completes. */
  onBatchCompleted(topic: string): void {
    if (this.#held.has(topic)) this.#redistributeIfIdle(topic)
  }

  forget(topics: readonly string[]): void {
    for (const topic of topics) if (!this.#held.has(topic)) this.#known.delete(topic)
  }

  /** Wakes all sends that are waiting for a recreated topic. They then fail because the producer is closed. */
  close(): void {
    for (const { resolve } of this.#held.values()) resolve()
    this.#held.clear()
  }

  #recreated(known: TopicInfo, { name, partitions }: TopicInfo): void {
    // The recreated topic's leaders have no state for this producer and accept any starting sequence number. To preserve order, limit each
    // partition to one in-flight batch again.
    for (const { identity } of this.#accumulator.queuesOf(name)) if (identity !== undefined) identity.isKnown = false
    if (known.partitions.length === partitions.length || this.#held.has(name)) return
    this.#held.set(name, Promise.withResolvers<void>())
    this.#redistributeIfIdle(name)
  }

  #redistributeIfIdle(topic: string): void {
    const info = this.#known.get(topic)
    const queues = this.#accumulator.queuesOf(topic)
    if (info === undefined || queues.some(({ inFlight }) => inFlight.length > 0)) return
    const held = this.#held.get(topic)
    this.#held.delete(topic)
    this.#redistribute(info, queues)
    held?.resolve()
  }

  #redistribute(info: TopicInfo, queues: readonly PartitionQueue[]): void {
    const accumulator = this.#accumulator
    const old = queues.flatMap((queue) => queue.takeWaiting().map((batch) => ({ queue, batch }))).filter(({ batch }) => !batch.isSettled)
    for (const { queue, batch } of old) if (!batch.mayBeWritten && !batch.isIndivisible) this.#placeRecords(info, queue, batch)
    // Records with an explicit partition that no longer exists are still in their old queue.
    const orphaned = queues.flatMap((queue) => {
      const error = unknownPartitionError(info, queue.partition)
      return error === undefined ? [] : queue.takeWaiting().map((batch) => ({ queue, batch, error }))
    })
    accumulator.moved(accumulator.queuesOf(info.name))
    for (const { queue, batch, error } of orphaned) accumulator.fail(queue, batch, error)
    const recreated = new TidemarkError(
      'UNKNOWN_TOPIC_ID',
      `topic ${info.name} was deleted and created again; the records may have been written to the deleted topic`,
    )
    for (const { queue, batch } of old) if (batch.mayBeWritten || batch.isIndivisible) accumulator.fail(queue, batch, recreated)
  }

  #placeRecords(info: TopicInfo, old: PartitionQueue, batch: ProducerBatch): void {
    const filled = new Set<PartitionQueue>()
    for (const placed of batch.takeRecords()) {
      const isOrphaned = placed.record.partition !== undefined && unknownPartitionError(info, placed.record.partition) !== undefined
      const queue = isOrphaned ? old : this.#accumulator.queueFor(info, placed.record)
      // A batch's delivery timeout starts with its first record, so do not mix records of different ages.
      if (!filled.has(queue)) queue.closeOpen()
      filled.add(queue)
      this.#accumulator.place(info, queue, placed, batch.createdMs)
    }
  }
}
