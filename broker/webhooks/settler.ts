/**
 * Sends settlements to the queue, with one request in flight per partition. Each request waits for a disk write, so the settlements that
 * arrive meanwhile are batched into the next request.
 */
import type { Settlement } from '../queues/state/round.ts'

interface Batch {
  readonly settlements: Settlement[]
  readonly settled: PromiseWithResolvers<void>
}

export class Settler {
  readonly #send: (partition: number, settlements: readonly Settlement[]) => Promise<void>
  /** The next batch of each partition. A partition has an entry only while it has a request in flight. */
  readonly #nextBatches = new Map<number, Batch>()

  /** `send` submits settlements to a partition's queue, and must never reject. */
  constructor(send: (partition: number, settlements: readonly Settlement[]) => Promise<void>) {
    this.#send = send
  }

  /** Submits settlements, batched with others for the same partition. Resolves when the request that carries them has completed. */
  async settle(partition: number, settlements: readonly Settlement[]): Promise<void> {
    const nextBatch = this.#nextBatches.get(partition)
    if (nextBatch !== undefined) {
      nextBatch.settlements.push(...settlements)
      return nextBatch.settled.promise
    }
    this.#startBatch(partition)
    await this.#send(partition, settlements)
    void this.#drain(partition)
    return undefined
  }

  async #drain(partition: number): Promise<void> {
    for (;;) {
      const { settlements, settled } = this.#nextBatches.get(partition) as Batch
      if (settlements.length === 0) break
      this.#startBatch(partition)
      await this.#send(partition, settlements)
      settled.resolve()
    }
    this.#nextBatches.delete(partition)
  }

  #startBatch(partition: number): void {
    this.#nextBatches.set(partition, { settlements: [], settled: Promise.withResolvers() })
  }
}
