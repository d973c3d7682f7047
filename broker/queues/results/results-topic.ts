/** Creates, writes and reads the results topic of a queue. Its partitions may be led by any node. */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { topicById } from '../../../controller/metadata/lookup.ts'
import { BatchBuilder, type HeaderEntry } from '../../../protocol/records/batch-builder.ts'
import { BATCH_HEADER_BYTES, readLastOffset } from '../../../protocol/records/batch-header.ts'
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import { utf8Bytes } from '../../../protocol/bytes/buffers.ts'
import { deadLetterTopicOptions } from '../../../protocol/jobs/dead-letters.ts'
import { TidemarkError, withOutcome } from '../../../protocol/errors.ts'
import { RESULT_HEADERS, resultsTopics } from '../../../protocol/jobs/job-results.ts'
import { allOf } from '../../../runtime/concurrently.ts'
import { withNodeStamp, writeOutcomes } from '../../records/append.ts'
import type { LogPositionsDeps } from '../../records/log-positions.ts'
import { logRangeOf, recordPortions } from '../../records/read-batches.ts'
import { batchAt } from '../batch-at.ts'
import { type CompanionTopicDeps, companionTopic } from '../companion-topic.ts'
import type { DeadLettersDeps } from '../dead-letters/writer.ts'
import type { QueueId } from '../state/queue-state.ts'
import { refusalOf } from '../coordinator/write-failures.ts'
import type { StampedBatch } from './pending-step.ts'
import type { JobOutcome, ResultsLocation } from './result-state.ts'

export type ResultsTopicDeps = CompanionTopicDeps & DeadLettersDeps & LogPositionsDeps

/** A lookup reads one batch, so batches are small. A larger result gets a batch of its own. */
const BATCH_BYTES = 64 * 1024

const CONCURRENT_WRITES = 16

/** These override the cluster's defaults, which could make the topic lose or refuse results. */
const CONFIGS = {
  'cleanup.policy': 'delete',
  durability: 'fsync',
  'max.message.bytes': '2MiB',
  'retention.bytes': 'unlimited',
  'retention.ms': '1d',
  // Retention deletes whole segments.
  'segment.ms': '1h',
}

const STORED_STATES = ['completed', 'failed', 'cancelled', 'superseded', 'duplicate'] as const

/** Each batch of a step needs its own producer id, so the number is limited. */
const STEP_BATCHES_MAX = 256

/** Keeps the producer pool from using the ids of a step again. */
const UNUSED_SEQUENCES = new TidemarkError('UNAVAILABLE', 'some batches of results were not written', { outcome: 'indeterminate' })

/** The offset of a batch in the results topic, or the error with which the topic has refused it. Undefined if it needs a new producer id. */
export type BatchResult = number | TidemarkError | undefined

export class ResultsTopic {
  readonly #broker: ResultsTopicDeps

  constructor(broker: ResultsTopicDeps) {
    this.#broker = broker
  }

  /** Finds or creates the results topic of a queue, and chooses the queue's partition in it. */
  async locate(source: TopicMetadata, { group, partition }: QueueId): Promise<Pick<ResultsLocation, 'topicId' | 'partition'>> {
    const options = deadLetterTopicOptions(source)
    const configs = { ...options.configs, ...CONFIGS }
    const { topicId, partitions } = await companionTopic(this.#broker, resultsTopics(source.name, group), { ...options, configs })
    return { topicId, partition: partition % partitions.length }
  }

  /** Divides the first outcomes into batches. Those for which `isAlone` is true get a batch of their own. */
  plan(
    { topicId }: ResultsLocation,
    queueId: QueueId,
    outcomes: readonly JobOutcome[],
    isAlone: (offset: number) => boolean,
  ): JobOutcome[][] {
    const bytesMax = Math.min(BATCH_BYTES, topicById(this.#broker.view.image, topicId)?.config.maxMessageBytes ?? BATCH_BYTES)
    const batches: JobOutcome[][] = []
    let freeBytes = 0
    for (const outcome of outcomes) {
      const { offset, result } = outcome
      const bytes = isAlone(offset) ? bytesMax : BatchBuilder.sizeBoundBytes(utf8Bytes(keyOf(queueId, offset)), result, headersOf(outcome))
      if (bytes > freeBytes) {
        if (batches.length === STEP_BATCHES_MAX) break
        batches.push([])
        freeBytes = bytesMax - BATCH_HEADER_BYTES
      }
      batches.at(-1)?.push(outcome)
      freeBytes -= bytes
    }
    return batches
  }

  /**
   * Gives each batch a producer id and sequence, which nothing else uses until `run` ends. `run` resolves with whether all batches were
   * written. Otherwise the ids are never used again, because they may be stored in a pending step.
   */
  async withStamps(
    location: ResultsLocation,
    planned: readonly (readonly JobOutcome[])[],
    run: (batches: readonly StampedBatch[]) => Promise<boolean>,
  ): Promise<void> {
    const stampNext = async (batches: readonly StampedBatch[]): Promise<void> => {
      const members = planned[batches.length]
      if (members !== undefined)
        return withNodeStamp(this.#broker, location, members.length, ({ id: producerId, baseSequence }) =>
          stampNext([...batches, { producerId, baseSequence, members }]),
        )
      const isWritten = await run(batches).catch((error: unknown) => {
        throw withOutcome(TidemarkError.from(error), 'indeterminate')
      })
      if (!isWritten) throw UNUSED_SEQUENCES
    }
    await stampNext([]).catch((error: unknown) => {
      if (error !== UNUSED_SEQUENCES) throw error
    })
  }

  /** Appends `CONCURRENT_WRITES` batches at a time. Rejects only after the appends in flight have ended. */
  async write({ topicId, partition }: ResultsLocation, queueId: QueueId, batches: readonly StampedBatch[]): Promise<BatchResult[]> {
    const { view, time } = this.#broker
    const topic = view.image.topicNamesById.get(topicId) ?? ''
    const append = ({ producerId: id, baseSequence, members }: StampedBatch): Promise<BatchResult> => {
      const [builder, nowMs] = [new BatchBuilder(), time.atMost()]
      for (const outcome of members) builder.append(utf8Bytes(keyOf(queueId, outcome.offset)), outcome.result, nowMs, headersOf(outcome))
      const batch = builder.buildSync('none', { id, epoch: 0, baseSequence })
      return writeOutcomes(this.#broker, 'job results', { topic, topicId, partition, batch }).catch((error: unknown) =>
        TidemarkError.from(error).code === 'OUT_OF_ORDER_SEQUENCE' ? undefined : refusalOf(error),
      )
    }
    const results: BatchResult[] = []
    for (let at = 0; at < batches.length; at += CONCURRENT_WRITES) {
      const appends = batches.slice(at, at + CONCURRENT_WRITES).map(append)
      await allOf(appends)
      results.push(...(await Promise.all(appends)))
    }
    return results
  }

  /** Yields each job's offset and outcome, in the order of their positions. The outcome is undefined if its record has been deleted. */
  async *read(
    location: ResultsLocation,
    queueId: QueueId,
    offsetsByPosition: ReadonlyMap<number, number>,
  ): AsyncGenerator<readonly [offset: number, outcome: JobOutcome | undefined]> {
    const topic = topicById(this.#broker.view.image, location.topicId)
    const selection = { offsets: new Set(offsetsByPosition.keys()) }
    const found = new Map<number, JobOutcome | undefined>()
    let readUpTo = 0
    for (const [position, offset] of [...offsetsByPosition].sort(([a], [b]) => a - b)) {
      const batch = topic && position >= readUpTo ? await batchAt(this.#broker, topic, location.partition, position) : undefined
      if (batch !== undefined) {
        readUpTo = readLastOffset(batch) + 1
        for await (const records of recordPortions(this.#broker.readMemory, batch, { ...selection, from: position, upTo: readUpTo }))
          for (const record of records) found.set(record.offset, outcomeOf(record, queueId, offsetsByPosition.get(record.offset) as number))
      }
      yield [offset, found.get(position)]
    }
  }

  /** The log start offset of the queue's partition. Infinite if the topic has been deleted. */
  async startOf({ topicId, partition }: ResultsLocation): Promise<number> {
    const topic = await this.nameOf(topicId)
    return topic === undefined ? Number.POSITIVE_INFINITY : (await logRangeOf(this.#broker, { topic, partition })).logStartOffset
  }

  /** Undefined if the topic has been deleted. Another coordinator may have created it, so this node's metadata may need to catch up. */
  async nameOf(topicId: string): Promise<string | undefined> {
    const { view, catchUp } = this.#broker
    if (topicId !== '' && !view.image.topicNamesById.has(topicId)) await catchUp.requireSync()
    return view.image.topicNamesById.get(topicId)
  }
}

function keyOf({ partition }: QueueId, offset: number): string {
  return `${partition}-${offset}`
}

function headersOf({ state, attempts, finishedMs, reason, token, stack, retryInfo }: JobOutcome): HeaderEntry[] {
  const headers: HeaderEntry[] = [
    [RESULT_HEADERS.state, utf8Bytes(state)],
    [RESULT_HEADERS.attempts, utf8Bytes(String(attempts))],
    [RESULT_HEADERS.finished, utf8Bytes(String(finishedMs))],
  ]
  if (reason !== '') headers.push([RESULT_HEADERS.reason, utf8Bytes(reason)])
  if (token !== undefined) headers.push([RESULT_HEADERS.token, utf8Bytes(token)])
  if (stack !== undefined) headers.push([RESULT_HEADERS.stack, utf8Bytes(stack)])
  if (retryInfo !== undefined) headers.push([RESULT_HEADERS.retryInfo, utf8Bytes(retryInfo)])
  return headers
}

/** Returns undefined for the record of another job, which can be at this position if the results topic has lost records. */
function outcomeOf({ key, value, headers }: RecordView, queueId: QueueId, offset: number): JobOutcome | undefined {
  const text = (wanted: string): string => headers.find(([name]) => name === wanted)?.[1]?.toString() ?? ''
  const state = STORED_STATES.find((name) => name === text(RESULT_HEADERS.state))
  if (state === undefined || key?.toString() !== keyOf(queueId, offset)) return undefined
  const [attempts, finishedMs] = [Number(text(RESULT_HEADERS.attempts)), Number(text(RESULT_HEADERS.finished))]
  return {
    offset,
    state,
    attempts,
    finishedMs,
    result: value,
    reason: text(RESULT_HEADERS.reason),
    token: text(RESULT_HEADERS.token) || undefined,
    stack: text(RESULT_HEADERS.stack) || undefined,
    retryInfo: text(RESULT_HEADERS.retryInfo) || undefined,
  }
}
