/**
 * The partitions of a queue from which no worker has requested jobs yet. They have no stored state, but their records are waiting jobs, so
 * stats and retention must include them. Pure.
 */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { topicById } from '../../controller/metadata/lookup.ts'
import { sqsGroupOf } from '../../protocol/jobs/queue-rules.ts'
import { NO_TOTALS } from './state/queue-state.ts'
import type { QueueSummary } from './coordinator/queue-summary.ts'

export interface PartitionSummary extends QueueSummary {
  /**
   * Set if the partition has no queue state yet, and says where its jobs begin. `added`: the partition was added after the group started,
   * so every record that it ever had is a job. `earliest`: at the log start offset. `unknown`: the first worker's start position will
   * decide.
   */
  readonly unstarted?: 'added' | 'earliest' | 'unknown'
}

const EMPTY = { ready: 0, delayed: 0, leased: 0, dead: 0, startOffset: 0, nextOffset: 0, totals: NO_TOTALS, warnings: [] }

/**
 * Returns empty summaries for the partitions that have no queue state yet. For each group and topic that it mentions, `queues` must list
 * all partitions that do have state. If a group started at the latest offset, its original partitions are omitted, because they have no
 * jobs.
 */
export function unstartedPartitions(image: MetadataImage, queues: readonly QueueSummary[]): PartitionSummary[] {
  return [...Map.groupBy(queues, ({ topicId, group }) => `${topicId} ${group}`).values()].flatMap((started) => {
    const { group, topicId, filter } = started[0] as QueueSummary
    const partitions = topicById(image, topicId)?.partitions ?? []
    if (started.length >= partitions.length) return []
    const present = new Set(started.map(({ partition }) => partition))
    const initialCount = started.reduce((least, one) => Math.min(least, one.initialPartitionCount ?? least), Number.POSITIVE_INFINITY)
    const fromEnd = started.find((one) => one.fromEnd !== undefined && one.partition < initialCount)?.fromEnd
    return [...partitions.keys()].flatMap((partition): PartitionSummary[] => {
      const isAdded = partition >= initialCount
      if (present.has(partition) || (!isAdded && fromEnd === true)) return []
      return [{ ...EMPTY, group, topicId, partition, filter, unstarted: isAdded ? 'added' : fromEnd === false ? 'earliest' : 'unknown' }]
    })
  })
}

/** Returns empty summaries for the SQS queues that `queues`, the list of all queues, lacks because they have not been read yet. */
export function unstartedSqsQueues({ topics }: MetadataImage, queues: readonly QueueSummary[]): PartitionSummary[] {
  const started = new Set(queues.map(({ topicId, group }) => `${topicId} ${group}`))
  return [...topics.values()].flatMap(({ name, topicId, config, partitions }) => {
    const group = sqsGroupOf(name)
    if (config.sqsQueue === 'none' || started.has(`${topicId} ${group}`)) return []
    return partitions.map((_, partition): PartitionSummary => ({ ...EMPTY, group, topicId, partition, unstarted: 'earliest' }))
  })
}
