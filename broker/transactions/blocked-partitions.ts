/** Finds the partitions on this node whose read-committed consumers wait for an open transaction, for metrics and health warnings. */
import type { PartitionServices } from '../partitions/services.ts'

export interface TransactionalPartition {
  readonly topic: string
  readonly partition: number
  readonly lastStableOffset: number
  readonly highWatermark: number
  /** The producer of the oldest open transaction. Undefined if none is open. */
  readonly producerId: number | undefined
  /** The age of that transaction, or 0. */
  readonly blockedMs: number
}

/** The partitions that this node leads and that have had a transaction, the longest blocked first. */
export function transactionalPartitions({ partitions, time }: Pick<PartitionServices, 'partitions' | 'time'>): TransactionalPartition[] {
  const nowMs = time.atMost()
  return partitions
    .open()
    .filter(({ isLeader, log }) => isLeader && log.transactions !== undefined)
    .map(({ topic, partition, stableOffset, highWatermark, log }) => {
      const { producerId, startedMs = nowMs } = log.transactions?.oldestOpen ?? {}
      return { topic, partition, lastStableOffset: stableOffset, highWatermark, producerId, blockedMs: Math.max(0, nowMs - startedMs) }
    })
    .sort((a, b) => b.blockedMs - a.blockedMs)
}
