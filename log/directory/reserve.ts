/**
 * Divides the disk reserve (`limits.disk_min_free`). Producers cannot use it. Consumers can, because retention keeps unfinished jobs, so
 * only their progress ends the outage. Each use stops at its own level, so that large dead letters leave room for acknowledgements.
 */
import { CONSUMER_OFFSETS_TOPIC, QUEUE_STATE_TOPIC, TRANSACTION_STATE_TOPIC } from '../../protocol/naming/internal-topics.ts'

/** The fraction of the reserve that each use leaves free. The rest is for the metadata and for the checkpoints of retention. */
export const RESERVE_LEFT = {
  /** Dead letters, results, and the records that a follower needs before it can replicate them. */
  records: 3 / 4,
  /** Leases, acknowledgements, group members, offsets and the outcomes of transactions. */
  progress: 1 / 2,
  /** The temporary copy with which compaction shrinks a progress log. */
  compaction: 1 / 8,
} as const

export type ReserveUse = keyof typeof RESERVE_LEFT

/** The segment size of a progress log on a full disk. Compaction skips the active segments, which together must fit into the reserve. */
export const RESERVE_SEGMENT_BYTES: number = 256 * 1024

export function isProgressTopic(topic: string): boolean {
  return topic === QUEUE_STATE_TOPIC || topic === CONSUMER_OFFSETS_TOPIC || topic === TRANSACTION_STATE_TOPIC
}
