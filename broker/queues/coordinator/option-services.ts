/** What the background work for job options needs from the node, and the calls that its parts share. */
import type { Feature } from '../../../controller/metadata/feature-levels.ts'
import { topicById } from '../../../controller/metadata/lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { lookUpPositions } from '../../records/log-positions.ts'
import type { ListQueuesDeps } from '../list-queues.ts'
import type { QueueId } from '../state/queue-state.ts'
import type { QueueSummary } from './queue-summary.ts'
import type { JobRequestsDeps } from '../status/job-requests.ts'
import type { QueuePartition } from '../status/job-queries.ts'
import type { JobStatus } from '../status/job-status.ts'
import { OPTIONS_PARTITION } from '../state/option-state.ts'
import { type CoordinatorClientDeps, queueIdOf } from './coordinator-client.ts'

/** The part of `Queues` that this work needs. */
interface OptionQueues {
  enable(feature: Feature): Promise<void> | undefined
  readonly jobs: { describeNow(queue: QueuePartition, selection: { readonly offsets: number[] }): Promise<readonly JobStatus[]> }
  readonly testClock: { readonly offsetMs: number; offsetAt(timeMs: number): number } | undefined
}

export type OptionDeps = CoordinatorClientDeps & JobRequestsDeps & ListQueuesDeps & { readonly queues: OptionQueues }

export function optionsQueueOf(queue: Omit<QueueId, 'partition'>): QueueId {
  return queueIdOf(queue, OPTIONS_PARTITION)
}

/**
 * The earliest timestamp of the first unfinished (`startOffset`) or unread (`nextOffset`) records of a queue's partitions, and at most the
 * current time. `listed` must include the queue's summaries.
 */
export async function oldestTimestamp(
  broker: OptionDeps,
  { group, topicId }: Omit<QueueId, 'partition'>,
  listed: readonly QueueSummary[],
  field: 'startOffset' | 'nextOffset',
): Promise<number> {
  const nowMs = broker.time.atLeast() ?? 0
  const { name: topic = '', partitions = [] } = topicById(broker.view.image, topicId) ?? {}
  const offsets = new Map(listed.filter((one) => one.group === group && one.topicId === topicId).map((one) => [one.partition, one[field]]))
  const positions = await lookUpPositions(
    broker,
    partitions.map((_, partition) => ({
      topic,
      partition,
      target: { kind: 'offset', offset: offsets.get(partition) ?? 0 },
      isUncommitted: true,
    })),
  )
  return positions.reduce((oldestMs, position) => {
    if (TidemarkError.is(position)) throw position
    if (position.archiveError !== undefined) throw position.archiveError
    return Math.min(oldestMs, position.found?.timestampMs ?? oldestMs)
  }, nowMs)
}
