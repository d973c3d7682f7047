/**
 * Handles Produce requests. Batches are passed to the produce operation as slices of the request frame.
 *
 * The Kafka protocol has no backpressure error. A request that exceeds a memory budget therefore waits, and blocks its connection, until
 * memory is available or the request times out. So does a batch that opens a transaction in its partition, until the transaction coordinator
 * has confirmed it.
 */
import {
  BATCH_HEADER_BYTES,
  codecOf,
  isChecksumValid,
  isTransactionalBatch,
  readAttributes,
  readBatchSize,
} from '../../../../protocol/records/batch-header.ts'
import { codecNumber } from '../../../../protocol/compression/compression.ts'
import { ERRORS, TidemarkError } from '../../../../protocol/errors.ts'
import { isInternalTopic } from '../../../../protocol/naming/internal-topics.ts'
import { type RecordSelector, scanBatch } from '../../../../protocol/records/record-scanner.ts'
import { isCompacted } from '../../../../protocol/settings/topic-config.ts'
import type { Timer } from '../../../../runtime/runtime.ts'
import type { RequestContext } from '../../../access/request-context.ts'
import type { ByteBudget } from '../../../limits/backpressure.ts'
import { FirstBatches } from '../../../records/first-batches.ts'
import {
  type Acks,
  PRODUCE_TIMEOUT_DEFAULT_MS,
  type ProducePartition,
  type ProduceResult,
  produce,
} from '../../../records/operations/produce.ts'
import type { KafkaCall, PendingResponse } from '../call.ts'
import { KAFKA_CODE, kafkaCodeOf } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { PRODUCE } from '../schemas/data.ts'
import { BacklogHold, HOLD_POLL_MS } from '../../../backlogs/operations/backlog-hold.ts'
import { endpointsOf, leaderOf } from './nodes.ts'
import { registerProduce } from './transactions.ts'

type Request = Message<typeof PRODUCE.request>
type Response = Draft<typeof PRODUCE.response>

const ACKS: ReadonlyMap<number, Acks> = new Map([
  [-1, 'all'],
  [0, 'none'],
  [1, 'leader'],
])

const NO_BATCH = Buffer.alloc(0)

/** The first version whose clients may use zstd. */
const ZSTD_SINCE = 7

function isZstd({ batch }: ProducePartition): boolean {
  return batch.length >= BATCH_HEADER_BYTES && codecOf(readAttributes(batch)) === codecNumber('zstd')
}

/** Keyed by the request context, of which a Kafka connection has exactly one. */
const firstBatchesByConnection = new WeakMap<RequestContext, FirstBatches>()

function firstBatchesOf({ broker, context }: KafkaCall): FirstBatches {
  const firstBatches = firstBatchesByConnection.get(context) ?? new FirstBatches(broker.runtime.clock)
  firstBatchesByConnection.set(context, firstBatches)
  return firstBatches
}

export function handleProduce(call: KafkaCall, request: Request): PendingResponse<Response> {
  const firstBatches = firstBatchesOf(call)
  const partitions = request.topicData.flatMap(({ name, partitionData }) =>
    partitionData.map(({ index, records }): ProducePartition => {
      return { topic: name, topicId: undefined, partition: index, leaderEpoch: undefined, batch: records ?? NO_BATCH }
    }),
  )
  const response = Promise.withResolvers<Response | undefined>()
  const started = Promise.withResolvers<void>()
  const respond = (results: readonly ProduceResult[]): void => {
    const throttleTimeMs = call.throttle('producer_byte_rate')
    if (request.acks === 0) completeWithoutResponse(response, results)
    else if (!results.some(hasInvalidRecord)) response.resolve({ throttleTimeMs, ...responseOf(call, request, partitions, results) })
    else
      void Promise.all(partitions.map((entry, at) => recordErrorsOf(call, entry, results[at] as ProduceResult).catch(() => []))).then(
        (invalidRecords) => response.resolve({ throttleTimeMs, ...responseOf(call, request, partitions, results, invalidRecords) }),
      )
  }
  const reject = (error: unknown, errorCode?: number): void => {
    const refusal = { ...NOT_APPENDED, error: TidemarkError.from(error), errorCode }
    for (const entry of partitions) firstBatches.refused(entry)
    respond(partitions.map((entry) => ({ ...refusal, topic: entry.topic, partition: entry.partition })))
    started.resolve()
  }
  const start = (entries: readonly ProducePartition[]): void => {
    try {
      const { acks, timeoutMs } = checked(request)
      if (call.version < ZSTD_SINCE && partitions.some(isZstd))
        throw new TidemarkError('UNSUPPORTED_COMPRESSION', 'zstd requires Produce version 7 or later', { outcome: 'failed' })
      produce(
        call.context,
        call.broker,
        {
          acks,
          timeoutMs,
          partitions: entries,
          hasWaited: true,
          allowsAnyTimeUnit: true,
          firstBatches,
          needsRegistration: true,
          releasesMessage: true,
        },
        respond,
      )
    } catch (error) {
      reject(error)
    }
    started.resolve()
  }
  const admit = (entries: readonly ProducePartition[]): (() => void) => whenAdmitted(call, request, entries, () => start(entries), reject)
  const cancel = partitions.some(isInTransaction) ? whenRegistered(call, request, partitions, admit, reject) : admit(partitions)
  return { response: response.promise, started: started.promise, cancel }
}

/** `errorCode` overrides the Kafka code of the error. */
type Result = ProduceResult & { readonly errorCode?: number | undefined }

function isInTransaction({ batch }: ProducePartition): boolean {
  return isTransactionalBatch(batch)
}

/** Calls `admit` once the batches may join their transaction, or else `reject`. Like `admit`, returns a function that cancels the wait. */
function whenRegistered(
  call: KafkaCall,
  { transactionalId }: Request,
  partitions: readonly ProducePartition[],
  admit: (entries: readonly ProducePartition[]) => () => void,
  reject: (error: unknown, errorCode?: number) => void,
): () => void {
  let cancel = (): void => {}
  const register = async (): Promise<void> => {
    if (transactionalId === null)
      throw new TidemarkError('TRANSACTIONAL_ID_AUTHORIZATION_FAILED', 'a transactional batch needs a transactional id in its request')
    const registered = await registerProduce(call, transactionalId, partitions)
    if ('error' in registered) reject(registered.error, registered.errorCode)
    else if (call.context.signal.aborted) reject(new TidemarkError('CANCELLED', 'the connection has closed'))
    else cancel = admit(registered)
  }
  register().catch(reject)
  return () => cancel()
}

const NOT_APPENDED = { baseOffset: -1, logStartOffset: -1, logAppendTimeMs: -1, partitionCount: 0, notWritten: true } as const

/**
 * Returns the timeout of a produce request, or the default if it is 0. In Kafka, 0 means not waiting for replication. Here an
 * acknowledgement also waits for the disk, so a timeout of 0 would fail the request at once.
 */
function timeoutOf({ timeoutMs }: Request): number {
  return timeoutMs > 0 ? timeoutMs : PRODUCE_TIMEOUT_DEFAULT_MS
}

function checked(request: Request): { readonly acks: Acks; readonly timeoutMs: number } {
  const { acks } = request
  const name = ACKS.get(acks)
  if (name === undefined) throw new TidemarkError('INVALID_ACKS', `acks is ${acks}, expected -1, 0 or 1`, { outcome: 'failed' })
  return { acks: name, timeoutMs: timeoutOf(request) }
}

/** Completes a request with acks=0. It has no response, so an error is signalled by closing the connection. */
function completeWithoutResponse(response: PromiseWithResolvers<Response | undefined>, results: readonly ProduceResult[]): void {
  const failed = results.find(({ error }) => error !== undefined)?.error
  if (failed === undefined) response.resolve(undefined)
  else response.reject(failed)
}

/** kafkajs is recognized by what it lacks: this Produce version, and a software name in ApiVersions. */
const RETRIES_SAFELY_SINCE = 8

/** Like `whenMemoryAvailable`, but also waits for room in the partitions if the request must be held: see `BacklogHold`. */
function whenAdmitted(
  call: KafkaCall,
  request: Request,
  entries: readonly ProducePartition[],
  start: () => void,
  reject: (error: unknown, errorCode?: number) => void,
): () => void {
  const timeoutMs = timeoutOf(request)
  const retriesSafely = call.version >= RETRIES_SAFELY_SINCE || call.client.softwareName !== ''
  const hold =
    request.acks !== 0 && retriesSafely
      ? undefined
      : BacklogHold.of(call.context, call.broker, entries, { timeoutMs, validatesFirst: !retriesSafely })
  if (hold === undefined) return whenMemoryAvailable(call, entries, timeoutMs, start, reject)
  let timer: Timer | undefined
  const decide = (): void => {
    const queued = call.client.waitingApi()
    const decision = hold.check(entries, queued === undefined ? undefined : { isProduce: queued === 'Produce' })
    if (decision === 'append') start()
    else if (decision === 'hold') timer = call.broker.runtime.timers.after(HOLD_POLL_MS, () => (stopWaiting = attempt()))
    else if (decision.code === 'INVALID_RECORD') reject(decision)
    else {
      if (decision.code !== 'REGISTRY_UNAVAILABLE') call.broker.counters.backlogRefusedCount += entries.length
      reject(decision, KAFKA_CODE.policyViolation)
    }
  }
  const attempt = (): (() => void) => whenMemoryAvailable(call, entries, timeoutMs, decide, reject)
  let stopWaiting = attempt()
  return () => {
    timer?.cancel()
    stopWaiting()
  }
}

/**
 * Calls `start` as soon as the batches fit in all memory budgets, synchronously if they already do. Calls `onTimeout` instead after
 * `timeoutMs`. Returns a function that cancels the wait.
 */
function whenMemoryAvailable(
  call: KafkaCall,
  partitions: readonly ProducePartition[],
  timeoutMs: number,
  start: () => void,
  onTimeout: (error: TidemarkError) => void,
): () => void {
  const exhaustedBudget = (): BudgetDemand | undefined => budgetDemands(call, partitions).find(({ budget, bytes }) => !budget.fits(bytes))
  const first = exhaustedBudget()
  if (first === undefined) {
    start()
    return () => {}
  }
  let stopWaiting = (): void => {}
  const timer = call.broker.runtime.timers.after(timeoutMs, () => {
    stopWaiting()
    onTimeout(
      new TidemarkError('REQUEST_TIMED_OUT', `timed out after ${timeoutMs} ms waiting for memory for the batches`, { outcome: 'failed' }),
    )
  })
  const wait = ({ budget, bytes }: BudgetDemand): void => {
    stopWaiting = budget.whenRoom(bytes, () => {
      const next = exhaustedBudget()
      if (next !== undefined) {
        wait(next)
        return
      }
      timer.cancel()
      start()
    })
  }
  wait(first)
  return () => {
    timer.cancel()
    stopWaiting()
  }
}

interface BudgetDemand {
  readonly budget: ByteBudget
  readonly bytes: number
}

function budgetDemands({ broker, context }: KafkaCall, partitions: readonly ProducePartition[]): BudgetDemand[] {
  const bytes = partitions.reduce((sum, { batch }) => sum + batch.length, 0)
  const ofPartitions = partitions.flatMap(({ topic, partition, batch }) => {
    try {
      return [{ budget: broker.partitions.find(topic, partition, undefined).budget, bytes: batch.length }]
    } catch {
      // The partition is not available on this node, so it needs no memory. `produce` reports the error later.
      return []
    }
  })
  return [{ budget: broker.produceBudget, bytes }, { budget: context.budget, bytes }, ...ofPartitions]
}

/** Builds the Produce response. `invalidRecords` lists the invalid records of each partition, where they are known. */
function responseOf(
  call: KafkaCall,
  request: Request,
  partitions: readonly ProducePartition[],
  results: readonly ProduceResult[],
  invalidRecords: readonly (readonly RecordError[])[] = [],
): Response {
  let at = 0
  return {
    responses: request.topicData.map(({ name, partitionData }) => ({
      name,
      partitionResponses: partitionData.map(() => {
        const recordErrors = invalidRecords[at] ?? []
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
  { error, errorCode, baseOffset, logStartOffset, logAppendTimeMs }: Result,
): PartitionResponse {
  if (error === undefined)
    return { index, errorCode: KAFKA_CODE.none, baseOffset, logStartOffset, logAppendTimeMs: logAppendTimeMs === 0 ? -1 : logAppendTimeMs }
  return {
    index,
    errorCode: errorCode ?? codeFor(error, topic, batch),
    baseOffset: -1,
    errorMessage: error.message,
    currentLeader: leaderOf(error),
  }
}

function hasInvalidRecord({ error }: ProduceResult): boolean {
  return error?.code === 'INVALID_RECORD'
}

/**
 * The maximum number of invalid records listed per batch, because a compressed batch can hold millions. The client fails the unlisted
 * records with the batch's error.
 */
const RECORD_ERRORS_MAX = 10_000

/**
 * Lists the records that lack the required schema, or a key in a compacted topic. Clients use the list to distinguish them from the valid
 * records.
 */
async function recordErrorsOf(
  { broker }: KafkaCall,
  { topic, partition, batch }: ProducePartition,
  result: ProduceResult,
): Promise<RecordError[]> {
  if (result.invalidRecords !== undefined)
    return result.invalidRecords.map(({ index, reason }) => ({ batchIndex: index, batchIndexErrorMessage: reason }))
  if (!hasInvalidRecord(result) || !isCompacted(broker.partitions.find(topic, partition, undefined).config)) return []
  const errors: RecordError[] = []
  let batchIndex = 0
  const selector: RecordSelector = {
    select: () => (errors.length < RECORD_ERRORS_MAX ? 'take' : 'stop'),
    accept: ({ key }) => {
      if (key === null) errors.push({ batchIndex, batchIndexErrorMessage: 'the record has no key, and the topic is compacted' })
      batchIndex++
    },
  }
  await scanBatch(batch, selector, broker.readMemory.scannerOptions)
  return errors
}

/**
 * Returns the Kafka error code for a rejected batch. Producers retry CORRUPT_MESSAGE, so that code is used only for a checksum mismatch. A
 * malformed batch gets the fatal INVALID_RECORD.
 */
function codeFor(error: TidemarkError, topic: string, batch: Buffer): number {
  if (error.code === 'INVALID_REQUEST' && isInternalTopic(topic)) return KAFKA_CODE.invalidTopic
  // Producers that use the classic transaction protocol do not retry CONCURRENT_TRANSACTIONS here.
  if (error.code === 'CONCURRENT_TRANSACTIONS') return ERRORS.NOT_ENOUGH_REPLICAS.number
  // A new leader has not measured its backlog yet. librdkafka does not retry the coordinator's code here.
  if (error.code === 'COORDINATOR_LOAD_IN_PROGRESS') return ERRORS.NOT_ENOUGH_REPLICAS.number
  return error.code === 'CORRUPT_BATCH' && !isDamaged(batch) ? ERRORS.INVALID_RECORD.number : kafkaCodeOf(error)
}

function isDamaged(batch: Buffer): boolean {
  return batch.length >= BATCH_HEADER_BYTES && readBatchSize(batch) === batch.length && !isChecksumValid(batch)
}

type PartitionResponse = Response['responses'][number]['partitionResponses'][number]
type RecordError = NonNullable<PartitionResponse['recordErrors']>[number]
