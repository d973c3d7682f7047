/** Writes a transaction that fits into one batch of one partition as an ordinary idempotent send. A batch is atomic without a coordinator. */
import { BATCH_HEADER_BYTES } from '../../protocol/records/batch-header.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { partitionForKey } from '../../protocol/records/partitioner.ts'
import { untilAborted } from '../../protocol/retry.ts'
import type { ClusterClient, TopicInfo } from '../cluster-client.ts'
import { Pipeline } from '../producer/pipeline.ts'
import type { ProduceStreams } from '../producer/produce-streams.ts'
import type { EncodedRecord } from '../producer/record-encoding.ts'
import { SendGroup } from '../producer/send-group.ts'
import type { ProducerSettings } from '../producer/settings.ts'

/** The maximum number of distinct settings with a pipeline. Transactions with further settings use the coordinator. */
const PIPELINES_MAX = 16

export class SingleBatchWriter {
  readonly #client: ClusterClient
  readonly #streams: ProduceStreams
  /** Concurrent transactions with the same settings share batches, as the sends of a producer do. */
  readonly #pipelines = new Map<string, Pipeline>()

  constructor(client: ClusterClient, streams: ProduceStreams) {
    this.#client = client
    this.#streams = streams
  }

  /** Resolves with true when the records are acknowledged. Resolves with false if nothing was written, and they need a coordinator. */
  async write(topic: string, records: readonly EncodedRecord[], settings: ProducerSettings, signal: AbortSignal): Promise<boolean> {
    if (records.some(({ due }) => due !== undefined)) return false
    const pipeline = this.#pipelineFor(settings)
    if (pipeline === undefined) return false
    const group = new SendGroup(records.length, false)
    const info = this.#client.lastKnownTopic(topic) ?? (await untilAborted(this.#client.refresh(topic, true), signal))
    // A batch may wait a long time for a full partition, and could not be recalled if the transaction timed out meanwhile.
    if (info.batchRecordsMax !== undefined) return false
    if (records.length === 1) pipeline.submit(topic, records, group, signal)
    else if (signal.aborted || !appendTogether(pipeline, info, records, group, settings)) return false
    group.listenTo(signal)
    try {
      await group.promise
      return true
    } catch (error) {
      // The topic was recreated with another partition count, so the records may now belong to several partitions.
      if (TidemarkError.is(error) && error.code === 'UNKNOWN_TOPIC_ID' && error.outcome === 'failed') return false
      throw error
    }
  }

  close(error: TidemarkError): void {
    for (const pipeline of this.#pipelines.values()) pipeline.close(error)
  }

  #pipelineFor(settings: ProducerSettings): Pipeline | undefined {
    const key = `${settings.compression} ${settings.deliveryTimeoutMs}`
    let pipeline = this.#pipelines.get(key)
    if (pipeline === undefined && this.#pipelines.size < PIPELINES_MAX) {
      // Every record has a send that reports its failure, so none is reported as lost.
      pipeline = new Pipeline(this.#client, settings, () => {}, { streams: this.#streams })
      this.#pipelines.set(key, pipeline)
    }
    return pipeline
  }
}

/** Appends all records to one batch. Returns false, and appends none, if that is not possible right now. */
function appendTogether(
  { accumulator, blocked }: Pipeline,
  info: TopicInfo,
  records: readonly EncodedRecord[],
  group: SendGroup,
  { batchBytes }: ProducerSettings,
): boolean {
  const limitBytes = Math.min(batchBytes, info.maxMessageBytes)
  const bytes = records.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0)
  if (BATCH_HEADER_BYTES + bytes > limitBytes || blocked.mustWait(info.name)) return false
  const deciding = decidingRecord(info, records)
  if (deciding === undefined || accumulator.validate(info, deciding) !== undefined || !accumulator.buffer.tryTake(bytes)) return false
  const queue = accumulator.queueFor(info, deciding)
  if (queue.open !== undefined && queue.open.builder.sizeBytes + bytes > limitBytes) queue.closeOpen()
  for (const [index, record] of records.entries()) accumulator.appendTo(info, queue, { record, group, index })
  if (queue.open !== undefined) queue.open.isIndivisible = true
  return true
}

/**
 * Returns a record whose partition suits all the records, or undefined if they belong to several partitions. A record without a key or an
 * explicit partition can go anywhere.
 */
function decidingRecord({ partitioner, partitions }: TopicInfo, records: readonly EncodedRecord[]): EncodedRecord | undefined {
  let deciding = records[0]
  let common: number | undefined
  for (const record of records) {
    const partition = record.partition ?? (record.key === null ? undefined : partitionForKey(partitioner, record.key, partitions.length))
    if (partition === undefined) continue
    if (common !== undefined && partition !== common) return undefined
    common = partition
    deciding = record
  }
  return deciding
}
