/**
 * A pool of producer ids for batches that a node writes on behalf of clients without one. With an id and a sequence number, a batch can be
 * resent after a failover without creating duplicates.
 *
 * Each producer has one batch in flight, so the number of producers per partition is bounded by this node's peak number of concurrent
 * writes to it.
 */
import type { ProducerStamp } from '../../protocol/batch-builder.ts'
import { sequenceAfter } from '../../protocol/batch-header.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { ProducerIds } from '../membership/producer-ids.ts'

/** Maximum number of partitions with idle producers. At the limit the pool is cleared, which also drops deleted topics. */
const PARTITIONS_MAX = 100_000

export class ProducerPool {
  readonly #ids: Pick<ProducerIds, 'take'>
  readonly #idle = new Map<string, ProducerStamp[]>()

  constructor(ids: Pick<ProducerIds, 'take'>) {
    this.#ids = ids
  }

  /**
   * Calls `write` with the stamp for a batch of `recordCount` records, or with undefined if no producer id could be allocated. `partition`
   * is the pool key. Errors from `write` must have an `outcome`.
   */
  async use<Result>(partition: string, recordCount: number, write: (stamp: ProducerStamp | undefined) => Promise<Result>): Promise<Result> {
    for (;;) {
      const reused = this.#idle.get(partition)?.pop()
      const stamp = reused ?? (await this.#create())
      if (stamp === undefined) return write(undefined)
      try {
        const result = await write(stamp)
        this.#release(partition, { ...stamp, baseSequence: sequenceAfter(stamp.baseSequence, recordCount) })
        return result
      } catch (error) {
        const { code, outcome } = TidemarkError.from(error)
        // After an indeterminate outcome the next sequence is unknown, so the producer is dropped.
        if (outcome !== 'failed') throw error
        // The partition has lost this producer's last batches, for example in an unclean election. Retry with another producer.
        if (code === 'OUT_OF_ORDER_SEQUENCE' && reused !== undefined) continue
        this.#release(partition, stamp)
        throw error
      }
    }
  }

  #create(): Promise<ProducerStamp | undefined> {
    return this.#ids.take().then(
      (id) => ({ id, epoch: 0, baseSequence: 0 }),
      () => undefined,
    )
  }

  #release(partition: string, stamp: ProducerStamp): void {
    if (this.#idle.size >= PARTITIONS_MAX) this.#idle.clear()
    const idle = this.#idle.get(partition) ?? []
    idle.push(stamp)
    this.#idle.set(partition, idle)
  }
}
