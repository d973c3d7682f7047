/** The leader's side of reading from followers (KIP-392): selects the replica to which a consumer is redirected. */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import type { Partition } from '../partitions/partition.ts'

/** How long the leader serves a consumer that has returned without progress. The time grows with each consecutive failure. */
const BACKOFF_MS = 2000
const BACKOFF_FACTOR = 4
const BACKOFF_MAX_MS = 300_000
/** A later return from an idle partition is not a failure: Kafka clients return to the leader every five minutes. */
const EARLY_RETURN_MS = 60_000

/**
 * Whether the local log has every record from `offset` on. Only such offsets are read from followers. Each replica compacts on its own
 * schedule, so a consumer that switched replicas in a compacted range could read a record from one and miss its tombstone on the other.
 */
export function isCompleteFrom({ log }: Partition, offset: number): boolean {
  return offset >= Math.max(log.logStartOffset, log.compactor.sparseBelow) && offset <= log.logEndOffset
}

/** Returns a live in-sync replica in `rack`, if there is one. */
export function replicaInRack({ nodes }: MetadataImage, { metadata, partition }: Partition, rack: string): number | undefined {
  const candidates = metadata.isr.filter((nodeId) => {
    const node = nodes.get(nodeId)
    return node?.rack === rack && !node.fenced && !node.shuttingDown
  })
  return candidates[partition % candidates.length]
}

/**
 * The redirects of one consumer connection for one partition. Without a backoff, a consumer that cannot use the follower, for example
 * because it cannot reach it, would be redirected forever and never get a record.
 */
export class RedirectBackoff {
  /** The last redirect, until the consumer returns from it. */
  #redirect: { readonly offset: number; readonly atMs: number } | undefined
  #backoffMs = 0
  #untilMs = Number.NEGATIVE_INFINITY

  /** Whether a fetch at `offset` may be redirected. If so, the caller must redirect it. */
  tryRedirect(offset: number, hasRecords: boolean, nowMs: number): boolean {
    if (this.#redirect !== undefined) {
      const hasFailed = offset === this.#redirect.offset && (hasRecords || nowMs - this.#redirect.atMs < EARLY_RETURN_MS)
      this.#backoffMs = hasFailed ? Math.min(this.#backoffMs * BACKOFF_FACTOR || BACKOFF_MS, BACKOFF_MAX_MS) : 0
      this.#untilMs = nowMs + this.#backoffMs
    }
    this.#redirect = nowMs < this.#untilMs ? undefined : { offset, atMs: nowMs }
    return this.#redirect !== undefined
  }
}
