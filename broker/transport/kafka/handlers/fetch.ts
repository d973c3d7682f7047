/**
 * Handles Fetch requests. Batches are written to the socket from the log's buffers, without copying.
 *
 * Within a fetch session (`../fetch-sessions.ts`), a request lists only the partitions whose position changed, and a response only those
 * with records, an error or new offsets.
 *
 * Both isolation levels get the batches as they are stored, including markers. A `read_committed` client filters out the aborted records
 * itself, using the list of aborted transactions in the response.
 */
import { abortedForKafka } from '../../../../log/transactions/committed-reads.ts'
import { freeRead } from '../../../../log/read-memory.ts'
import { ERRORS, TidemarkError } from '../../../../protocol/errors.ts'
import { type FetchPartition, type FetchResponse, type FetchResult, fetch, type PendingFetch } from '../../../records/operations/fetch.ts'
import type { KafkaCall, PendingResponse } from '../call.ts'
import { KAFKA_CODE, kafkaCodeOf } from '../errors.ts'
import type { OpenSession } from '../fetch-sessions.ts'
import { type Draft, type Message, NO_ID } from '../schema.ts'
import type { FETCH } from '../schemas/data.ts'
import { endpointsOf, leaderOf } from './nodes.ts'

type Request = Message<typeof FETCH.request>
type Response = Draft<typeof FETCH.response>
type PartitionResponse = Response['responses'][number]['partitions'][number]

export const READ_COMMITTED = 1

/** The first request versions whose clients understand these error codes. */
const STORAGE_ERROR_SINCE = 6
const OFFSET_NOT_AVAILABLE_SINCE = 11

/**
 * The first version with a rack. Its clients, such as librdkafka 1, can keep fetching from a follower for minutes although it returns
 * errors. They do follow a redirect to the leader.
 */
const RACK_SINCE = 11

/** The first version that identifies topics by id. */
const TOPIC_IDS_SINCE = 13

/**
 * The temporary errors that the Java consumer handles in a Fetch response. For any other code, even one that is retriable elsewhere such as
 * LEADER_NOT_AVAILABLE, `poll` throws an IllegalStateException.
 */
const RETRIED_CODES: ReadonlySet<number> = new Set([
  KAFKA_CODE.unknownServerError,
  KAFKA_CODE.unknownTopicOrPartition,
  KAFKA_CODE.storageError,
  ERRORS.FENCED_LEADER_EPOCH.number,
  ERRORS.UNKNOWN_LEADER_EPOCH.number,
  ERRORS.OFFSET_NOT_AVAILABLE.number,
])

export function handleFetch(call: KafkaCall, request: Request): PendingResponse<Response> {
  const partitions = partitionsOf(call, request)
  const { sessionId, sessionEpoch, forgottenTopicsData: forgotten } = request
  const hasTopicIds = call.version >= TOPIC_IDS_SINCE
  const session = call.fetchSessions.accept(call.context, { sessionId, sessionEpoch, hasTopicIds, partitions, forgotten })
  if (typeof session === 'number') return { response: Promise.resolve({ errorCode: session, responses: [] }) }
  const response = Promise.withResolvers<Response>()
  let hasResponded = false
  let sent: FetchResponse = { results: [], bytes: 0 }
  const respond = (fetched: FetchResponse): void => {
    const { results } = fetched
    hasResponded = true
    sent = fetched
    const requested = session?.partitions.selected ?? partitions
    // A fetch that is rejected as a whole has a single result.
    const refusal = results.length < requested.length ? results[0]?.error : undefined
    const all = refusal === undefined ? results : requested.map((entry) => failed(entry, refusal))
    response.resolve({
      throttleTimeMs: call.throttle('consumer_byte_rate'),
      sessionId: session?.id ?? 0,
      responses:
        session === undefined ? fullResponses(call, request, requested, all) : sessionResponses(call, request, session, requested, all),
      nodeEndpoints: endpointsOf(
        call,
        results.map(({ error }) => error),
      ),
    })
  }
  const start = (maxWaitMs: number): PendingFetch | undefined => {
    const { minBytes, maxBytes } = request
    const isolation = request.isolationLevel === READ_COMMITTED ? 'client-filtered' : 'uncommitted'
    const operation = {
      isolation,
      rack: rackOf(call, request),
      maxWaitMs,
      minBytes,
      maxBytes: Math.max(1, maxBytes),
      partitions,
      session: session?.partitions,
    } as const
    try {
      return fetch(call.context, call.broker, call.memory, operation, respond)
    } catch (caught) {
      const error = TidemarkError.from(caught)
      const requested = session?.partitions.select(call.context.access) ?? partitions
      respond({ results: requested.map((entry) => failed(entry, error)), bytes: 0 })
      return undefined
    }
  }
  let pending = start(request.minBytes <= 0 ? 0 : Math.max(0, request.maxWaitMs))
  return {
    response: response.promise,
    completeNow() {
      if (hasResponded) return
      pending?.cancel()
      pending = start(0)
    },
    cancel: () => pending?.cancel(),
    sent(wasWritten) {
      call.memory.release(sent.bytes)
      if (!wasWritten) return
      for (const { batches } of sent.results) for (const batch of batches) freeRead(batch)
      sent.loan?.end()
    },
  }
}

/**
 * Ignores the rack of kafkajs, which is recognized by what it lacks: a newer Fetch version, and a software name in ApiVersions. While its
 * preferred replica is missing from its cached metadata, kafkajs fetches the partition from no node, for up to five minutes. No response
 * can then correct it, and any replica can fail, so no redirect is safe.
 */
function rackOf({ version, client }: KafkaCall, { rackId }: Request): string {
  return version > RACK_SINCE || client.softwareName !== '' ? rackId : ''
}

function partitionsOf(call: KafkaCall, { topics }: Request): FetchPartition[] {
  const hasIds = call.version >= TOPIC_IDS_SINCE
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

/** Converts a leader epoch from a request, in which -1 means unknown. */
export function epochOf(epoch: number): number | undefined {
  return epoch < 0 ? undefined : epoch
}

function failed({ topic, partition }: FetchPartition, error: TidemarkError): FetchResult {
  return { topic, partition, error, highWatermark: 0, logStartOffset: 0, batches: [] }
}

/** Mirrors the topics and partitions of the request. */
function fullResponses(
  call: KafkaCall,
  request: Request,
  requested: readonly FetchPartition[],
  results: readonly FetchResult[],
): Response['responses'] {
  let next = 0
  return request.topics.map(({ topic, topicId, partitions }) => ({
    topic,
    topicId,
    partitions: partitions.map(() => {
      const at = next++
      return partitionResponse(call, request, requested[at] as FetchPartition, results[at] as FetchResult)
    }),
  }))
}

/** Omits the results that the consumer already has, and groups consecutive partitions of a topic. */
function sessionResponses(
  call: KafkaCall,
  request: Request,
  session: OpenSession,
  requested: readonly FetchPartition[],
  results: readonly FetchResult[],
): Response['responses'] {
  const responses: { topic: string; topicId: string; partitions: PartitionResponse[] }[] = []
  requested.forEach((entry, at) => {
    const result = results[at] as FetchResult
    if (!session.partitions.settle(at, result)) return
    const { topic, topicId = NO_ID } = entry
    const last = responses.at(-1)
    const partition = partitionResponse(call, request, entry, result)
    if (last?.topic === topic && last.topicId === topicId) last.partitions.push(partition)
    else responses.push({ topic, topicId, partitions: [partition] })
  })
  return responses
}

function abortedIn({ watermarks, batches, aborted = [] }: FetchResult): { producerId: number; firstOffset: number }[] {
  return watermarks === undefined ? [] : abortedForKafka({ batches: [...batches], aborted })
}

function partitionResponse(call: KafkaCall, request: Request, entry: FetchPartition, result: FetchResult): PartitionResponse {
  const { error, highWatermark, watermarks, logStartOffset, batches } = result
  const partitionIndex = entry.partition
  const abortedTransactions = request.isolationLevel === READ_COMMITTED ? abortedIn(result) : null
  if (error === undefined)
    return {
      partitionIndex,
      errorCode: KAFKA_CODE.none,
      highWatermark: watermarks?.highWatermark ?? highWatermark,
      lastStableOffset: watermarks?.lastStableOffset ?? highWatermark,
      logStartOffset,
      abortedTransactions,
      preferredReadReplica: result.preferredReplica ?? -1,
      records: batches,
    }
  const empty = { partitionIndex, highWatermark: -1, lastStableOffset: -1, logStartOffset: -1, abortedTransactions, records: [] }
  if (error.code === 'LOG_TRUNCATED') return { ...empty, errorCode: KAFKA_CODE.none, ...divergenceOf(call, entry) }
  if (error.code === 'NOT_LEADER' && call.version === RACK_SINCE && rackOf(call, request) && call.broker.config.rack) {
    const leader = call.broker.view.image.topics.get(entry.topic)?.partitions[partitionIndex]?.leader ?? -1
    if (leader >= 0) return { ...empty, errorCode: KAFKA_CODE.none, preferredReadReplica: leader }
  }
  return { ...empty, errorCode: codeFor(call.version, error), currentLeader: leaderOf(error) }
}

/**
 * Returns the response fields that report a log divergence. `divergingEpoch` has the end offset of the client's last fetched epoch, which
 * is where the client's position diverges from the log.
 */
function divergenceOf({ broker }: KafkaCall, { topic, partition, topicId, lastEpoch = -1 }: FetchPartition): Partial<PartitionResponse> {
  try {
    const { records: log, highWatermark, stableOffset } = broker.partitions.find(topic, partition, topicId)
    const { logStartOffset } = log
    return { divergingEpoch: log.epochEnd(lastEpoch), highWatermark, lastStableOffset: stableOffset, logStartOffset }
  } catch {
    // The partition has just left this node. The client refreshes its metadata and retries.
    return {}
  }
}

function codeFor(version: number, error: TidemarkError): number {
  const code = kafkaCodeOf(error)
  if (error.code === 'UNKNOWN_TOPIC_ID' && version >= TOPIC_IDS_SINCE) return KAFKA_CODE.unknownTopicId
  if (code === KAFKA_CODE.storageError && version < STORAGE_ERROR_SINCE) return KAFKA_CODE.notLeaderOrFollower
  if (error.code === 'OFFSET_NOT_AVAILABLE' && version < OFFSET_NOT_AVAILABLE_SINCE) return KAFKA_CODE.notLeaderOrFollower
  return error.retriable && !RETRIED_CODES.has(code) ? KAFKA_CODE.notLeaderOrFollower : code
}
