/** What the background work for job options needs from the node, and the calls that its parts share. */
import { topicById } from '../../../controller/metadata/lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { lookUpPositions } from '../../records/log-positions.ts'
import type { ListQueuesDeps } from '../list-queues.ts'
import type { Queues } from '../queues.ts'
import type { QueueId } from '../state/queue-state.ts'
import type { QueueSummary } from './queue-summary.ts'
import type { JobRequestsDeps } from '../status/job-requests.ts'
import { OPTIONS_PARTITION } from '../state/option-state.ts'
import { type CoordinatorClientDeps, queueIdOf } from './coordinator-client.ts'

export type OptionDeps = CoordinatorClientDeps &
  JobRequestsDeps &
  ListQueuesDeps & { readonly queues: Pick<Queues, 'enable' | 'ids' | 'jobs' | 'testClock'> }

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
