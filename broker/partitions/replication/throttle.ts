/**
 * The replication throttle of one node in one direction: sending as a leader, or receiving as a follower. The rates come from the metadata
 * image.
 *
 * Replicas with the same rate share one limiter. A changed rate therefore gets a new limiter, and bytes that exceeded the old rate do not
 * count against it.
 */
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import { type ThrottleDirection, throttleRateOf } from '../../../controller/metadata/throttles.ts'
import type { TopicPartition } from '../../../protocol/naming/ids.ts'
import type { Clock } from '../../../runtime/runtime.ts'
import { type Allowance, RateLimiter } from './rate-limiter.ts'

/**
 * A rate limiter that has been idle for longer than this is considered unused, because a throttled replica is fetched several times in this
 * period.
 */
const IDLE_MS = 5000

export interface ThrottleParts {
  readonly nodeId: number
  readonly clock: Pick<Clock, 'monotonic'>
  readonly view: { readonly image: MetadataImage }
}

export interface Grant extends Allowance {
  /** Charges the bytes that were actually transferred to the throttle. They may exceed the allowance. */
  charge(bytes: number): void
}

export type Throttles = Readonly<Record<ThrottleDirection, Throttle>>

export function createThrottles(parts: ThrottleParts): Throttles {
  return { leader: new Throttle('leader', parts), follower: new Throttle('follower', parts) }
}

export class Throttle {
  readonly #direction: ThrottleDirection
  readonly #parts: ThrottleParts
  /** The rate limiters, keyed by their rate in bytes per second. */
  readonly #limiters = new Map<number, RateLimiter>()
  #throttledBytes = 0

  constructor(direction: ThrottleDirection, parts: ThrottleParts) {
    this.#direction = direction
    this.#parts = parts
  }

  /** Bytes transferred under a limit since the node started. */
  get throttledBytes(): number {
    return this.#throttledBytes
  }

  /** While this value stays the same, so does the set of throttled replicas. */
  get revision(): unknown {
    return this.#parts.view.image
  }

  /** The sum of the throttle rates that are currently in use, in bytes per second. */
  get bytesPerSecond(): number {
    return [...this.#limiters].reduce((sum, [rate, { idleMs }]) => (idleMs > IDLE_MS ? sum : sum + rate), 0)
  }

  /**
   * Returns how many bytes may be transferred now for a replica outside the ISR, or undefined if it is not throttled. `peerId` is the node
   * at the other end of the fetch.
   */
  grant({ topic: name, partition }: TopicPartition, peerId: number): Grant | undefined {
    const { nodeId, view } = this.#parts
    const topic = view.image.topics.get(name)
    const ends = this.#direction === 'leader' ? { leaderId: nodeId, followerId: peerId } : { leaderId: peerId, followerId: nodeId }
    const rate = topic && throttleRateOf(view.image, { topic, partition, ...ends }, this.#direction)
    if (rate === undefined) return undefined
    const limiter = this.#limiters.get(rate) ?? this.#addLimiter(rate)
    return {
      ...limiter.allowance(peerId),
      charge: (bytes) => {
        limiter.charge(peerId, bytes)
        this.#throttledBytes += bytes
      },
    }
  }

  #addLimiter(rate: number): RateLimiter {
    for (const [other, { idleMs }] of this.#limiters) if (idleMs > IDLE_MS) this.#limiters.delete(other)
    const limiter = new RateLimiter(this.#parts.clock, rate)
    this.#limiters.set(rate, limiter)
    return limiter
  }
}
