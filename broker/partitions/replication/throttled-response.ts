/** Applies the leader's and the follower's throttle while one replica fetch response is being built. */
import type { Partition } from '../partition.ts'
import type { Grant, Throttle } from './throttle.ts'

export class ThrottledResponse {
  readonly #throttle: Pick<Throttle, 'grant'>
  readonly #followerId: number
  /** Bytes in the response that count against the follower's limit. */
  #followerBytes = 0
  #waitMs = Number.POSITIVE_INFINITY

  constructor(throttle: Pick<Throttle, 'grant'>, followerId: number) {
    this.#throttle = throttle
    this.#followerId = followerId
  }

  /** The time until the leader's throttle releases the records that it has withheld, or infinity if it has withheld none. */
  get waitMs(): number {
    return this.#waitMs
  }

  /**
   * The byte limit for a partition that has records to send, or undefined if it is not throttled. With a limit above 0, at least one batch
   * is sent.
   */
  limitFor(
    partition: Pick<Partition, 'topic' | 'partition' | 'awaits'>,
    followerMaxBytes: number | undefined,
  ): Pick<Grant, 'bytes' | 'charge'> | undefined {
    if (partition.awaits(this.#followerId)) return undefined
    const grant = this.#throttle.grant(partition, this.#followerId)
    if (grant?.bytes === 0) this.#waitMs = Math.min(this.#waitMs, grant.waitMs)
    if (followerMaxBytes === undefined) return grant
    return {
      bytes: Math.min(grant?.bytes ?? followerMaxBytes, Math.max(0, followerMaxBytes - this.#followerBytes)),
      charge: (bytes) => {
        grant?.charge(bytes)
        this.#followerBytes += bytes
      },
    }
  }
}
