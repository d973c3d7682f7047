/** Applies the leader's and the follower's throttle while one answer to a replica fetch is put together. Pure. */
import type { Partition } from '../partition.ts'
import type { Grant, Throttle } from './throttle.ts'

export class ThrottledAnswer {
  readonly #throttle: Pick<Throttle, 'grant'>
  readonly #followerId: number
  /** Bytes in the answer that count against the follower's limit. */
  #followerBytes = 0
  #waitMs = Number.POSITIVE_INFINITY

  constructor(throttle: Pick<Throttle, 'grant'>, followerId: number) {
    this.#throttle = throttle
    this.#followerId = followerId
  }

  /** When the leader's throttle lets through records that it has held back. Infinity: it has held back none. */
  get waitMs(): number {
    return this.#waitMs
  }

  /** For a partition that has records to send. Undefined: no limit. With a limit above 0, at least one batch is sent. */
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
