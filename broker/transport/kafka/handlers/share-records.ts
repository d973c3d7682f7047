/**
 * ShareFetch and ShareAcknowledge.
 *
 * A member opens a share session with epoch 0, increments the epoch with each request, and closes the session with epoch -1. After the
 * first request it lists only the partitions that it adds, removes or acknowledges records in.
 */
import { TidemarkError } from '../../../../protocol/errors.ts'
import { groupConfigOf } from '../../../groups/group-config.ts'
import { type PartitionKey, partitionKey, partitionOf, topicIdOf } from '../../../groups/partition-keys.ts'
import {
  checkShareMember,
  type PendingShareFetch,
  type ShareFetchResponse,
  type SharePartition,
  type ShareResult,
  shareFetch,
} from '../../../queues/operations/share-fetch.ts'
import type { Settlement, SettlementOutcome } from '../../../queues/state/round.ts'
import type { ShareSession } from '../../../queues/shares/share-sessions.ts'
import type { KafkaCall, PendingResponse } from '../call.ts'
import { errorFieldsOf, KAFKA_CODE, kafkaCodeOf } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { SHARE_ACKNOWLEDGE, SHARE_FETCH } from '../schemas/share.ts'
import { endpointsOf, leaderOf } from './nodes.ts'

type FetchMessage = Message<typeof SHARE_FETCH.request>
type FetchResponse = Draft<typeof SHARE_FETCH.response>
type AcknowledgeMessage = Message<typeof SHARE_ACKNOWLEDGE.request>
type AcknowledgeResponse = Draft<typeof SHARE_ACKNOWLEDGE.response>

const OPEN_EPOCH = 0
const CLOSE_EPOCH = -1
/** The `shareAcquireMode` in which a response must not exceed `maxRecords`. */
const RECORD_LIMIT_MODE = 1

const SESSION_EPOCH_MAX = 2 ** 31 - 1

/** The outcome for Kafka's "gap" acknowledgement: the member found no record at an acquired offset, so there is nothing to deliver. */
const GAP: SettlementOutcome = { kind: 'done' }
const REJECTED: SettlementOutcome = { kind: 'reject', reason: 'rejected by a Kafka consumer' }
const RELEASED: SettlementOutcome = { kind: 'retry', delayMs: 0, reason: 'released by a Kafka consumer' }

/** Maximum number of acknowledged records per request. It exceeds what any client acquires at once. */
const SETTLEMENTS_MAX = 100_000

export function handleShareFetch(call: KafkaCall, request: FetchMessage): PendingResponse<FetchResponse> {
  let pending: PendingShareFetch | undefined
  let fetched: ShareFetchResponse | undefined
  const { memory } = call
  const respond = async (): Promise<FetchResponse> => {
    const { group, memberId } = memberOf(request)
    const { shareLeaseMs: leaseMs } = groupConfigOf(call.broker.view.image, group)
    const { session, refusal } = sessionOf(call, request, true)
    if (session === undefined) return { errorCode: refusal, responses: [], nodeEndpoints: [] }
    const isClosing = request.shareSessionEpoch === CLOSE_EPOCH
    const settled = settlementsOf(request, leaseMs)
    for (const key of settled.keys()) session.partitions.add(key)
    for (const { topicId, partitions } of request.forgottenTopicsData)
      for (const partition of partitions) session.partitions.delete(partitionKey(topicId, partition))
    const isWanted = !isClosing && request.maxRecords > 0 && request.maxBytes > 0
    const fetchedKeys = isWanted ? rotatedPartitions(session) : []
    const keys = [...new Set([...fetchedKeys, ...settled.keys()])]
    pending = shareFetch(call.context, call.broker, memory, {
      group,
      memberId,
      partitions: keys.map((key) => partitionFor(call, key, settled.get(key) ?? [], isWanted && session.partitions.has(key))),
      maxRecords: request.maxRecords,
      takesRest: request.shareAcquireMode !== RECORD_LIMIT_MODE,
      maxBytes: request.maxBytes,
      maxWaitMs: Math.max(0, request.maxWaitMs),
    })
    fetched = await pending.response
    updateSession(session, keys, settled, fetched)
    if (isClosing) await close(call, group, memberId, session)
    const reported = keys.flatMap((key, at) => {
      const result = fetched?.results[at] as ShareResult
      return result.error === undefined && result.leased.length === 0 && !settled.has(key) ? [] : [{ key, result }]
    })
    return {
      throttleTimeMs: call.throttle('consumer_byte_rate'),
      errorCode: KAFKA_CODE.none,
      acquisitionLockTimeoutMs: leaseMs,
      responses: byTopic(reported, ({ key, result }) => toFetchedPartition(key, result, settled.has(key))),
      nodeEndpoints: endpointsOf(
        call,
        reported.map(({ result }) => result.error),
      ),
    }
  }
  return {
    response: respond().catch((error: unknown) => ({ ...refusalOf(error), responses: [], nodeEndpoints: [] })),
    completeNow: () => pending?.hurry(),
    cancel: () => pending?.cancel(),
    sent(wasWritten) {
      if (fetched === undefined) return
      memory.release(fetched.bytes)
      // Release records that never reached the member. Otherwise they would stay locked until their leases expire.
      if (!wasWritten) fetched.release()
    },
  }
}

export async function handleShareAcknowledge(call: KafkaCall, request: AcknowledgeMessage): Promise<AcknowledgeResponse> {
  try {
    const { group, memberId } = memberOf(request)
    const { shareLeaseMs: leaseMs } = groupConfigOf(call.broker.view.image, group)
    const { session, refusal } = sessionOf(call, request, false)
    if (session === undefined) return { errorCode: refusal, responses: [], nodeEndpoints: [] }
    const settled = settlementsOf(request, leaseMs)
    const fetched = await settle(call, group, memberId, settled)
    updateSession(session, [...settled.keys()], settled, fetched)
    if (request.shareSessionEpoch === CLOSE_EPOCH) await close(call, group, memberId, session)
    const reported = [...settled.keys()].map((key, at) => ({ key, result: fetched.results[at] as ShareResult }))
    return {
      errorCode: KAFKA_CODE.none,
      acquisitionLockTimeoutMs: leaseMs,
      responses: byTopic(reported, ({ key, result }) => {
        const { error } = result
        return { partitionIndex: partitionOf(key), ...acknowledgeErrorOf(result), currentLeader: leaderOf(error) ?? NO_LEADER }
      }),
      nodeEndpoints: endpointsOf(
        call,
        fetched.results.map(({ error }) => error),
      ),
    }
  } catch (error) {
    return { ...refusalOf(error), responses: [], nodeEndpoints: [] }
  }
}

function memberOf({ groupId, memberId }: Pick<FetchMessage, 'groupId' | 'memberId'>): {
  readonly group: string
  readonly memberId: string
} {
  return { group: groupId ?? '', memberId: memberId ?? '' }
}

interface FoundSession {
  /** The member's share session. Undefined if the request is rejected, in which case `refusal` is the Kafka error code. */
  readonly session: ShareSession | undefined
  readonly refusal: number
}

function sessionOf(
  { broker, context }: KafkaCall,
  request: Pick<FetchMessage, 'groupId' | 'memberId' | 'shareSessionEpoch'>,
  mayOpen: boolean,
): FoundSession {
  const { group, memberId } = memberOf(request)
  const { shareSessionEpoch: epoch } = request
  const { sessions } = broker.shares
  checkShareMember(context, group, memberId)
  if (epoch === OPEN_EPOCH && mayOpen) return { session: sessions.open(group, memberId, context.signal), refusal: KAFKA_CODE.none }
  const session = sessions.find(group, memberId)
  if (session === undefined) return { session, refusal: KAFKA_CODE.shareSessionNotFound }
  if (epoch === CLOSE_EPOCH) return { session, refusal: KAFKA_CODE.none }
  if (epoch !== session.epoch) return { session: undefined, refusal: KAFKA_CODE.invalidShareSessionEpoch }
  session.epoch = epoch === SESSION_EPOCH_MAX ? 1 : epoch + 1
  return { session, refusal: KAFKA_CODE.none }
}

/**
 * Updates the acquired offsets in a share session: removes those that the member has settled, and adds the newly leased ones. `keys` are
 * the partitions of the results, in order.
 */
function updateSession(session: ShareSession, keys: readonly PartitionKey[], settled: Settled, { results }: ShareFetchResponse): void {
  for (const [at, key] of keys.entries()) {
    const { error, leased } = results[at] as ShareResult
    const finished = error === undefined ? (settled.get(key) ?? []).filter(({ outcome }) => outcome.kind !== 'extend') : []
    session.settle(
      key,
      finished.map(({ offset }) => offset),
    )
    session.take(
      key,
      leased.map(({ offset }) => offset),
    )
  }
}

/** Rotates the partition order with each request, so that a busy partition cannot starve the others. */
function rotatedPartitions({ partitions, epoch }: ShareSession): PartitionKey[] {
  const keys = [...partitions]
  const first = keys.length === 0 ? 0 : epoch % keys.length
  return [...keys.slice(first), ...keys.slice(0, first)]
}

function partitionFor({ broker }: KafkaCall, key: PartitionKey, settlements: readonly Settlement[], isWanted: boolean): SharePartition {
  const topicId = topicIdOf(key)
  return { topic: broker.view.image.topicNamesById.get(topicId) ?? '', topicId, partition: partitionOf(key), settlements, isWanted }
}

type Settled = ReadonlyMap<PartitionKey, readonly Settlement[]>

/**
 * Returns the acknowledgements of a request by partition. A partition that is only added to the session gets an empty list. Throws
 * `INVALID_REQUEST` for invalid or too many acknowledgements.
 */
function settlementsOf({ topics }: Pick<FetchMessage, 'topics'>, leaseMs: number): Settled {
  const outcomes = [GAP, { kind: 'done' }, RELEASED, REJECTED, { kind: 'extend', leaseMs }] as const
  const settled = new Map<PartitionKey, Settlement[]>()
  let remaining = SETTLEMENTS_MAX
  for (const { topicId, partitions } of topics)
    for (const { partitionIndex, acknowledgementBatches } of partitions) {
      const settlements: Settlement[] = []
      settled.set(partitionKey(topicId, partitionIndex), settlements)
      for (const batch of acknowledgementBatches) {
        const { firstOffset, acknowledgeTypes } = batch
        const count = countOf(batch)
        remaining -= count
        if (remaining < 0) throw new TidemarkError('INVALID_REQUEST', `a request may acknowledge at most ${SETTLEMENTS_MAX} records`)
        for (let at = 0; at < count; at++) {
          const type = acknowledgeTypes[at] ?? acknowledgeTypes[0] ?? -1
          const outcome = outcomes[type]
          if (outcome === undefined)
            throw new TidemarkError('INVALID_REQUEST', `unknown acknowledge type ${type}, expected 0 to ${outcomes.length - 1}`)
          settlements.push({ offset: firstOffset + at, attempt: 0, outcome })
        }
      }
    }
  return settled
}

type Acknowledged = FetchMessage['topics'][number]['partitions'][number]['acknowledgementBatches'][number]

/**
 * Returns the number of records in an acknowledgement batch. Throws `INVALID_REQUEST` if its offset range or its number of acknowledge
 * types is invalid.
 */
function countOf({ firstOffset, lastOffset, acknowledgeTypes: types }: Acknowledged): number {
  const count = lastOffset - firstOffset + 1
  if (firstOffset < 0 || count < 1)
    throw new TidemarkError('INVALID_REQUEST', `invalid acknowledgement range ${firstOffset} to ${lastOffset}`)
  if (types.length !== 1 && types.length !== count)
    throw new TidemarkError(
      'INVALID_REQUEST',
      `an acknowledgement batch of ${count} records has ${types.length} acknowledge types, expected 1 or ${count}`,
    )
  return count
}

async function settle(call: KafkaCall, group: string, memberId: string, settled: Settled): Promise<ShareFetchResponse> {
  const partitions = [...settled].map(([key, settlements]) => partitionFor(call, key, settlements, false))
  const request = { group, memberId, partitions, maxRecords: 0, takesRest: false, maxBytes: 0, maxWaitMs: 0 }
  return shareFetch(call.context, call.broker, call.memory, request).response
}

/** Closes the session and releases its unacknowledged records for other members. */
async function close(call: KafkaCall, group: string, memberId: string, session: ShareSession): Promise<void> {
  call.broker.shares.sessions.close(group, memberId, session)
  const returned = [...session.held].map(
    ([key, offsets]) => [key, [...offsets].map((offset): Settlement => ({ offset, attempt: 0, outcome: { kind: 'return' } }))] as const,
  )
  if (returned.length > 0) await settle(call, group, memberId, new Map(returned))
}

type FetchedPartition = FetchResponse['responses'][number]['partitions'][number]

const NO_LEADER = { leaderId: -1, leaderEpoch: -1 } as const

function toFetchedPartition(key: PartitionKey, result: ShareResult, hasSettled: boolean): FetchedPartition {
  const { error, leased, batches } = result
  const settled = hasSettled ? acknowledgeErrorOf(result) : { errorCode: KAFKA_CODE.none, errorMessage: null }
  return {
    partitionIndex: partitionOf(key),
    ...(error === undefined ? { errorCode: KAFKA_CODE.none } : { errorCode: codeOf(error), errorMessage: error.message }),
    acknowledgeErrorCode: settled.errorCode,
    acknowledgeErrorMessage: settled.errorMessage,
    currentLeader: leaderOf(error) ?? NO_LEADER,
    records: batches,
    acquiredRecords: rangesOf(leased),
  }
}

function acknowledgeErrorOf({ error, lost }: ShareResult): { readonly errorCode: number; readonly errorMessage: string | null } {
  if (error !== undefined) return { errorCode: codeOf(error), errorMessage: error.message }
  const [first] = lost
  return first === undefined
    ? { errorCode: KAFKA_CODE.none, errorMessage: null }
    : errorFieldsOf(new TidemarkError('INVALID_RECORD_STATE', `record ${first.offset} is no longer leased to this member`))
}

interface Range {
  readonly firstOffset: number
  lastOffset: number
  readonly deliveryCount: number
}

const DELIVERY_COUNT_MAX = 2 ** 15 - 1

function rangesOf(leased: ShareResult['leased']): Range[] {
  const ranges: Range[] = []
  for (const { offset, attempt } of leased) {
    const last = ranges.at(-1)
    const deliveryCount = Math.min(attempt, DELIVERY_COUNT_MAX)
    if (last?.lastOffset === offset - 1 && last.deliveryCount === deliveryCount) last.lastOffset = offset
    else ranges.push({ firstOffset: offset, lastOffset: offset, deliveryCount })
  }
  return ranges
}

function byTopic<Entry extends { readonly key: PartitionKey }, Partition>(
  entries: readonly Entry[],
  partitionAs: (entry: Entry) => Partition,
): { readonly topicId: string; readonly partitions: Partition[] }[] {
  const topics = Map.groupBy(entries, ({ key }) => topicIdOf(key))
  return [...topics].map(([topicId, ofTopic]) => ({ topicId, partitions: ofTopic.map(partitionAs) }))
}

/**
 * The partition error codes that share consumers handle. Any other code is fatal for them, so it is replaced by NOT_LEADER_OR_FOLLOWER,
 * which is retried.
 */
const KNOWN_CODES: ReadonlySet<number> = new Set([
  KAFKA_CODE.unknownServerError,
  KAFKA_CODE.unknownTopicOrPartition,
  KAFKA_CODE.notLeaderOrFollower,
  KAFKA_CODE.topicAuthorizationFailed,
  KAFKA_CODE.storageError,
  KAFKA_CODE.unknownTopicId,
])

function codeOf(error: TidemarkError): number {
  if (error.code === 'UNKNOWN_TOPIC_ID') return KAFKA_CODE.unknownTopicId
  const code = kafkaCodeOf(error)
  return KNOWN_CODES.has(code) ? code : KAFKA_CODE.notLeaderOrFollower
}

function refusalOf(error: unknown): { readonly errorCode: number; readonly errorMessage: string } {
  const known = TidemarkError.from(error)
  return { errorCode: kafkaCodeOf(known), errorMessage: known.message }
}
