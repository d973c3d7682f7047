/**
 * A pool of producer ids for the batches that a node writes on behalf of clients that have no producer id. With an id and a sequence
 * number, a batch can be resent after a failover without creating duplicates.
 *
 * Each producer id has one batch in flight, so the number of ids per partition is bounded by this node's peak number of concurrent writes
 * to that partition.
 */
import type { ProducerStamp } from '../../protocol/records/batch-builder.ts'
import { sequenceAfter } from '../../protocol/records/batch-header.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { ProducerIds } from '../membership/producer-ids.ts'

/**
 * Maximum number of partitions for which idle producer ids are kept. At the limit the pool is cleared, which also removes the entries of
 * deleted topics.
 */
const PARTITIONS_MAX = 100_000

export class ProducerPool {
  readonly #ids: Pick<ProducerIds, 'take'>
  readonly #idle = new Map<string, ProducerStamp[]>()

  constructor(ids: Pick<ProducerIds, 'take'>) {
    this.#ids = ids
  }

  /**
   * Borrows a producer id, and calls `write` with the id, epoch and sequence number for a batch of `recordCount` records. `write` gets
   * undefined if no producer id could be allocated. `partition` is the pool key. Errors from `write` must have an `outcome`.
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
        // If the batch may have been written, the next sequence number is unknown, so the producer id is not returned to the pool.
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
