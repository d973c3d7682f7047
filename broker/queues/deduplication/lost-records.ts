/**
 * Detects references to records that an unclean election has lost. A queue finds out about the loss only when the new leader serves a
 * worker, and the duplicates in other partitions never do.
 */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { readBaseOffset, readLeaderEpoch } from '../../../protocol/records/batch-header.ts'
import { validJobHeaders } from '../../../protocol/jobs/job-headers.ts'
import { readBatches } from '../../records/read-batches.ts'
import type { QueueProgress } from '../state/queue-state.ts'
import type { QueuePlace } from '../status/job-queries.ts'
import type { JobRequestsDeps } from '../status/job-requests.ts'
import { hashOfToken, type JobPosition } from './claim-table.ts'
import { storedTokenOf } from '../leader/record-options.ts'
import { rangeReaching, recordsAt } from '../status/token-search.ts'

/** Whether the partition has lost the record that the leader of `leaderEpoch` had at this position. */
export async function isRecordLost(
  broker: JobRequestsDeps,
  { name: topic, topicId }: TopicMetadata,
  { partition, offset }: JobPosition,
  leaderEpoch: number,
): Promise<boolean> {
  const target = { topic, topicId, partition }
  const { logStartOffset, highWatermark } = await rangeReaching(broker, target, offset)
  if (offset < logStartOffset || offset >= highWatermark) return offset >= highWatermark
  const [batch] = await readBatches(broker, target, offset, 'uncommitted')
  return batch !== undefined && readBaseOffset(batch) <= offset && readLeaderEpoch(batch) > leaderEpoch
}

/** Whether the queue has read records that are lost, and has not been told yet. */
export async function hasDiverged(broker: JobRequestsDeps, { source, queueId }: QueuePlace, progress: QueueProgress | undefined) {
  const { partition } = queueId
  if (progress?.leaderEpoch === undefined || progress.leaderEpoch === source.partitions[partition]?.leaderEpoch) return false
  return isRecordLost(broker, source, { partition, offset: (progress.aheadOffset ?? progress.nextOffset) - 1 }, progress.leaderEpoch)
}

/** The hashes of the tokens of the records at `offsets`. Omits deleted records, and reads none if the leader has never changed. */
export async function tokenHashesAt(broker: JobRequestsDeps, place: QueuePlace, offsets: readonly number[]): Promise<Map<number, number>> {
  const hashes = new Map<number, number>()
  if (place.source.partitions[place.queueId.partition]?.leaderEpoch === 0) return hashes
  for await (const records of recordsAt(broker, place, offsets))
    for (const { offset, headers, timestampMs } of records)
      hashes.set(offset, hashOfToken(storedTokenOf(validJobHeaders(headers, place.source.name), timestampMs)))
  return hashes
}
