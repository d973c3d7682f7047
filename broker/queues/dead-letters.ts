/**
 * Copies failed jobs to the dead-letter topic. The source and destination partitions may be led by any node.
 *
 * A job is marked as finished only after its copy is durable. A crash between these steps therefore results in a second copy, with the same
 * origin in its headers. `dead-letters/` lists, redrives and drops the copies.
 */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { topicById } from '../../controller/metadata/lookup.ts'
import { BatchBuilder } from '../../protocol/batch-builder.ts'
import { patchProducer, readLastOffset, readLeaderEpoch } from '../../protocol/batch-header.ts'
import { type RecordView, splitBatches } from '../../protocol/batch-reader.ts'
import { compressToFit } from '../../protocol/batch-rewrite.ts'
import {
  createDeadLetterTopic,
  deadHeaders,
  deadLetterTopicOptions,
  deadLetterTopics,
  verifiedHistory,
} from '../../protocol/dead-letters.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { NodeServices } from '../membership/services.ts'
import { readLog } from '../partitions/log-reads.ts'
import type { AppendDeps } from '../records/append.ts'
import { withNodeStamp, writeAsNode } from '../records/append.ts'
import { fetchPartition } from '../records/operations/fetch.ts'
import { recordPortions, requireLeaderPartition } from '../records/read-batches.ts'
import type { RemoteNode } from '../records/remote-node.ts'
import { THIS_NODE } from '../records/router.ts'
import type { Job, QueueId } from './queue-state.ts'

export type DeadLettersDeps = Pick<NodeServices, 'catchUp' | 'controller' | 'readMemory' | 'time'> & AppendDeps

/** How long to wait for another node. */
const TIMEOUT_MS = 10_000

/** Maximum size of a batch that contains more than one dead letter. */
const BATCH_BYTES = 512 * 1024

/** Maximum number of jobs of one queue that are copied together. */
export const LETTERS_MAX = 500

export interface DeadJob extends Pick<Job, 'attempts' | 'reason'> {
  readonly offset: number
}

/** The failed jobs of one queue that are waiting to be copied to the dead-letter topic. */
export interface DeadJobs {
  readonly queueId: QueueId
  /**
   * The partition's leader epoch as stored in the queue state, or undefined if unknown. A record that was written in a later epoch cannot
   * be one of these jobs.
   */
  readonly leaderEpoch: number | undefined
  /** The jobs to copy, sorted by offset. */
  readonly jobs: readonly DeadJob[]
}

export class DeadLetterWriter {
  readonly #broker: DeadLettersDeps

  constructor(broker: DeadLettersDeps) {
    this.#broker = broker
  }

  /**
   * Copies the jobs' records to the dead-letter topic. Resolves with the copied offsets once the copies are durable. A job is skipped if
   * its record is no longer in the log.
   */
  async copy(dead: DeadJobs): Promise<ReadonlySet<number>> {
    const { group, topicId, partition } = dead.queueId
    const { view, time } = this.#broker
    const source = topicById(view.image, topicId)
    // The topic was deleted together with its records.
    if (source === undefined) return new Set()
    const origin = { topic: source.name, topicId, partition, group }
    const jobs = new Map(dead.jobs.map((job) => [job.offset, job]))
    const copied = new Set<number>()
    let topic: TopicMetadata | undefined
    let builder = new BatchBuilder()
    for await (const record of this.#read(source, dead)) {
      topic ??= await this.#topicFor(source, group)
      const { offset, key, value, timestampMs } = record
      const { attempts, reason } = jobs.get(offset) as DeadJob
      const headers = deadHeaders(record.headers, { ...origin, offset, attempts, reason, timestampMs }, verifiedHistory(record))
      const bytesMax = Math.min(BATCH_BYTES, topic.config.maxMessageBytes)
      if (builder.recordCount > 0 && builder.sizeBytes + BatchBuilder.sizeBoundBytes(key, value, headers) > bytesMax) {
        await this.#write(topic, partition, builder)
        builder = new BatchBuilder()
      }
      builder.append(key, value, time.atMost(), headers)
      copied.add(offset)
      // Write a large dead letter now, while its original record still counts against the read memory budget.
      if (builder.sizeBytes > bytesMax) {
        await this.#write(topic, partition, builder)
        builder = new BatchBuilder()
      }
    }
    if (topic !== undefined && builder.recordCount > 0) await this.#write(topic, partition, builder)
    return copied
  }

  async #write({ name, topicId, config, partitions }: TopicMetadata, sourcePartition: number, builder: BatchBuilder): Promise<void> {
    const partition = sourcePartition % partitions.length
    const plain = builder.buildSync()
    // If compression cannot make the batch fit, send it anyway: the leader rejects it with an error that names the limit.
    const batch = (await compressToFit(plain, config.maxMessageBytes)) ?? plain
    await withNodeStamp(this.#broker, { topicId, partition }, builder.recordCount, (stamp) => {
      patchProducer(batch, 0, stamp)
      return writeAsNode(this.#broker, 'dead letters', { topic: name, topicId, partition, batch })
    })
  }

  /** Yields the jobs' records that are still in the log, in order. */
  async *#read(source: TopicMetadata, { queueId, leaderEpoch, jobs }: DeadJobs): AsyncGenerator<RecordView> {
    const wanted = { offsets: new Set(jobs.map(({ offset }) => offset)), upTo: (jobs.at(-1)?.offset ?? 0) + 1 }
    let readUpTo = 0
    for (const { offset } of jobs) {
      if (offset < readUpTo) continue
      const [batch] = (await this.#batchAt(source, queueId.partition, offset)).flatMap(splitBatches)
      // A batch from a later leader epoch means that the partition lost the job's record, and that another record now has its offset.
      if (batch === undefined || readLeaderEpoch(batch) > (leaderEpoch ?? Number.POSITIVE_INFINITY)) continue
      for await (const records of recordPortions(this.#broker.readMemory, batch, { ...wanted, from: offset })) yield* records
      readUpTo = readLastOffset(batch) + 1
    }
  }

  /**
   * Reads the batch that contains the record, or the next batch if the record was deleted. Throws if the leader's high watermark has not
   * passed the record yet.
   */
  #batchAt(source: TopicMetadata, partition: number, offset: number): Promise<readonly Buffer[]> {
    return this.#broker.router.toLeader(
      THIS_NODE,
      { topic: source.name, partition },
      {
        kind: 'read',
        timeoutMs: TIMEOUT_MS,
        local: () => this.#localBatchAt(source, partition, offset),
        remote: (node) => remoteBatchAt(node, source.name, partition, offset),
      },
    )
  }

  async #localBatchAt(source: TopicMetadata, partition: number, offset: number): Promise<readonly Buffer[]> {
    const present = requireLeaderPartition(this.#broker, { topic: source.name, topicId: source.topicId, partition })
    if (offset < present.log.logStartOffset) return []
    if (offset >= present.stableOffset) throw notCommittedError(offset, present.stableOffset)
    return readLog(present.log, offset, present.stableOffset, 1)
  }

  async #topicFor(source: TopicMetadata, group: string): Promise<TopicMetadata> {
    const { view, controller, catchUp, partitions } = this.#broker
    const names = deadLetterTopics(source.name, group)
    const [known] = names.flatMap((name) => view.image.topics.get(name) ?? [])
    if (known !== undefined) return known
    const name = await createDeadLetterTopic(names, async (wanted) => {
      const request = { topics: [{ name: wanted, ...deadLetterTopicOptions(source) }], validateOnly: false }
      const error = (await controller.send('createTopics', request)).topics[0]?.error
      if (error !== undefined) throw error
    })
    await catchUp.sync()
    await partitions.opened([name])
    const created = view.image.topics.get(name)
    if (created === undefined)
      throw new TidemarkError('LEADER_NOT_AVAILABLE', `topic ${name} was created, but its metadata has not reached this node yet`)
    return created
  }
}

async function remoteBatchAt(node: RemoteNode, topic: string, partition: number, offset: number): Promise<readonly Buffer[]> {
  const entry = { ...fetchPartition(topic, partition, offset), maxBytes: 1 }
  const [result] = await node.fetch({ maxWaitMs: 0, minBytes: 0, maxBytes: 0, partitions: [entry] })
  if (result === undefined) throw new TidemarkError('INTERNAL', `the leader of ${topic}-${partition} returned no result`)
  // The record was deleted, or lost in an unclean leader election. The leader returns this error only if the record is definitely gone.
  if (result.error?.code === 'OFFSET_OUT_OF_RANGE') return []
  if (result.error !== undefined) throw result.error
  if (offset >= result.highWatermark) throw notCommittedError(offset, result.highWatermark)
  return result.batches
}

function notCommittedError(offset: number, stableOffset: number): TidemarkError {
  return new TidemarkError(
    'OFFSET_NOT_AVAILABLE',
    `cannot dead-letter record ${offset} yet: the last stable offset of its leader is ${stableOffset}`,
  )
}
