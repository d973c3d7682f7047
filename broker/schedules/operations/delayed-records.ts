/** Validates and stores delayed records. */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import type {
  DelayedRecord,
  DelayRecordsRequest,
  DelayRecordsResponse,
  StageDelayedRecordsRequest,
  StageDelayedRecordsResponse,
} from '../../../protocol/gen/tidemark/v1/schedules.ts'
import { topicIdOf } from '../../../protocol/naming/ids.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { DELAY_MAX_MS, DELAYED_RECORDS_MAX, delayTooLongError } from '../../../protocol/records/delays.ts'
import { isInternalTopic } from '../../../protocol/naming/internal-topics.ts'
import { fromRecordMessage } from '../../../protocol/records/record-message.ts'
import { TRANSACTION_EPOCH_MAX } from '../../../protocol/transactions/limits.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { AccessServices } from '../../access/services.ts'
import { checkRange, invalidRequest } from '../../limits/request-checks.ts'
import { enableFeature } from '../../../controller/requests/enable-feature.ts'
import type { NodeServices } from '../../membership/services.ts'
import type { Sent } from '../../records/method.ts'
import { refusalOf } from '../../records/new-records.ts'
import { checkSchemas, type SchemaCheckDeps } from '../../records/schema-check.ts'
import { headersWhenMoved, withoutReservedHeaders } from '../../records/reserved-headers.ts'
import type { TimedRecord } from '../schedule-shard.ts'
import type { Schedules } from '../schedules.ts'
import type { WaitingRecord } from '../waiting-record.ts'

export type DelayedRecordsDeps = Pick<AccessServices, 'catchUp' | 'checkServing' | 'quotas' | 'time'> &
  SchemaCheckDeps & {
    readonly schedules: Schedules
  }

/**
 * Stores records for later delivery, and resolves with their due times once they are durable. If any record is invalid, rejects and stores
 * none of them.
 */
export function delayRecords(
  context: RequestContext,
  broker: DelayedRecordsDeps,
  request: DelayRecordsRequest,
): Promise<Sent<DelayRecordsResponse>> {
  return storeChecked(context, broker, request, async (topicId, timed) =>
    timed.length === 0 ? { dueMs: [] } : broker.schedules.store(context, { ...request, topicId }, timed),
  )
}

/** Like `delayRecords`, for a transaction. */
export function stageDelayedRecords(
  context: RequestContext,
  broker: DelayedRecordsDeps & Pick<NodeServices, 'controller'>,
  request: StageDelayedRecordsRequest,
): Promise<Sent<StageDelayedRecordsResponse>> {
  return storeChecked(context, broker, request, async (topicId, timed) => {
    checkRange('epoch', request.epoch, 0, TRANSACTION_EPOCH_MAX)
    await enableFeature(broker, 'staged-delays', context.signal)
    return broker.schedules.stage(context, { ...request, topicId }, timed)
  })
}

/** Validates the records and computes their due times, passes them to `store`, and counts them towards the caller's quota. */
async function storeChecked<Response>(
  context: RequestContext,
  broker: DelayedRecordsDeps,
  request: Pick<DelayRecordsRequest, 'topic' | 'topicId' | 'records'>,
  store: (topicId: Buffer, timed: readonly TimedRecord[]) => Promise<Response>,
): Promise<Response> {
  broker.checkServing()
  const records = request.records.map(decodeDelayed)
  context.access.check('write', 'topic', request.topic)
  if (records.length > DELAYED_RECORDS_MAX)
    throw invalidRequest(`${records.length} delayed records in one request, at most ${DELAYED_RECORDS_MAX} are allowed`, 'LIMIT_EXCEEDED')
  // Skip the quota check for a forwarded request, because the forwarding node has already done it.
  const overQuota = context.isForwarded ? undefined : broker.quotas.refusal(context)
  if (overQuota !== undefined) throw overQuota
  await broker.catchUp.ensurePartitions(request.topic, records)
  const topic = await topicOf(broker, { topic: request.topic, topicId: topicIdOf(request.topicId) })
  if (!context.isForwarded) await checkSchemas(broker, topic, records)
  await broker.time.whenKnown()
  broker.time.checkDecided()
  const nowMs = broker.schedules.nowMs() + broker.time.lagMaxMs
  const timed = records.map(({ due, originalDelayMs, ...sent }) => {
    const record = { ...sent, headers: withoutReservedHeaders(sent.headers) }
    const dueMs = due.$case === 'delayMs' ? nowMs + due.value : due.value
    if (dueMs - nowMs > DELAY_MAX_MS) throw delayTooLongError(dueMs)
    checkRecord(topic, record)
    const delayMs = originalDelayMs ?? (due.$case === 'delayMs' ? due.value : undefined)
    if (delayMs !== undefined && delayMs > Math.min(DELAY_MAX_MS, dueMs))
      throw invalidRequest(
        `the original delay of a record is ${delayMs} ms: it must be at most ten years, and begin after 1970`,
        'INVALID_TIMESTAMP',
      )
    return { ...record, topicId: topic.topicId, dueMs, delayStartMs: delayMs === undefined ? undefined : dueMs - delayMs }
  })
  const response = await store(Buffer.from(topic.topicId, 'base64url'), timed)
  if (!context.isForwarded)
    broker.quotas.count(
      'producer_byte_rate',
      context,
      timed.reduce((sum, record) => sum + bytesOf(record), 0),
    )
  return response
}

function decodeDelayed({ record, partition, due, originalDelayMs }: DelayedRecord, at: number) {
  if (record === undefined || due === undefined)
    throw invalidRequest(`delayed record ${at} has no ${record === undefined ? 'record' : 'time'}`)
  return { ...fromRecordMessage(record), partition, due, originalDelayMs }
}

/** Looks up the target topic. Throws if it does not exist, is internal, or has an id other than the given `topicId`. */
export async function topicOf(
  { view, catchUp }: Pick<NodeServices, 'catchUp' | 'view'>,
  { topic, topicId }: { readonly topic: string; readonly topicId: string | undefined },
): Promise<TopicMetadata> {
  if (isInternalTopic(topic)) throw invalidRequest(`topic ${topic} is internal: only tidemark writes to it`)
  const known = view.image.topics.get(topic)
  // Refresh the metadata before reporting an error, because it may be stale.
  if (known === undefined || (topicId !== undefined && known.topicId !== topicId)) await catchUp.requireSync()
  const found = view.image.topics.get(topic)
  if (found === undefined) throw invalidRequest(`no topic named ${JSON.stringify(topic)}`, 'UNKNOWN_TOPIC')
  if (topicId !== undefined && found.topicId !== topicId)
    throw invalidRequest(
      `topic ${topic} was deleted and recreated: its id is ${found.topicId}, but the request has ${topicId}`,
      'UNKNOWN_TOPIC_ID',
    )
  return found
}

/** Validates the record against the topic's settings now, because there is no caller to report an error to when it is due. */
export function checkRecord(topic: TopicMetadata, record: Omit<WaitingRecord, 'topicId'>): void {
  const refusal = refusalOf(topic, { ...record, headers: headersWhenMoved(record) })
  if (refusal !== undefined) throw refusal
}

/** An upper bound on the record's size in its topic. */
function bytesOf(record: Omit<WaitingRecord, 'topicId'>): number {
  return BatchBuilder.sizeBoundBytes(record.key, record.value, headersWhenMoved(record))
}
