/**
 * The worker id under which a worker leases jobs from one partition, and the jobs that it has received under that id.
 *
 * A failed request may have leased jobs that never arrive. The worker then retires the id, and the queue releases all of its jobs except
 * the received ones. No further job runs under a retired id, so that release is safe however late or often it is applied.
 */
import type { Retirement } from '../../protocol/gen/tidemark/v1/queues.ts'
import { RECEIVED_OFFSETS_MAX } from '../../protocol/jobs/queue-rules.ts'

/** One delivery of a job. A job can be delivered again before the settlement of its previous delivery is confirmed. */
export interface Delivery {
  readonly holder: LeaseHolder
  readonly offset: number
}

export class LeaseHolder {
  readonly id: string
  /**
   * The deliveries whose settlement the node has not confirmed. That includes expired leases, because their handlers may still be running.
   * Undefined once there are too many to list, in which case undelivered jobs wait for their leases to expire.
   */
  #unsettled: Set<Delivery> | undefined = new Set()

  constructor(id: string) {
    this.id = id
  }

  get retirement(): Retirement | undefined {
    return this.#unsettled && { received: Array.from(this.#unsettled, ({ offset }) => offset) }
  }

  recordDelivery(offset: number): Delivery {
    const delivery = { holder: this, offset }
    if (this.#unsettled?.size === RECEIVED_OFFSETS_MAX) this.#unsettled = undefined
    this.#unsettled?.add(delivery)
    return delivery
  }

  recordSettled(delivery: Delivery): void {
    this.#unsettled?.delete(delivery)
  }
}
