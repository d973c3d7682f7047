/**
 * Records for members of share groups: ShareFetch and ShareAcknowledge.
 *
 * A member opens a session with the number 0, counts on from there, and closes it with -1. It names a partition once, and then only those
 * that come, go, or have something to settle.
 */
import { TidemarkError } from '../../../../protocol/errors.ts'
import { groupConfigOf } from '../../../groups/group-config.ts'
import { partitionKey, partitionOf, topicIdOf, type PartitionKey } from '../../../groups/partition-keys.ts'
import {
  checkShareMember,
  type PendingShareFetch,
  type ShareAnswer,
  shareFetch,
  type SharePartition,
  type ShareResult,
} from '../../../queues/operations/share-fetch.ts'
import type { Outcome, Settlement } from '../../../queues/work.ts'
import type { ShareSession } from '../../../queues/shares/share-sessions.ts'
import type { Call, Pending } from '../connection.ts'
import { KAFKA_CODE, kafkaCodeOf, outcomeOf } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { SHARE_ACKNOWLEDGE, SHARE_FETCH } from '../schemas/share.ts'
import { endpointsOf, leaderOf } from './nodes.ts'

type FetchMessage = Message<typeof SHARE_FETCH.request>
type FetchResponse = Draft<typeof SHARE_FETCH.response>
type AcknowledgeMessage = Message<typeof SHARE_ACKNOWLEDGE.request>
type AcknowledgeResponse = Draft<typeof SHARE_ACKNOWLEDGE.response>

const OPENS = 0
const CLOSES = -1
/** The way of taking records in which no more come than the member has asked for. */
const STRICT = 1

const SESSION_EPOCH_MAX = 2 ** 31 - 1

/** A record that somebody should have and nobody can: the member has not found it. */
const GAP: Outcome = { kind: 'done' }
const REJECTED: Outcome = { kind: 'reject', reason: 'rejected by a Kafka consumer' }
const RELEASED: Outcome = { kind: 'retry', delayMs: 0, reason: 'released by a Kafka consumer' }

/** In one request: more than any client gets at once. */
const SETTLEMENTS_MAX = 100_000

export function handleShareFetch(call: Call, request: FetchMessage): Pending<FetchResponse> {
  let pending: PendingShareFetch | undefined
  let answer: ShareAnswer | undefined
  const { memory } = call
  const respond = async (): Promise<FetchResponse> => {
    const { group, memberId } = memberOf(request)
    const { shareLeaseMs: leaseMs } = groupConfigOf(call.broker.view.image, group)
    const { session, refusal } = sessionOf(call, request, true)
    if (session === undefined) return { errorCode: refusal, responses: [], nodeEndpoints: [] }
    const isClosing = request.shareSessionEpoch === CLOSES
    const settled = settlementsOf(request, leaseMs)
    for (const key of settled.keys()) session.partitions.add(key)
    for (const { topicId, partitions } of request.forgottenTopicsData)
      for (const partition of partitions) session.partitions.delete(partitionKey(topicId, partition))
    const isWanted = !isClosing && request.maxRecords > 0 && request.maxBytes > 0
    const wanted = isWanted ? inTurns(session) : []
    const keys = [...new Set([...wanted, ...settled.keys()])]
    pending = shareFetch(call.context, call.broker, memory, {
      group,
      memberId,
      partitions: keys.map((key) => partitionFor(call, key, settled.get(key) ?? [], isWanted && session.partitions.has(key))),
      maxRecords: request.maxRecords,
      takesRest: request.shareAcquireMode !== STRICT,
      maxBytes: request.maxBytes,
      maxWaitMs: Math.max(0, request.maxWaitMs),
    })
    answer = await pending.answer
    note(session, keys, settled, answer)
    if (isClosing) await close(call, group, memberId, session)
    const told = keys.flatMap((key, at) => {
      const result = answer?.results[at] as ShareResult
      return result.error === undefined && result.leased.length === 0 && !settled.has(key) ? [] : [{ key, result }]
    })
    return {
      throttleTimeMs: call.throttle('consumer_byte_rate'),
      errorCode: KAFKA_CODE.none,
      acquisitionLockTimeoutMs: leaseMs,
      responses: byTopic(told, ({ key, result }) => fetchedAs(key, result, settled.has(key))),
      nodeEndpoints: endpointsOf(
        call,
        told.map(({ result }) => result.error),
      ),
    }
  }
  return {
    response: respond().catch((error: unknown) => ({ ...refusalOf(error), responses: [], nodeEndpoints: [] })),
    hurry: () => pending?.hurry(),
    cancel: () => pending?.cancel(),
    sent(hasLeft) {
      if (answer === undefined) return
      memory.release(answer.bytes)
      // What the member has not heard of would wait for it until the lease is over.
      if (!hasLeft) answer.giveBack()
    },
  }
}

export async function handleShareAcknowledge(call: Call, request: AcknowledgeMessage): Promise<AcknowledgeResponse> {
  try {
    const { group, memberId } = memberOf(request)
    const { shareLeaseMs: leaseMs } = groupConfigOf(call.broker.view.image, group)
    const { session, refusal } = sessionOf(call, request, false)
    if (session === undefined) return { errorCode: refusal, responses: [], nodeEndpoints: [] }
    const settled = settlementsOf(request, leaseMs)
    const answer = await settle(call, group, memberId, settled)
    note(session, [...settled.keys()], settled, answer)
    if (request.shareSessionEpoch === CLOSES) await close(call, group, memberId, session)
    const told = [...settled.keys()].map((key, at) => ({ key, result: answer.results[at] as ShareResult }))
    return {
      errorCode: KAFKA_CODE.none,
      acquisitionLockTimeoutMs: leaseMs,
      responses: byTopic(told, ({ key, result }) => {
        const { error } = result
        return { partitionIndex: partitionOf(key), ...settledAs(result), currentLeader: leaderOf(error) ?? NO_LEADER }
      }),
      nodeEndpoints: endpointsOf(
        call,
        answer.results.map(({ error }) => error),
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
  /** Undefined: the request is refused. */
  readonly session: ShareSession | undefined
  readonly refusal: number
}

function sessionOf(
  { broker, context }: Call,
  request: Pick<FetchMessage, 'groupId' | 'memberId' | 'shareSessionEpoch'>,
  mayOpen: boolean,
): FoundSession {
  const { group, memberId } = memberOf(request)
  const { shareSessionEpoch: epoch } = request
  const { sessions } = broker.shares
  checkShareMember(context, group, memberId)
  if (epoch === OPENS && mayOpen) return { session: sessions.open(group, memberId, context.signal), refusal: KAFKA_CODE.none }
  const session = sessions.find(group, memberId)
  if (session === undefined) return { session, refusal: KAFKA_CODE.shareSessionNotFound }
  if (epoch === CLOSES) return { session, refusal: KAFKA_CODE.none }
  if (epoch !== session.epoch) return { session: undefined, refusal: KAFKA_CODE.invalidShareSessionEpoch }
  session.epoch = epoch === SESSION_EPOCH_MAX ? 1 : epoch + 1
  return { session, refusal: KAFKA_CODE.none }
}

/** What the member has from now on. `keys`: the partitions of the answer, in order. */
function note(session: ShareSession, keys: readonly PartitionKey[], settled: Settled, { results }: ShareAnswer): void {
  for (const [at, key] of keys.entries()) {
    const { error, leased } = results[at] as ShareResult
    const over = error === undefined ? (settled.get(key) ?? []).filter(({ outcome }) => outcome.kind !== 'extend') : []
    session.settle(
      key,
      over.map(({ offset }) => offset),
    )
    session.take(
      key,
      leased.map(({ offset }) => offset),
    )
  }
}

/** Each partition is the first in its turn: a full one must not hold back the others. */
function inTurns({ partitions, epoch }: ShareSession): PartitionKey[] {
  const keys = [...partitions]
  const first = keys.length === 0 ? 0 : epoch % keys.length
  return [...keys.slice(first), ...keys.slice(0, first)]
}

function partitionFor({ broker }: Call, key: PartitionKey, settlements: readonly Settlement[], isWanted: boolean): SharePartition {
  const topicId = topicIdOf(key)
  return { topic: broker.view.image.topicNamesById.get(topicId) ?? '', topicId, partition: partitionOf(key), settlements, isWanted }
}

type Settled = ReadonlyMap<PartitionKey, readonly Settlement[]>

/** By partition; also of those that only come to the session. Throws `INVALID_REQUEST`. */
function settlementsOf({ topics }: Pick<FetchMessage, 'topics'>, leaseMs: number): Settled {
  const outcomes = [GAP, { kind: 'done' }, RELEASED, REJECTED, { kind: 'extend', leaseMs }] as const
  const settled = new Map<PartitionKey, Settlement[]>()
  let room = SETTLEMENTS_MAX
  for (const { topicId, partitions } of topics)
    for (const { partitionIndex, acknowledgementBatches } of partitions) {
      const settlements: Settlement[] = []
      settled.set(partitionKey(topicId, partitionIndex), settlements)
      for (const batch of acknowledgementBatches) {
        const { firstOffset, acknowledgeTypes } = batch
        const count = countOf(batch)
        room -= count
        if (room < 0) throw new TidemarkError('INVALID_REQUEST', `more than ${SETTLEMENTS_MAX} records are acknowledged at once`)
        for (let at = 0; at < count; at++) {
          const type = acknowledgeTypes[at] ?? acknowledgeTypes[0] ?? -1
          const outcome = outcomes[type]
          if (outcome === undefined)
            throw new TidemarkError('INVALID_REQUEST', `there is no way ${type} to acknowledge a record, only 0 to ${outcomes.length - 1}`)
          settlements.push({ offset: firstOffset + at, attempt: 0, outcome })
        }
      }
    }
  return settled
}

type Acknowledged = FetchMessage['topics'][number]['partitions'][number]['acknowledgementBatches'][number]

/** How many records are acknowledged. Throws `INVALID_REQUEST`. */
function countOf({ firstOffset, lastOffset, acknowledgeTypes: types }: Acknowledged): number {
  const count = lastOffset - firstOffset + 1
  if (firstOffset < 0 || count < 1)
    throw new TidemarkError('INVALID_REQUEST', `records from ${firstOffset} to ${lastOffset} cannot be acknowledged`)
  if (types.length !== 1 && types.length !== count)
    throw new TidemarkError('INVALID_REQUEST', `${count} records are acknowledged in ${types.length} ways`)
  return count
}

async function settle(call: Call, group: string, memberId: string, settled: Settled): Promise<ShareAnswer> {
  const partitions = [...settled].map(([key, settlements]) => partitionFor(call, key, settlements, false))
  const request = { group, memberId, partitions, maxRecords: 0, takesRest: false, maxBytes: 0, maxWaitMs: 0 }
  return shareFetch(call.context, call.broker, call.memory, request).answer
}

/** What the member has not settled was not begun, or not finished: others get it. */
async function close(call: Call, group: string, memberId: string, session: ShareSession): Promise<void> {
  call.broker.shares.sessions.close(group, memberId, session)
  const returned = [...session.held].map(
    ([key, offsets]) => [key, [...offsets].map((offset): Settlement => ({ offset, attempt: 0, outcome: { kind: 'return' } }))] as const,
  )
  if (returned.length > 0) await settle(call, group, memberId, new Map(returned))
}

type FetchedPartition = FetchResponse['responses'][number]['partitions'][number]

const NO_LEADER = { leaderId: -1, leaderEpoch: -1 } as const

function fetchedAs(key: PartitionKey, result: ShareResult, hasSettled: boolean): FetchedPartition {
  const { error, leased, batches } = result
  const settled = hasSettled ? settledAs(result) : { errorCode: KAFKA_CODE.none, errorMessage: null }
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

function settledAs({ error, lost }: ShareResult): { readonly errorCode: number; readonly errorMessage: string | null } {
  if (error !== undefined) return { errorCode: codeOf(error), errorMessage: error.message }
  const [first] = lost
  return first === undefined
    ? { errorCode: KAFKA_CODE.none, errorMessage: null }
    : outcomeOf(new TidemarkError('INVALID_RECORD_STATE', `record ${first.offset} is not with this member any more`))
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

/** Codes of a partition that members know. Others make a consumer give up: it is to look for the leader, and to come again. */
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
