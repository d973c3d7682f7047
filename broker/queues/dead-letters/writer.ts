/**
 * Copies failed jobs to the dead-letter topic. The source and destination partitions may be led by any node.
 *
 * Each batch is stored in the queue's state with its producer id and sequence, then written, and then its jobs are finished. After an
 * interruption it is sent again with the same id and sequence, so that the leader deduplicates it, also against a write that is still in
 * flight. `pages.ts` lists, redrives and drops the copies.
 */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { topicById } from '../../../controller/metadata/lookup.ts'
import { BatchBuilder, type HeaderEntry } from '../../../protocol/records/batch-builder.ts'
import { BATCH_HEADER_BYTES, patchProducer, readLastOffset, readLeaderEpoch } from '../../../protocol/records/batch-header.ts'
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import { compressToFit } from '../../../protocol/records/batch-rewrite.ts'
import {
  deadHeaders,
  deadLetterTopicOptions,
  deadLetterTopics,
  isRecordRefusal,
  verifiedHistory,
} from '../../../protocol/jobs/dead-letters.ts'
import { TidemarkError, withOutcome } from '../../../protocol/errors.ts'
import type { QueuePendingLetters } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import { partitionForKey } from '../../../protocol/records/partitioner.ts'
import type { AccessServices } from '../../access/services.ts'
import type { AppendDeps } from '../../records/append.ts'
import { withNodeStamp, writeOutcomes } from '../../records/append.ts'
import { recordPortions } from '../../records/read-batches.ts'
import { writableTarget } from '../../topics/dead-letter-target.ts'
import { batchAt } from '../batch-at.ts'
import { companionTopic } from '../companion-topic.ts'
import { stackOf } from '../state/job-stacks.ts'
import type { Job, QueueId } from '../state/queue-state.ts'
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
  /** The batch in which exactly these jobs may have been written already. */
  readonly pending?: QueuePendingLetters | undefined
}

/** Stores the progress of a copy. The promises resolve when the change is committed. */
export interface LetterJournal {
  begin(batch: QueuePendingLetters): Promise<void>
  /** Finishes the jobs of a durable batch. */
  written(batch: QueuePendingLetters, baseOffset: number): Promise<void>
  refused(offset: number, error: TidemarkError): void
}

interface OpenBatch {
  readonly builder: BatchBuilder
  readonly offsets: number[]
}

export class DeadLetterWriter {
  readonly #broker: DeadLettersDeps

  constructor(broker: DeadLettersDeps) {
    this.#broker = broker
  }

  /** Copies the jobs' records to the dead-letter topic. A job is skipped if its record is no longer in the log. */
  async copy(dead: DeadJobs, journal: LetterJournal): Promise<void> {
    // All passes use the settings under which the caller has selected the jobs.
    const source = topicById(this.#broker.view.image, dead.queueId.topicId)
    // The topic was deleted together with its records.
    if (source === undefined) return
    if (dead.pending !== undefined && (await this.#resend(source, dead, dead.pending, journal))) return
    const suspects = await this.#copyInBatches(source, dead, BATCH_BYTES, journal)
    // A batch is refused as a whole. Writing its letters one by one shows which of them are the cause.
    if (suspects.size > 0)
      await this.#copyInBatches(source, { ...dead, jobs: dead.jobs.filter(({ offset }) => suspects.has(offset)) }, 0, journal)
  }

  /** Returns false if the jobs need new batches, because this one is refused, lacks a record, or was for another topic. */
  async #resend(source: TopicMetadata, dead: DeadJobs, pending: QueuePendingLetters, journal: LetterJournal): Promise<boolean> {
    const { view, time, guard } = this.#broker
    const origin = { ...dead.queueId, topic: source.name }
    const builder = new BatchBuilder()
    let topic: TopicMetadata | undefined
    for await (const record of this.#read(source, dead)) {
      topic ??= writableTarget(guard, view.image, source) ?? (await this.#companionOf(source, origin.group))
      const job = dead.jobs[builder.recordCount]
      if (topic.topicId !== pending.topicId || job?.offset !== record.offset) return false
      builder.append(record.key, record.value, time.atMost(), letterHeaders(record, origin, job, topic.config.maxMessageBytes))
      if (builder.recordCount < dead.jobs.length) continue
      try {
        await this.#write(topic, builder, pending, journal)
        return true
      } catch (caught) {
        const error = TidemarkError.from(caught)
        if (error.code !== 'OUT_OF_ORDER_SEQUENCE' && !isRecordRefusal(error)) throw error
      }
    }
    return false
  }

  #companionOf(source: TopicMetadata, group: string): Promise<TopicMetadata> {
    return companionTopic(this.#broker, deadLetterTopics(source.name, group), deadLetterTopicOptions(source))
  }

  /** Returns the offsets of the jobs that were refused in a batch with other jobs. */
  async #copyInBatches(source: TopicMetadata, dead: DeadJobs, batchBytes: number, journal: LetterJournal): Promise<ReadonlySet<number>> {
    const { group, topicId, partition } = dead.queueId
    const { view, time, guard } = this.#broker
    const suspects = new Set<number>()
    const origin = { topic: source.name, topicId, partition, group }
    const jobs = new Map(dead.jobs.map((job) => [job.offset, job]))
    let topic: TopicMetadata | undefined
    const batches = new Map<number, OpenBatch>()
    const openBytes = (): number => batches.values().reduce((sum, { builder }) => sum + builder.sizeBytes, 0)
    const flush = async (destination: TopicMetadata): Promise<void> => {
      for (const [number, batch] of batches) {
        const refusal = await this.#writeNew(destination, number, batch, journal).then(() => undefined, refusalOf)
        if (refusal === undefined) continue
        for (const offset of batch.offsets)
          if (batch.offsets.length === 1) journal.refused(offset, refusal)
          else suspects.add(offset)
      }
      batches.clear()
    }
    for await (const record of this.#read(source, dead)) {
      const target = writableTarget(guard, view.image, source)
      topic ??= target ?? (await this.#companionOf(source, group))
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

  #writeNew(topic: TopicMetadata, partition: number, { builder, offsets }: OpenBatch, journal: LetterJournal): Promise<void> {
    const destination = { topicId: topic.topicId, partition }
    return withNodeStamp(this.#broker, destination, offsets.length, ({ id: producerId, baseSequence }) =>
      this.#write(topic, builder, { ...destination, producerId, baseSequence, offsets }, journal).catch((error: unknown) => {
        // The id and sequence may be in the journal. This outcome keeps the producer pool from using them for other records.
        throw withOutcome(TidemarkError.from(error), 'indeterminate')
      }),
    )
  }

  async #write(
    { name, config }: TopicMetadata,
    builder: BatchBuilder,
    pending: QueuePendingLetters,
    journal: LetterJournal,
  ): Promise<void> {
    const { topicId, partition, producerId, baseSequence } = pending
    const plain = builder.buildSync()
    // If compression cannot make the batch fit, send it anyway: the leader rejects it with an error that names the limit.
    const batch = (await compressToFit(plain, config.maxMessageBytes)) ?? plain
    patchProducer(batch, 0, { id: producerId, epoch: 0, baseSequence })
    await journal.begin(pending)
    const baseOffset = await writeOutcomes(this.#broker, 'dead letters', { topic: name, topicId, partition, batch })
    await journal.written(pending, baseOffset)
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
