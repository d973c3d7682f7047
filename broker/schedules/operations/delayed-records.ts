/** Delaying records: they are kept until they are due, and then written into their topic. */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { BatchBuilder, type ProducerStamp } from '../../../protocol/batch-builder.ts'
import { type ErrorCode, TidemarkError } from '../../../protocol/errors.ts'
import { isInternalTopic } from '../../../protocol/internal-topics.ts'
import { DELAY_MAX_MS, DELAYED_RECORDS_MAX, tooFarAhead } from '../../../protocol/delays.ts'
import type { Broker } from '../../broker.ts'
import { headersWhenMoved, withoutReservedHeaders } from '../reserved-headers.ts'
import type { WaitingRecord } from '../schedule-records.ts'
import { refusalOf } from '../../records/new-records.ts'
import type { RequestContext } from '../../access/request-context.ts'

/** A record, and when it is due: after a time from now on, or at a point in time, in milliseconds since 1970. */
export interface DelayedRecord extends Omit<WaitingRecord, 'topicId' | 'delayStartMs'> {
  readonly due: { readonly afterMs: number } | { readonly atMs: number }
  /** The delay that the application asked for, if `due` was derived from it. Default: `afterMs`. */
  readonly originalDelayMs?: number | undefined
}

export interface DelayRecordsRequest {
  readonly topic: string
  /** Undefined: the topic of that name, whichever it is. */
  readonly topicId: string | undefined
  /** Undefined: repeated records are not recognised. */
  readonly producer: ProducerStamp | undefined
  readonly records: readonly DelayedRecord[]
}

/** Resolves when the records are durable, with the times at which they are due. Rejects with what is wrong with one of them, and keeps none. */
export async function delayRecords(context: RequestContext, broker: Broker, request: DelayRecordsRequest): Promise<number[]> {
  broker.checkServing()
  const { producer, records } = request
  context.access.check('write', 'topic', request.topic)
  if (records.length > DELAYED_RECORDS_MAX)
    throw wrong(`${records.length} delayed records in one request, at most ${DELAYED_RECORDS_MAX} are allowed`, 'LIMIT_EXCEEDED')
  // Another node has asked already.
  const overQuota = context.isForwarded ? undefined : broker.quotas.refusal(context)
  if (overQuota !== undefined) throw overQuota
  await broker.catchUp.knowingPartitions(request.topic, records)
  const topic = await topicOf(broker, request)
  const schedules = broker.lazySchedules.loaded
  const nowMs = schedules.nowMs()
  const kept = records.map(({ due, originalDelayMs, ...sent }) => {
    const record = { ...sent, headers: withoutReservedHeaders(sent.headers) }
    const dueMs = 'afterMs' in due ? nowMs + due.afterMs : due.atMs
    if (dueMs - nowMs > DELAY_MAX_MS) throw tooFarAhead(dueMs)
    checkRecord(topic, record)
    const delayMs = originalDelayMs ?? ('afterMs' in due ? due.afterMs : undefined)
    if (delayMs !== undefined && delayMs > Math.min(DELAY_MAX_MS, dueMs))
      throw wrong(
        `the original delay of a record is ${delayMs} ms: it must be at most ten years, and begin after 1970`,
        'INVALID_TIMESTAMP',
      )
    return { ...record, topicId: topic.topicId, dueMs, delayStartMs: delayMs === undefined ? undefined : dueMs - delayMs }
  })
  if (kept.length === 0) return []
  const dueTimes = await schedules.keep({ topic: topic.name, topicId: topic.topicId, producer, records: kept }, context)
  if (!context.isForwarded)
    broker.quotas.count(
      'producer_byte_rate',
      context,
      kept.reduce((sum, record) => sum + bytesOf(record), 0),
    )
  return dueTimes
}

/** Throws for a topic that is not there, or that only tidemark writes to. Undefined as its id: whichever has the name. */
export async function topicOf(
  { view, catchUp }: Broker,
  { topic, topicId }: Pick<DelayRecordsRequest, 'topic' | 'topicId'>,
): Promise<TopicMetadata> {
  if (isInternalTopic(topic)) throw wrong(`topic ${topic} is internal: only tidemark writes to it`)
  const known = view.image.topics.get(topic)
  // Another node may know a newer topic of that name.
  if (known === undefined || (topicId !== undefined && known.topicId !== topicId)) await catchUp.present()
  const found = view.image.topics.get(topic)
  if (found === undefined) throw wrong(`no topic named ${JSON.stringify(topic)}`, 'UNKNOWN_TOPIC')
  if (topicId !== undefined && found.topicId !== topicId)
    throw wrong(`topic ${topic} was created again: its id is ${found.topicId}, the request has ${topicId}`, 'UNKNOWN_TOPIC_ID')
  return found
}

/** Throws what the topic would say when the record is due, and nobody is there to hear it. */
export function checkRecord(topic: TopicMetadata, record: Omit<WaitingRecord, 'topicId'>): void {
  const refusal = refusalOf(topic, { ...record, headers: headersWhenMoved(record) })
  if (refusal !== undefined) throw refusal
}

/** The most that the record takes in its topic. */
function bytesOf(record: Omit<WaitingRecord, 'topicId'>): number {
  return BatchBuilder.sizeBoundBytes(record.key, record.value, headersWhenMoved(record))
}

export function wrong(problem: string, code: ErrorCode = 'INVALID_REQUEST'): TidemarkError {
  return new TidemarkError(code, problem, { outcome: 'failed' })
}
