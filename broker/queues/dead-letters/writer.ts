/**
 * Copies failed jobs to the dead-letter topic. The source and destination partitions may be led by any node.
 *
 * A job is marked as finished only after its copy is durable. A crash between these steps therefore results in a second copy, with the same
 * origin in its headers. `pages.ts` lists, redrives and drops the copies.
 */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { topicById } from '../../../controller/metadata/lookup.ts'
import { BatchBuilder, type HeaderEntry } from '../../../protocol/records/batch-builder.ts'
import { BATCH_HEADER_BYTES, patchProducer, readLastOffset, readLeaderEpoch } from '../../../protocol/records/batch-header.ts'
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import { compressToFit } from '../../../protocol/records/batch-rewrite.ts'
import { deadHeaders, deadLetterTopicOptions, deadLetterTopics, verifiedHistory } from '../../../protocol/jobs/dead-letters.ts'
import type { TidemarkError } from '../../../protocol/errors.ts'
import { partitionForKey } from '../../../protocol/partitioner.ts'
import type { AccessServices } from '../../access/services.ts'
import type { AppendDeps } from '../../records/append.ts'
import { withNodeStamp, writeAsNode } from '../../records/append.ts'
import { recordPortions } from '../../records/read-batches.ts'
import { writableTarget } from '../../topics/dead-letter-target.ts'
import { batchAt } from '../batch-at.ts'
import { companionTopic } from '../companion-topic.ts'
import { stackOf } from '../state/job-stacks.ts'
import type { Job, QueueId } from '../state/queue-state.ts'
import type { LetterPosition } from '../retries/retry-info.ts'
import { refusalOf } from '../coordinator/write-failures.ts'

export type DeadLettersDeps = Pick<AccessServices, 'catchUp' | 'controller' | 'guard' | 'readMemory' | 'time'> & AppendDeps

/** Maximum total size of the open batches, unless they contain a single dead letter. */
const BATCH_BYTES = 512 * 1024

/** Maximum number of jobs of one queue that are copied together. */
export const LETTERS_MAX = 500

export interface DeadJob extends Pick<Job, 'attempts' | 'reason' | 'stack'> {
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

/** By job offset: the position of its letter, or the error with which the dead-letter topic has refused the job. */
export type CopyResults = Map<number, LetterPosition | TidemarkError>

export class DeadLetterWriter {
  readonly #broker: DeadLettersDeps

  constructor(broker: DeadLettersDeps) {
    this.#broker = broker
  }

  /**
   * Copies the jobs' records to the dead-letter topic. Adds each job to `results` once its copy is durable or was refused, so that the
   * caller knows the progress if this rejects. A job is skipped if its record is no longer in the log.
   */
  async copy(dead: DeadJobs, results: CopyResults): Promise<void> {
    // Both passes use the settings under which the caller has selected the jobs.
    const source = topicById(this.#broker.view.image, dead.queueId.topicId)
    // The topic was deleted together with its records.
    if (source === undefined) return
    const suspects = await this.#copyInBatches(source, dead, BATCH_BYTES, results)
    // A batch is refused as a whole. Writing its letters one by one shows which of them are the cause.
    if (suspects.size > 0)
      await this.#copyInBatches(source, { ...dead, jobs: dead.jobs.filter(({ offset }) => suspects.has(offset)) }, 0, results)
  }

  /** Returns the offsets of the jobs that were refused in a batch with other jobs. */
  async #copyInBatches(source: TopicMetadata, dead: DeadJobs, batchBytes: number, results: CopyResults): Promise<ReadonlySet<number>> {
    const { group, topicId, partition } = dead.queueId
    const { view, time, guard } = this.#broker
    const suspects = new Set<number>()
    const origin = { topic: source.name, topicId, partition, group }
    const jobs = new Map(dead.jobs.map((job) => [job.offset, job]))
    let topic: TopicMetadata | undefined
    const batches = new Map<number, { readonly builder: BatchBuilder; readonly offsets: number[] }>()
    const openBytes = (): number => batches.values().reduce((sum, { builder }) => sum + builder.sizeBytes, 0)
    const flush = async (destination: TopicMetadata): Promise<void> => {
      for (const [number, { builder, offsets }] of batches) {
        const result = await this.#write(destination, number, builder).catch(refusalOf)
        for (const [at, offset] of offsets.entries())
          if (typeof result === 'number') results.set(offset, { topicId: destination.topicId, partition: number, offset: result + at })
          else if (offsets.length === 1) results.set(offset, result)
          else suspects.add(offset)
      }
      batches.clear()
    }
    for await (const record of this.#read(source, dead)) {
      const target = writableTarget(guard, view.image, source)
      topic ??= target ?? (await companionTopic(this.#broker, deadLetterTopics(source.name, group), deadLetterTopicOptions(source)))
      const { offset, key, value } = record
      const headers = letterHeaders(record, origin, jobs.get(offset) as DeadJob, topic.config.maxMessageBytes)
      const bytesMax = Math.min(batchBytes, topic.config.maxMessageBytes)
      if (openBytes() + BatchBuilder.sizeBoundBytes(key, value, headers) > bytesMax) await flush(topic)
      // The workers of a target may order its jobs by key, so a key has the same partition as it has for producers.
      const count = topic.partitions.length
      const number = target === undefined || key === null ? partition % count : partitionForKey(topic.config.partitioner, key, count)
      const batch = batches.get(number) ?? { builder: new BatchBuilder(), offsets: [] }
      batches.set(number, batch)
      batch.builder.append(key, value, time.atMost(), headers)
      batch.offsets.push(offset)
      // Write a large dead letter now, while its original record still counts against the read memory budget.
      if (openBytes() > bytesMax) await flush(topic)
    }
    if (topic !== undefined) await flush(topic)
    return suspects
  }

  async #write({ name, topicId, config }: TopicMetadata, partition: number, builder: BatchBuilder): Promise<number> {
    const plain = builder.buildSync()
    // If compression cannot make the batch fit, send it anyway: the leader rejects it with an error that names the limit.
    const batch = (await compressToFit(plain, config.maxMessageBytes)) ?? plain
    return withNodeStamp(this.#broker, { topicId, partition }, builder.recordCount, (stamp) => {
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
      const batch = await batchAt(this.#broker, source, queueId.partition, offset)
      // A batch from a later leader epoch means that the partition lost the job's record, and that another record now has its offset.
      if (batch === undefined || readLeaderEpoch(batch) > (leaderEpoch ?? Number.POSITIVE_INFINITY)) continue
      for await (const records of recordPortions(this.#broker.readMemory, batch, { ...wanted, from: offset })) yield* records
      readUpTo = readLastOffset(batch) + 1
    }
  }
}

/** Omits a stack trace that could make the topic refuse the letter. */
function letterHeaders(record: RecordView, origin: QueueId & { readonly topic: string }, job: DeadJob, bytesMax: number): HeaderEntry[] {
  const { offset, key, value, timestampMs } = record
  const cause = { ...origin, offset, attempts: job.attempts, reason: job.reason, timestampMs }
  const headers = deadHeaders(record.headers, { ...cause, stack: stackOf(job) }, verifiedHistory(record))
  const fits = BATCH_HEADER_BYTES + BatchBuilder.sizeBoundBytes(key, value, headers) <= bytesMax
  return fits ? headers : deadHeaders(record.headers, cause, verifiedHistory(record))
}
