/**
 * Produce. Batches stay the slices of the frame that they came in.
 *
 * Kafka has no answer that says "not now": a request for which there is no room waits, and with it the connection, until there is or
 * until its time is up.
 */
import { BATCH_HEADER_BYTES, codecOf, isChecksumValid, readAttributes, readBatchSize } from '../../../../protocol/batch-header.ts'
import { codecNumber } from '../../../../protocol/compression.ts'
import { ERRORS, TidemarkError } from '../../../../protocol/errors.ts'
import { isInternalTopic } from '../../../../protocol/internal-topics.ts'
import { type RecordSelector, scanBatch } from '../../../../protocol/record-scanner.ts'
import { isCompacted } from '../../../../protocol/topic-config.ts'
import { createDeferred, type Deferred } from '../../../../runtime/deferred.ts'
import type { ByteBudget } from '../../../limits/backpressure.ts'
import { FirstBatches } from '../../../records/first-batches.ts'
import {
  type Acks,
  PRODUCE_TIMEOUT_DEFAULT_MS,
  produce,
  type ProducePartition,
  type ProduceResult,
} from '../../../records/operations/produce.ts'
import type { RequestContext } from '../../../access/request-context.ts'
import type { Call, Pending } from '../connection.ts'
import { KAFKA_CODE, kafkaCodeOf } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { PRODUCE } from '../schemas/data.ts'
import { endpointsOf, leaderOf } from './nodes.ts'

type Request = Message<typeof PRODUCE.request>
type Response = Draft<typeof PRODUCE.response>

const ACKS: ReadonlyMap<number, Acks> = new Map([
  [-1, 'all'],
  [0, 'none'],
  [1, 'leader'],
])

const NO_BATCH = Buffer.alloc(0)

/** The first version whose clients may use zstd. */
const KNOWS_ZSTD = 7

function isZstd({ batch }: ProducePartition): boolean {
  return batch.length >= BATCH_HEADER_BYTES && codecOf(readAttributes(batch)) === codecNumber('zstd')
}

/** A Kafka connection has one context. */
const firstBatchesByConnection = new WeakMap<RequestContext, FirstBatches>()

function firstBatchesOf({ broker, context }: Call): FirstBatches {
  const firstBatches = firstBatchesByConnection.get(context) ?? new FirstBatches(broker.runtime.clock)
  firstBatchesByConnection.set(context, firstBatches)
  return firstBatches
}

export function handleProduce(call: Call, request: Request): Pending<Response> {
  const firstBatches = firstBatchesOf(call)
  const partitions = request.topicData.flatMap(({ name, partitionData }) =>
    partitionData.map(({ index, records }): ProducePartition => {
      return { topic: name, topicId: undefined, partition: index, leaderEpoch: undefined, batch: ownBuffer(records ?? NO_BATCH) }
    }),
  )
  const response = createDeferred<Response | undefined>()
  const begun = createDeferred<void>()
  const answer = (results: readonly ProduceResult[]): void => {
    const throttleTimeMs = call.throttle('producer_byte_rate')
    if (request.acks === 0) settleUnasked(response, results)
    else if (!results.some(isRecordWrong)) response.resolve({ throttleTimeMs, ...responseOf(call, request, partitions, results) })
    else
      void Promise.all(partitions.map((entry, at) => wrongRecords(call, entry, results[at] as ProduceResult).catch(() => []))).then(
        (wrong) => response.resolve({ throttleTimeMs, ...responseOf(call, request, partitions, results, wrong) }),
      )
  }
  const refuse = (error: unknown): void => {
    const known = TidemarkError.from(error)
    for (const entry of partitions) firstBatches.refused(entry)
    answer(partitions.map((entry) => ({ ...NOT_APPENDED, topic: entry.topic, partition: entry.partition, error: known })))
  }
  const begin = (): void => {
    try {
      const { acks, timeoutMs } = checked(request)
      if (call.version < KNOWS_ZSTD && partitions.some(isZstd))
        throw new TidemarkError('UNSUPPORTED_COMPRESSION', 'clients of this version cannot read zstd', { outcome: 'failed' })
      produce(call.context, call.broker, { acks, timeoutMs, partitions, hasWaited: true, allowsAnyTimeUnit: true, firstBatches }, answer)
    } catch (error) {
      refuse(error)
    }
    begun.resolve()
  }
  const late = (error: TidemarkError): void => {
    refuse(error)
    begun.resolve()
  }
  const cancel = whenRoom(call, partitions, timeoutOf(request), begin, late)
  return { response: response.promise, begun: begun.promise, cancel }
}

const NOT_APPENDED = { baseOffset: -1, logStartOffset: -1, logAppendTimeMs: -1, partitionCount: 0, notWritten: true } as const

/** To Kafka 0 means not to wait for other nodes. Here an acknowledgement waits for the disk too: to give up at once would serve nobody. */
function timeoutOf({ timeoutMs }: Request): number {
  return timeoutMs > 0 ? timeoutMs : PRODUCE_TIMEOUT_DEFAULT_MS
}

function checked(request: Request): { readonly acks: Acks; readonly timeoutMs: number } {
  const { acks, transactionalId } = request
  const name = ACKS.get(acks)
  if (name === undefined) throw new TidemarkError('INVALID_ACKS', `acks is ${acks}, expected -1, 0 or 1`, { outcome: 'failed' })
  if (transactionalId !== null) throw new TidemarkError('INVALID_REQUEST', 'there are no transactions yet', { outcome: 'failed' })
  return { acks: name, timeoutMs: timeoutOf(request) }
}

/** The log keeps what it is given for a while, and with a slice all that it was cut from. */
function ownBuffer(batch: Buffer): Buffer {
  if (batch.length * 2 >= batch.buffer.byteLength) return batch
  const own = Buffer.allocUnsafeSlow(batch.length)
  batch.copy(own)
  return own
}

/** Who wants no answer learns of an error by the end of the connection. */
function settleUnasked(response: Deferred<Response | undefined>, results: readonly ProduceResult[]): void {
  const failed = results.find(({ error }) => error !== undefined)?.error
  if (failed === undefined) response.resolve(undefined)
  else response.reject(failed)
}

/**
 * Calls `begin` once all budgets have room for the batches, now if they do, or `late` with the reason when that takes longer than
 * `timeoutMs`. Returns how to wait no longer.
 */
function whenRoom(
  call: Call,
  partitions: readonly ProducePartition[],
  timeoutMs: number,
  begin: () => void,
  late: (error: TidemarkError) => void,
): () => void {
  const full = (): Wanted | undefined => wantedRoom(call, partitions).find(({ budget, bytes }) => !budget.fits(bytes))
  const first = full()
  if (first === undefined) {
    begin()
    return () => {}
  }
  let stopWaiting = (): void => {}
  const timer = call.broker.runtime.timers.after(timeoutMs, () => {
    stopWaiting()
    late(new TidemarkError('REQUEST_TIMED_OUT', `there was no room for the batches within ${timeoutMs} ms`, { outcome: 'failed' }))
  })
  const wait = ({ budget, bytes }: Wanted): void => {
    stopWaiting = budget.whenRoom(bytes, () => {
      const next = full()
      if (next !== undefined) {
        wait(next)
        return
      }
      timer.cancel()
      begin()
    })
  }
  wait(first)
  return () => {
    timer.cancel()
    stopWaiting()
  }
}

interface Wanted {
  readonly budget: ByteBudget
  readonly bytes: number
}

function wantedRoom({ broker, context }: Call, partitions: readonly ProducePartition[]): Wanted[] {
  const bytes = partitions.reduce((sum, { batch }) => sum + batch.length, 0)
  const ofPartitions = partitions.flatMap(({ topic, partition, batch }) => {
    try {
      return [{ budget: broker.partitions.find(topic, partition, undefined).budget, bytes: batch.length }]
    } catch {
      // What is wrong with it the operation says.
      return []
    }
  })
  return [{ budget: broker.produceBudget, bytes }, { budget: context.budget, bytes }, ...ofPartitions]
}

/** `wrong`: which records of each partition are at fault, where that is known. */
function responseOf(
  call: Call,
  request: Request,
  partitions: readonly ProducePartition[],
  results: readonly ProduceResult[],
  wrong: readonly (readonly RecordError[])[] = [],
): Response {
  let at = 0
  return {
    responses: request.topicData.map(({ name, partitionData }) => ({
      name,
      partitionResponses: partitionData.map(() => {
        const recordErrors = wrong[at] ?? []
        return { ...partitionResponse(partitions[at] as ProducePartition, results[at++] as ProduceResult), recordErrors }
      }),
    })),
    nodeEndpoints: endpointsOf(
      call,
      results.map(({ error }) => error),
    ),
  }
}

function partitionResponse(
  { topic, partition: index, batch }: ProducePartition,
  { error, baseOffset, logStartOffset, logAppendTimeMs }: ProduceResult,
): PartitionResponse {
  if (error === undefined)
    return { index, errorCode: KAFKA_CODE.none, baseOffset, logStartOffset, logAppendTimeMs: logAppendTimeMs === 0 ? -1 : logAppendTimeMs }
  return {
    index,
    errorCode: codeFor(error, topic, batch),
    baseOffset: -1,
    errorMessage: error.message,
    currentLeader: leaderOf(error),
  }
}

function isRecordWrong({ error }: ProduceResult): boolean {
  return error?.code === 'INVALID_RECORD'
}

/** A compressed batch can hold millions of invalid records. The client fails the records that are not listed with the error of the batch. */
const RECORD_ERRORS_MAX = 10_000

/** A compacted topic refuses a batch for its records without a key. Clients tell those who sent the others that these were not at fault. */
async function wrongRecords(
  { broker }: Call,
  { topic, partition, batch }: ProducePartition,
  result: ProduceResult,
): Promise<RecordError[]> {
  if (!isRecordWrong(result) || !isCompacted(broker.partitions.find(topic, partition, undefined).config)) return []
  const errors: RecordError[] = []
  let batchIndex = 0
  const selector: RecordSelector = {
    select: () => (errors.length < RECORD_ERRORS_MAX ? 'take' : 'stop'),
    accept: ({ key }) => {
      if (key === null) errors.push({ batchIndex, batchIndexErrorMessage: 'it has no key, and the topic is compacted' })
      batchIndex++
    },
  }
  await scanBatch(batch, selector, broker.readMemory.scannerOptions)
  return errors
}

/** What was damaged on the way a producer sends again; a batch that was made wrongly it gives up. */
function codeFor(error: TidemarkError, topic: string, batch: Buffer): number {
  if (error.code === 'INVALID_REQUEST' && isInternalTopic(topic)) return KAFKA_CODE.invalidTopic
  return error.code === 'CORRUPT_BATCH' && !isDamaged(batch) ? ERRORS.INVALID_RECORD.number : kafkaCodeOf(error)
}

function isDamaged(batch: Buffer): boolean {
  return batch.length >= BATCH_HEADER_BYTES && readBatchSize(batch) === batch.length && !isChecksumValid(batch)
}

type PartitionResponse = Response['responses'][number]['partitionResponses'][number]
type RecordError = NonNullable<PartitionResponse['recordErrors']>[number]
