/**
 * Writes records for clients that do no partitioning or routing of their own: picks each record's partition, builds the batches and
 * forwards them to the leaders.
 *
 * Records are written in order within a partition. If a batch fails, the later batches for that partition are not written.
 */

import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { isReservedTopic } from '../../controller/metadata/lookup.ts'
import { checkTimestamp } from '../../log/append-checks.ts'
import { batchRecordsMax } from '../../protocol/jobs/backlog.ts'
import { BatchBuilder } from '../../protocol/records/batch-builder.ts'
import type { DueTime } from '../../protocol/records/delays.ts'
import { TidemarkError, withOutcome } from '../../protocol/errors.ts'
import { withRetries } from '../../protocol/retry.ts'
import type { RequestContext } from '../access/request-context.ts'
import type { NodeServices } from '../membership/services.ts'
import type { TopicsDeps } from '../topics/operations/topics.ts'
import { describeTopics } from '../topics/operations/topics.ts'
import type { AppendDeps } from './append.ts'
import { append } from './append.ts'
import { currentTopic } from './current-topic.ts'
import { partitionOf, pickAvailablePartition, refusalOf, type UnplacedRecord } from './new-records.ts'
import { internalTopicError } from './operations/produce.ts'
import { headersWhenMoved } from './reserved-headers.ts'
import { findInvalid, type InvalidRecord, invalidRecordError, requiresSchema } from './schema-check.ts'

export type TopicWriterDeps = Pick<NodeServices, 'time'> & TopicsDeps & AppendDeps

/** Target maximum batch size. */
const BATCH_BYTES = 1024 * 1024

export interface NewRecord extends UnplacedRecord {
  readonly timestampMs: number
  /** When the record is to be delivered. Set only for a delayed record. */
  readonly due?: DueTime | undefined
}

export interface WrittenRecord {
  /** The record's partition. Undefined for a delayed record, which is assigned a partition when it is due. */
  readonly partition: number | undefined
  /** The record's offset. Undefined on error and for a delayed record. */
  readonly offset: number | undefined
  /** When a delayed record is due. */
  readonly deliverAtMs?: number
  /** Set if the write failed. The error's `outcome` indicates whether the record may have been written anyway. */
  readonly error: TidemarkError | undefined
}

export interface WriteOptions {
  /** How long to retry a batch. */
  readonly retryMs: number
  /**
   * For a conditional write, the required log end offset. The write is atomic, so the records must fit into one batch for one partition.
   */
  readonly expectedOffset?: number | undefined
  /** If true, each batch waits up to `retryMs` for room in a full partition. By default it fails with `BACKLOG_FULL` at once. */
  readonly waitsForBacklog?: boolean
  /** Replaces the default way to append a batch, for example to write it in a transaction. */
  readonly append?: typeof append
}

/** Stores records until they are due. Resolves with one result per record, in order. */
export type DelayedWrite = (topic: TopicMetadata, records: readonly NewRecord[]) => Promise<WrittenRecord[]>

export class TopicWriter {
  readonly #context: RequestContext
  readonly #broker: TopicWriterDeps
  readonly #topic: TopicMetadata
  readonly #delay: DelayedWrite

  private constructor(context: RequestContext, broker: TopicWriterDeps, topic: TopicMetadata, delay: DelayedWrite) {
    this.#context = context
    this.#broker = broker
    this.#topic = topic
    this.#delay = delay
  }

  /**
   * Opens a writer for a topic that the caller may write to. A missing topic is created if `auto_create_topics` is on and the caller may
   * create it. Otherwise a missing topic causes a rejection with `UNKNOWN_TOPIC`.
   */
  static async open(context: RequestContext, broker: TopicWriterDeps, name: string, delay: DelayedWrite): Promise<TopicWriter> {
    context.access.check('write', 'topic', name)
    if (isReservedTopic(broker.view.image, name)) throw internalTopicError(name)
    const request = { topics: [name], create: [name], all: false, current: false, maxWaitMs: 0, afterVersion: 0 }
    // An unknown topic needs a catch-up with the controller, which fails during an election or if this node is slow.
    const [described] = (await broker.router.retry(context, broker.router.failoverMs, () => describeTopics(context, broker, request)))
      .topics
    if (described?.topic === undefined) throw described?.error ?? new TidemarkError('UNKNOWN_TOPIC')
    return new TopicWriter(context, broker, described.topic, delay)
  }

  /** The topic's current settings. */
  get config(): TopicMetadata['config'] {
    return currentTopic(this.#broker.view.image, this.#topic).config
  }

  /**
   * Returns the error that the topic would reject the record with, if any. Checked per record, because one invalid record would fail its
   * whole batch.
   */
  refusalOf(record: NewRecord): TidemarkError | undefined {
    const topic = currentTopic(this.#broker.view.image, this.#topic)
    const { name, config } = topic
    const refusal = refusalOf(topic, record)
    if (refusal !== undefined) return refusal
    try {
      if (config.timestampType === 'create') checkTimestamp(record.timestampMs, name, config, this.#broker.time)
      return undefined
    } catch (error) {
      return TidemarkError.from(error)
    }
  }

  /** Like `refusalOf`, but validates a delayed record with the headers that it will have when it is due. */
  deliveryRefusalOf(record: NewRecord): TidemarkError | undefined {
    return this.refusalOf(record.due === undefined ? record : { ...record, headers: headersWhenMoved(record) })
  }

  /**
   * Validates a record like `refusalOf`, but first synchronizes the metadata with the controller if the record names a partition that this
   * node does not know. Also applies `schema.required`.
   */
  async confirmedRefusalOf(record: NewRecord): Promise<TidemarkError | undefined> {
    await this.#broker.catchUp.ensurePartitions(this.#topic.name, [record])
    return this.refusalOf(record) ?? this.schemaRefusalOf(record)
  }

  /** Whether the topic has `schema.required`, which `refusalOf` does not apply because it may need a lookup. */
  get requiresSchema(): boolean {
    return requiresSchema(this.#broker.view.image.topics.get(this.#topic.name))
  }

  /** Returns the records that `schema.required` refuses. Rejects if the schema registry is unavailable. */
  async findInvalid(records: readonly NewRecord[]): Promise<readonly InvalidRecord[]> {
    return findInvalid(this.#broker, currentTopic(this.#broker.view.image, this.#topic), records)
  }

  schemaRefusalOf(record: NewRecord): Promise<TidemarkError | undefined> {
    return this.findInvalid([record]).then(([invalid]) => invalid && invalidRecordError(invalid.reason), TidemarkError.from)
  }

  /** Appends the records, or stores the delayed ones until they are due. Returns one result per record, in order. */
  async write(records: readonly NewRecord[], options: WriteOptions): Promise<WrittenRecord[]> {
    const later = records.filter(({ due }) => due !== undefined)
    if (later.length === 0) return this.#writeNow(records, options)
    if (options.expectedOffset !== undefined)
      throw new TidemarkError('INVALID_REQUEST', 'a conditional write cannot contain delayed records', { outcome: 'failed' })
    const kept = await this.#delay(this.#topic, later)
    const written = await this.#writeNow(
      records.filter(({ due }) => due === undefined),
      options,
    )
    const [immediate, delayed] = [written.values(), kept.values()]
    return records.map(({ due }) => (due === undefined ? immediate : delayed).next().value as WrittenRecord)
  }

  async #writeNow(records: readonly NewRecord[], options: WriteOptions): Promise<WrittenRecord[]> {
    const results = new Array<WrittenRecord>(records.length)
    const { clock, random } = this.#broker.runtime
    const { expectedOffset } = options
    const untilMs = clock.monotonic() + options.retryMs
    const topic = currentTopic(this.#broker.view.image, this.#topic)
    const isPaced = options.waitsForBacklog === true && Number.isFinite(topic.config.backlogMaxRecords)
    const appendBatch = options.append ?? (isPaced ? appendWhenRoom(options.retryMs) : append)
    const recordsMax = isPaced ? batchRecordsMax(topic.config.backlogMaxRecords) : undefined
    const keyless = pickAvailablePartition(topic, Math.floor(random.float() * Number.MAX_SAFE_INTEGER))
    const byPartition = Map.groupBy(records.keys(), (index) => partitionOf(topic, records[index] as NewRecord, () => keyless))
    if (expectedOffset !== undefined && byPartition.size > 1)
      throw new TidemarkError('INVALID_REQUEST', 'all records of a conditional write must go to one partition', { outcome: 'failed' })
    await Promise.all(
      [...byPartition].map(async ([partition, indexes]) => {
        const own = indexes.map((index) => records[index] as NewRecord)
        let failed: TidemarkError | undefined
        let at = 0
        for (const builder of expectedOffset === undefined ? batchesOf(own, this.#batchBytesMax, recordsMax) : [this.#oneBatchOf(own)]) {
          const count = builder.recordCount
          const entry = { topic: topic.name, topicId: topic.topicId, partition, expectedOffset }
          const written =
            failed ??
            (await appendBatch(this.#context, this.#broker, entry, builder, untilMs - clock.monotonic()).catch((error: unknown) =>
              TidemarkError.from(error),
            ))
          const isError = TidemarkError.is(written)
          indexes.slice(at, at + count).forEach((index, indexInBatch) => {
            results[index] = { partition, offset: isError ? undefined : written + indexInBatch, error: isError ? written : undefined }
          })
          at += count
          if (isError) failed = withOutcome(written, 'failed')
        }
      }),
    )
    return results
  }

  /**
   * Builds one batch from all records of a conditional write, because only a single batch is written atomically. Throws `RECORD_TOO_LARGE`
   * if they do not fit.
   */
  #oneBatchOf(records: readonly NewRecord[]): BatchBuilder {
    const [builder] = batchesOf(records, Number.POSITIVE_INFINITY)
    const { name, config } = this.#topic
    if (builder !== undefined && builder.sizeBytes <= config.maxMessageBytes) return builder
    throw new TidemarkError(
      'RECORD_TOO_LARGE',
      `a conditional write has to fit into one batch: the records take ${builder?.sizeBytes} bytes, and max.message.bytes of ${name} is ${config.maxMessageBytes}`,
      { outcome: 'failed' },
    )
  }

  get #batchBytesMax(): number {
    return Math.min(BATCH_BYTES, this.#topic.config.maxMessageBytes)
  }
}

/** Returns an `append` that also retries `BACKLOG_FULL`, for up to `waitMs` per batch. */
function appendWhenRoom(waitMs: number): typeof append {
  const shouldRetry = ({ code, outcome }: TidemarkError): boolean => code === 'BACKLOG_FULL' && outcome === 'failed'
  return (context, broker, target, builder) => {
    const { clock } = broker.runtime
    const untilMs = clock.monotonic() + waitMs
    const attempt = () => append(context, broker, target, builder, untilMs - clock.monotonic())
    // If the request's signal aborts, the next attempt fails with a definite outcome.
    return withRetries(broker.runtime, untilMs, undefined, attempt, { shouldRetry, ignoresRetryAfter: true })
  }
}

/** Splits records into batches of at most `bytesMax` and `recordsMax`. A larger record gets a batch of its own. */
function* batchesOf(
  records: readonly NewRecord[],
  bytesMax: number,
  recordsMax = Number.POSITIVE_INFINITY,
): Generator<BatchBuilder, void, undefined> {
  let builder = new BatchBuilder()
  for (const { key, value, headers, timestampMs } of records) {
    const isFull = builder.recordCount >= recordsMax || builder.sizeBytes + BatchBuilder.sizeBoundBytes(key, value, headers) > bytesMax
    if (builder.recordCount > 0 && isFull) {
      yield builder
      builder = new BatchBuilder()
    }
    builder.append(key, value, timestampMs, headers)
  }
  if (builder.recordCount > 0) yield builder
}
