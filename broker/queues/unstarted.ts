/**
 * The partitions of a queue that no worker has requested yet. They have no state, but their records are waiting jobs, so stats and
 * retention must include them. Pure.
 */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { topicById } from '../../controller/metadata/lookup.ts'
import type { QueueSummary } from './coordinator.ts'
import { NO_TOTALS } from './queue-state.ts'

export interface PartitionSummary extends QueueSummary {
  /**
   * Set if the partition has no state. `added`: it was added after the group began, so every record that it ever had is a job.
   * `earliest`: its jobs begin at the start of the log. `unknown`: that depends on the first worker.
   */
  readonly unstarted?: 'added' | 'earliest' | 'unknown'
}

const EMPTY = { ready: 0, delayed: 0, leased: 0, dead: 0, startOffset: 0, nextOffset: 0, totals: NO_TOTALS, warnings: [] }

/** `queues` must be complete for each of its groups and topics. A group that starts at the latest offset has no jobs in its original partitions. */
export function unstartedPartitions(image: MetadataImage, queues: readonly QueueSummary[]): PartitionSummary[] {
  return [...Map.groupBy(queues, ({ topicId, group }) => `${topicId} ${group}`).values()].flatMap((started) => {
    const { group, topicId } = started[0] as QueueSummary
    const partitions = topicById(image, topicId)?.partitions ?? []
    if (started.length >= partitions.length) return []
    const present = new Set(started.map(({ partition }) => partition))
    const initialCount = started.reduce((least, one) => Math.min(least, one.initialPartitionCount ?? least), Number.POSITIVE_INFINITY)
    const fromEnd = started.find((one) => one.fromEnd !== undefined && one.partition < initialCount)?.fromEnd
    return [...partitions.keys()].flatMap((partition): PartitionSummary[] => {
      const isAdded = partition >= initialCount
      if (present.has(partition) || (!isAdded && fromEnd === true)) return []
      return [{ ...EMPTY, group, topicId, partition, unstarted: isAdded ? 'added' : fromEnd === false ? 'earliest' : 'unknown' }]
    })
  })
}
