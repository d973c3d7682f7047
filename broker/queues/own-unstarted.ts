/**
 * Finds the unstarted partitions that this node reports in its metrics: those of the queues whose first started partition it coordinates.
 * Other coordinators are asked only about queues that may have some, so a scrape usually sends no request.
 */
import { topicById } from '../../controller/metadata/lookup.ts'
import { type ListQueuesDeps, listQueues } from './list-queues.ts'
import { type PartitionSummary, unstartedPartitions } from './unstarted.ts'

/** Rejects while a coordinator does not respond. */
export async function ownUnstarted(broker: ListQueuesDeps): Promise<PartitionSummary[]> {
  const { image } = broker.view
  const partitionCountOf = (topicId: string): number => topicById(image, topicId)?.partitions.length ?? 0
  const uncertain = broker.queues.coordinator
    .shards()
    .flatMap(({ entities }) => [...entities.values()])
    .filter(
      ({ state: { queueId }, startedPartitionCount }) =>
        queueId.partition >= 0 && startedPartitionCount < partitionCountOf(queueId.topicId),
    )
  if (uncertain.length === 0) return []
  const topicIds = [...new Set(uncertain.map(({ state }) => state.queueId.topicId))]
  const keyOf = ({ topicId, group }: Pick<PartitionSummary, 'topicId' | 'group'>): string => `${topicId} ${group}`
  const listed = Map.groupBy(await listQueues(broker, { topicIds }, 0), keyOf)
  return [...Map.groupBy(uncertain, ({ state }) => keyOf(state.queueId))].flatMap(([key, own]) => {
    const started = listed.get(key) ?? []
    const unstarted = unstartedPartitions(image, started)
    if (started.length > 0 && unstarted.length === 0)
      for (const queue of own) queue.startedPartitionCount = partitionCountOf(queue.state.queueId.topicId)
    const first = started.reduce((least, { partition }) => Math.min(least, partition), Number.POSITIVE_INFINITY)
    return own.some(({ state }) => state.queueId.partition === first) ? unstarted : []
  })
}
