/** Stores records for delayed delivery when they are passed to a `TopicWriter` with a due time. */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { DELAYED_RECORDS_MAX } from '../../../protocol/records/delays.ts'
import { TidemarkError, withOutcome } from '../../../protocol/errors.ts'
import { toRecordMessage } from '../../../protocol/records/record-message.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { NewRecord, WrittenRecord } from '../../records/topic-writer.ts'
import { type DelayedRecordsDeps, delayRecords } from './delayed-records.ts'

/** Stores records that have a due time. Resolves with one result per record, in order. */
export async function writeDelayed(
  context: RequestContext,
  broker: DelayedRecordsDeps,
  topic: TopicMetadata,
  records: readonly NewRecord[],
): Promise<WrittenRecord[]> {
  const results: WrittenRecord[] = []
  for (let from = 0; from < records.length; from += DELAYED_RECORDS_MAX) {
    const part = records.slice(from, from + DELAYED_RECORDS_MAX)
    const delayed = part.map(({ due, partition, ...record }) => ({
      record: toRecordMessage(record),
      partition,
      due: { $case: 'deliverAtMs', value: due?.atMs ?? 0 } as const,
      originalDelayMs: due?.delayMs,
    }))
    const request = { topic: topic.name, topicId: Buffer.from(topic.topicId, 'base64url'), baseSequence: 0, records: delayed }
    const dueTimes = await delayRecords(context, broker, request).then(({ dueMs }) => dueMs, delayError)
    for (const index of part.keys())
      results.push({
        partition: undefined,
        offset: undefined,
        ...(TidemarkError.is(dueTimes) ? { error: dueTimes } : { error: undefined, deliverAtMs: dueTimes[index] as number }),
      })
  }
  return results
}

/**
 * Ensures that the error states whether the write may have happened. An error without an outcome comes from validation on this node, so it
 * is marked as `failed`. The router has set the outcome of all other errors.
 */
function delayError(caught: unknown): TidemarkError {
  const error = TidemarkError.from(caught)
  return withOutcome(error, error.outcome ?? 'failed')
}
