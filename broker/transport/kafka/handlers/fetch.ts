/**
 * Fetch. Batches leave as the buffers of the log.
 *
 * There are no fetch sessions: the id is always 0, and clients then name all their partitions each time. Nor are there transactions:
 * everything below the high watermark is stable, and the list of aborted ones is empty.
 */
import { freeRead } from '../../../../log/read-memory.ts'
import { TidemarkError } from '../../../../protocol/errors.ts'
import { createDeferred } from '../../../../runtime/deferred.ts'
import { fetch, type FetchAnswer, type FetchPartition, type FetchResult, type PendingFetch } from '../../../records/operations/fetch.ts'
import type { Call, Pending } from '../connection.ts'
import { KAFKA_CODE, kafkaCodeOf } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { FETCH } from '../schemas/data.ts'
import { endpointsOf, leaderOf } from './nodes.ts'

type Request = Message<typeof FETCH.request>
type Response = Draft<typeof FETCH.response>
type PartitionResponse = Response['responses'][number]['partitions'][number]

const READS_COMMITTED = 1

/** The first versions whose clients know these codes. */
const KNOWS_STORAGE_ERROR = 6
const KNOWS_OFFSET_NOT_AVAILABLE = 11

/** From here on topics are named by their ids. */
const NAMES_IDS = 13

export function handleFetch(call: Call, request: Request): Pending<Response> {
  // The epochs -1 and 0 ask for everything, and end the session if there was one.
  if (request.sessionEpoch > 0) return { response: Promise.resolve({ errorCode: KAFKA_CODE.fetchSessionIdNotFound, responses: [] }) }
  const partitions = partitionsOf(call, request)
  const response = createDeferred<Response>()
  let isAnswered = false
  let sent: FetchAnswer = { results: [], bytes: 0 }
  const answer = (given: FetchAnswer): void => {
    const { results } = given
    isAnswered = true
    sent = given
    response.resolve({ throttleTimeMs: call.throttle('consumer_byte_rate'), ...responseOf(call, request, partitions, results) })
  }
  const start = (maxWaitMs: number): PendingFetch | undefined => {
    const { minBytes, maxBytes } = request
    try {
      return fetch(call.context, call.broker, call.memory, { maxWaitMs, minBytes, maxBytes: Math.max(1, maxBytes), partitions }, answer)
    } catch (caught) {
      const error = TidemarkError.from(caught)
      answer({ results: partitions.map((entry) => failed(entry, error)), bytes: 0 })
      return undefined
    }
  }
  let pending = start(request.minBytes <= 0 ? 0 : Math.max(0, request.maxWaitMs))
  return {
    response: response.promise,
    hurry() {
      if (isAnswered) return
      pending?.cancel()
      pending = start(0)
    },
    cancel: () => pending?.cancel(),
    sent(hasLeft) {
      call.memory.release(sent.bytes)
      if (hasLeft) for (const { batches } of sent.results) for (const batch of batches) freeRead(batch)
    },
  }
}

function partitionsOf(call: Call, { topics }: Request): FetchPartition[] {
  const hasIds = call.version >= NAMES_IDS
  const names = call.broker.view.image.topicNamesById
  return topics.flatMap(({ topic, topicId, partitions }) =>
    partitions.map(
      (entry): FetchPartition => ({
        topic: hasIds ? (names.get(topicId) ?? '') : topic,
        topicId: hasIds ? topicId : undefined,
        partition: entry.partition,
        leaderEpoch: epochOf(entry.currentLeaderEpoch),
        lastEpoch: epochOf(entry.lastFetchedEpoch),
        offset: entry.fetchOffset,
        maxBytes: Math.max(1, entry.partitionMaxBytes),
        isSuspect: false,
      }),
    ),
  )
}

/** -1: the client does not know it. */
export function epochOf(epoch: number): number | undefined {
  return epoch < 0 ? undefined : epoch
}

function failed({ topic, partition }: FetchPartition, error: TidemarkError): FetchResult {
  return { topic, partition, error, highWatermark: 0, logStartOffset: 0, batches: [] }
}

function responseOf(
  call: Call,
  { topics, isolationLevel }: Request,
  asked: readonly FetchPartition[],
  results: readonly FetchResult[],
): Response {
  const abortedTransactions = isolationLevel === READS_COMMITTED ? [] : null
  // A fetch that is refused as a whole has one result.
  const refusal = results.length < asked.length ? results[0]?.error : undefined
  let at = 0
  return {
    responses: topics.map(({ topic, topicId, partitions }) => ({
      topic,
      topicId,
      partitions: partitions.map(({ partition }): PartitionResponse => {
        const entry = asked[at] as FetchPartition
        const result = refusal === undefined ? (results[at] as FetchResult) : failed(entry, refusal)
        at++
        return { partitionIndex: partition, abortedTransactions, ...partitionResponse(call, entry, result) }
      }),
    })),
    nodeEndpoints: endpointsOf(
      call,
      results.map(({ error }) => error),
    ),
  }
}

function partitionResponse(
  call: Call,
  entry: FetchPartition,
  { error, highWatermark, logStartOffset, batches }: FetchResult,
): Omit<PartitionResponse, 'partitionIndex' | 'abortedTransactions'> {
  if (error === undefined)
    return { errorCode: KAFKA_CODE.none, highWatermark, lastStableOffset: highWatermark, logStartOffset, records: batches }
  const nothing = { highWatermark: -1, lastStableOffset: -1, logStartOffset: -1, records: [] }
  if (error.code === 'LOG_TRUNCATED') return { ...nothing, errorCode: KAFKA_CODE.none, ...divergenceOf(call, entry) }
  return { ...nothing, errorCode: codeFor(call.version, error), currentLeader: leaderOf(error) }
}

/** Up to where the log has what the client read last. */
function divergenceOf({ broker }: Call, { topic, partition, topicId, lastEpoch = -1 }: FetchPartition): Partial<PartitionResponse> {
  try {
    const { log, highWatermark } = broker.partitions.find(topic, partition, topicId)
    const { logStartOffset } = log
    return { divergingEpoch: log.epochEnd(lastEpoch), highWatermark, lastStableOffset: highWatermark, logStartOffset }
  } catch {
    // It was there a moment ago. The client asks for metadata, and again.
    return {}
  }
}

function codeFor(version: number, error: TidemarkError): number {
  const code = kafkaCodeOf(error)
  if (error.code === 'UNKNOWN_TOPIC_ID' && version >= NAMES_IDS) return KAFKA_CODE.unknownTopicId
  if (code === KAFKA_CODE.storageError && version < KNOWS_STORAGE_ERROR) return KAFKA_CODE.notLeaderOrFollower
  if (error.code === 'OFFSET_NOT_AVAILABLE' && version < KNOWS_OFFSET_NOT_AVAILABLE) return KAFKA_CODE.leaderNotAvailable
  return code
}
