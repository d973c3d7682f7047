/**
 * Tells the queue what became of records that were sent. What comes while a request of the same partition is under way goes together with the
 * next: each request waits for a disk.
 */
import type { Settlement } from '../queues/work.ts'

interface Waiting {
  readonly settlements: Settlement[]
  readonly settled: PromiseWithResolvers<void>
}

export class Settler {
  readonly #send: (partition: number, settlements: readonly Settlement[]) => Promise<void>
  /** By partition: what waits for the request before it. A partition without a request under way is missing. */
  readonly #waiting = new Map<number, Waiting>()

  /** `send` never rejects. */
  constructor(send: (partition: number, settlements: readonly Settlement[]) => Promise<void>) {
    this.#send = send
  }

  /** Resolves when it is told. */
  async settle(partition: number, settlements: readonly Settlement[]): Promise<void> {
    const waiting = this.#waiting.get(partition)
    if (waiting !== undefined) {
      waiting.settlements.push(...settlements)
      return waiting.settled.promise
    }
    this.#renew(partition)
    await this.#send(partition, settlements)
    void this.#goOn(partition)
    return undefined
  }

  async #goOn(partition: number): Promise<void> {
    for (;;) {
      const { settlements, settled } = this.#waiting.get(partition) as Waiting
      if (settlements.length === 0) break
      this.#renew(partition)
      await this.#send(partition, settlements)
      settled.resolve()
    }
    this.#waiting.delete(partition)
  }

  #renew(partition: number): void {
    this.#waiting.set(partition, { settlements: [], settled: Promise.withResolvers() })
  }
}
