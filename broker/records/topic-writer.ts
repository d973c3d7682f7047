/**
 * Writing for clients that know neither partitions nor leaders: picks the partition of each record, builds the batches, and passes them to
 * the nodes that lead.
 *
 * The records of a partition are written in their order. When one of its batches fails, those behind it are not written.
 */
import { checkTimestamp } from '../../log/append-checks.ts'
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { BatchBuilder } from '../../protocol/batch-builder.ts'
import { DELAYED_RECORDS_MAX, type DueTime } from '../../protocol/delays.ts'
import { TidemarkError, withOutcome } from '../../protocol/errors.ts'
import { isInternalTopic } from '../../protocol/internal-topics.ts'
import type { Broker } from '../broker.ts'
import { append } from './append.ts'
import { presentTopic } from './current-topic.ts'
import { ledPartition, partitionOf, refusalOf, type UnplacedRecord } from './new-records.ts'
import { writtenByUs } from './operations/produce.ts'
import type { RequestContext } from '../access/request-context.ts'
import { describeTopics } from '../topics/operations/topics.ts'

/** A batch ends with the record with which it would grow beyond this. */
const BATCH_BYTES = 1024 * 1024

export interface NewRecord extends UnplacedRecord {
  readonly timestampMs: number
  /** Undefined: it is written at once. */
  readonly due?: DueTime | undefined
}

export interface WrittenRecord {
  /** Undefined: the record is delayed, and gets its place when it is due. */
  readonly partition: number | undefined
  /** Undefined with an error, and for a delayed record. */
  readonly offset: number | undefined
  /** When a delayed record is due. */
  readonly deliverAtMs?: number
  /** Its `outcome` says whether the record may have been written all the same. */
  readonly error: TidemarkError | undefined
}

export interface WriteOptions {
  /** How long to retry a batch. */
  readonly retryMs: number
  /** Writes only if the partition ends there. All records are written or none, so they have to fit into one batch of one partition. */
  readonly expectedOffset?: number | undefined
}

export class TopicWriter {
  readonly #context: RequestContext
  readonly #broker: Broker
  readonly #topic: TopicMetadata

  private constructor(context: RequestContext, broker: Broker, topic: TopicMetadata) {
    this.#context = context
    this.#broker = broker
    this.#topic = topic
  }

  /** Makes the topic where nodes do so. Rejects with `UNKNOWN_TOPIC` and the like. */
  static async open(context: RequestContext, broker: Broker, name: string): Promise<TopicWriter> {
    context.access.check('write', 'topic', name)
    if (isInternalTopic(name)) throw writtenByUs(name)
    const asked = { topics: [name], create: [name], all: false, current: false, maxWaitMs: 0, afterVersion: 0 }
    const [described] = (await describeTopics(context, broker, asked)).topics
    if (described?.topic === undefined) throw described?.error ?? new TidemarkError('UNKNOWN_TOPIC')
    return new TopicWriter(context, broker, described.topic)
  }

  /** Why the topic does not take a record; undefined: it does. A record that is refused would take its batch with it. */
  refusalOf(record: NewRecord): TidemarkError | undefined {
    const topic = presentTopic(this.#broker.view.image, this.#topic)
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

  /** Like `refusalOf`, but a partition is unknown only if the controller confirms it. */
  async confirmedRefusalOf(record: NewRecord): Promise<TidemarkError | undefined> {
    await this.#broker.catchUp.knowingPartitions(this.#topic.name, [record])
    return this.refusalOf(record)
  }

  /** One result per record, in order. */
  async write(records: readonly NewRecord[], options: WriteOptions): Promise<WrittenRecord[]> {
    const later = records.filter(({ due }) => due !== undefined)
    if (later.length === 0) return this.#writeNow(records, options)
    if (options.expectedOffset !== undefined)
      throw new TidemarkError('INVALID_REQUEST', 'a delayed record cannot expect an offset', { outcome: 'failed' })
    const kept = await this.#delay(later)
    const written = await this.#writeNow(
      records.filter(({ due }) => due === undefined),
      options,
    )
    const [immediate, delayed] = [written.values(), kept.values()]
    return records.map(({ due }) => (due === undefined ? immediate : delayed).next().value as WrittenRecord)
  }

  /** Has the records kept until they are due. */
  async #delay(records: readonly NewRecord[]): Promise<WrittenRecord[]> {
    const { delayRecords } = await import('../schedules/operations/delayed-records.ts')
    await this.#broker.lazySchedules.load()
    const results: WrittenRecord[] = []
    for (let from = 0; from < records.length; from += DELAYED_RECORDS_MAX) {
      const part = records.slice(from, from + DELAYED_RECORDS_MAX)
      const delayed = part.map(({ due, ...record }) => ({ ...record, due: { atMs: due?.atMs ?? 0 }, originalDelayMs: due?.delayMs }))
      const request = { topic: this.#topic.name, topicId: this.#topic.topicId, producer: undefined, records: delayed }
      const told = await delayRecords(this.#context, this.#broker, request).catch(delayError)
      for (const at of part.keys())
        results.push({
          partition: undefined,
          offset: undefined,
          ...(TidemarkError.is(told) ? { error: told } : { error: undefined, deliverAtMs: told[at] as number }),
        })
    }
    return results
  }

  async #writeNow(records: readonly NewRecord[], options: WriteOptions): Promise<WrittenRecord[]> {
    const results = new Array<WrittenRecord>(records.length)
    const { clock, random } = this.#broker.runtime
    const { expectedOffset } = options
    const untilMs = clock.monotonic() + options.retryMs
    const topic = presentTopic(this.#broker.view.image, this.#topic)
    const keyless = ledPartition(topic, Math.floor(random.float() * Number.MAX_SAFE_INTEGER))
    const byPartition = Map.groupBy(records.keys(), (index) => partitionOf(topic, records[index] as NewRecord, () => keyless))
    if (expectedOffset !== undefined && byPartition.size > 1)
      throw new TidemarkError('INVALID_REQUEST', 'only records of one partition can expect an offset', { outcome: 'failed' })
    await Promise.all(
      [...byPartition].map(async ([partition, indexes]) => {
        const own = indexes.map((index) => records[index] as NewRecord)
        let failed: TidemarkError | undefined
        let at = 0
        for (const builder of expectedOffset === undefined ? batchesOf(own, this.#batchBytesMax) : [this.#oneBatchOf(own)]) {
          const count = builder.recordCount
          const entry = { topic: topic.name, topicId: topic.topicId, partition, expectedOffset }
          const written =
            failed ??
            (await append(this.#context, this.#broker, entry, builder, untilMs - clock.monotonic()).catch((error: unknown) =>
              TidemarkError.from(error),
            ))
          const isError = TidemarkError.is(written)
          indexes.slice(at, at + count).forEach((index, place) => {
            results[index] = { partition, offset: isError ? undefined : written + place, error: isError ? written : undefined }
          })
          at += count
          if (isError) failed = withOutcome(written, 'failed')
        }
      }),
    )
    return results
  }

  /** Only a single batch is written atomically. */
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

/** The router gives an outcome to every error after the records have left this node's checks. */
function delayError(caught: unknown): TidemarkError {
  const error = TidemarkError.from(caught)
  return withOutcome(error, error.outcome ?? 'failed')
}

/** A batch ends before the record with which it would exceed `bytesMax`. */
function* batchesOf(records: readonly NewRecord[], bytesMax: number): Generator<BatchBuilder, void, undefined> {
  let builder = new BatchBuilder()
  for (const { key, value, headers, timestampMs } of records) {
    if (builder.recordCount > 0 && builder.sizeBytes + BatchBuilder.sizeBoundBytes(key, value, headers) > bytesMax) {
      yield builder
      builder = new BatchBuilder()
    }
    builder.append(key, value, timestampMs, headers)
  }
  if (builder.recordCount > 0) yield builder
}
