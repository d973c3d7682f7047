/**
 * Detects references to records that an unclean election has lost. A queue finds out about the loss only when the new leader serves a
 * worker, and the duplicates in other partitions never do.
 */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { readBaseOffset, readLeaderEpoch } from '../../../protocol/batch-header.ts'
import { validJobHeaders } from '../../../protocol/job-headers.ts'
import { readBatches } from '../../records/read-batches.ts'
import type { QueueId, QueueProgress } from '../queue-state.ts'
import type { QueuePlace } from '../results/job-queries.ts'
import type { JobRequestsDeps } from '../results/job-requests.ts'
import type { JobPosition } from './claim-table.ts'
import { rangeReaching, recordsAt } from './token-search.ts'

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
  return isRecordLost(broker, source, { partition, offset: progress.nextOffset - 1 }, progress.leaderEpoch)
}

/**
 * `firsts` maps the offsets of duplicates to those of their first jobs in `partition`. Returns the duplicates for which that offset now has
 * a record with another deduplication id.
 */
export async function orphanedDuplicates(
  broker: JobRequestsDeps,
  place: QueuePlace,
  partition: number,
  firsts: ReadonlyMap<number, number>,
): Promise<Set<number>> {
  if (place.source.partitions[partition]?.leaderEpoch === 0) return new Set()
  const idsAt = async (queueId: QueueId, offsets: Iterable<number>): Promise<Map<number, string>> => {
    const ids = new Map<number, string>()
    for await (const records of recordsAt(broker, { ...place, queueId }, [...offsets]))
      for (const record of records) ids.set(record.offset, validJobHeaders(record.headers, place.source.name)?.dedupe?.toString('latin1') ?? '')
    return ids
  }
  const [own, others] = await Promise.all([idsAt(place.queueId, firsts.keys()), idsAt({ ...place.queueId, partition }, firsts.values())])
  return new Set(own.entries().flatMap(([offset, id]) => ((others.get(firsts.get(offset) as number) ?? id) === id ? [] : [offset])))
}
