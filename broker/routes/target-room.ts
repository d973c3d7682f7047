/**
 * Limits a round to the copies that `backlog.max.records` of the target has room for. A refused batch would abort the whole round,
 * including the copies for other partitions.
 */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { batchRecordsMax } from '../../protocol/jobs/backlog.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { type DescribeBacklogDeps, describeBacklog } from '../backlogs/operations/describe-backlog.ts'
import { partitionOf, type UnplacedRecord } from '../records/new-records.ts'
import { THIS_NODE } from '../records/router.ts'

/** Counts a copy against its partition, or returns `BACKLOG_FULL`. */
export type ReserveRoom = (copy: UnplacedRecord) => TidemarkError | undefined

/** Returns undefined if the target has no limit. */
export async function targetRoom(broker: DescribeBacklogDeps, target: TopicMetadata | undefined): Promise<ReserveRoom | undefined> {
  if (target === undefined || !Number.isFinite(target.config.backlogMaxRecords)) return undefined
  const backlogs = await describeBacklog(THIS_NODE, broker, target.name)
  const room = backlogs.map(({ records, limit }) => (records < limit ? batchRecordsMax(limit) : 0))
  return (copy) => {
    const partition = partitionOf(target, copy, () => 0)
    const remaining = room[partition] ?? 0
    if (remaining === 0) return new TidemarkError('BACKLOG_FULL', `${target.name}-${partition} has reached backlog.max.records`)
    room[partition] = remaining - 1
    return undefined
  }
}
