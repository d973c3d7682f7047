/**
 * A byte rate limiter for replication, shared by several peer nodes.
 *
 * A transfer is charged after it completes and may exceed its allowance, so a batch of any size gets through. The next transfer then waits
 * until the rate has made up for the excess. A blocked peer waits only for the bytes that were charged before its first blocked request.
 * Otherwise a peer that polls more often would starve the others.
 */
import type { Clock } from '../../../runtime/runtime.ts'

/** One transfer may use the bytes that the rate permits in this much time, plus any credit from unused time. */
const SLICE_MS = 100

/** Maximum unused time that is saved as credit for later transfers. The credit makes up for slow round trips. */
const CREDIT_MAX_MS = 500

export interface Allowance {
  /** The number of bytes that the peer may transfer now. 0 if it has to wait for `waitMs`. */
  readonly bytes: number
  readonly waitMs: number
}

export class RateLimiter {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #bytesPerMs: number
  /**
   * Running totals of the bytes that the rate has permitted so far, and of the bytes transferred. Their difference is the credit or, if
   * negative, the debt.
   */
  #earnedBytes = 0
  #chargedBytes = 0
  #usedAtMs: number
  /** For each waiting peer, the value of `#earnedBytes` at which it may proceed. */
  readonly #turns = new Map<number, number>()

  constructor(clock: Pick<Clock, 'monotonic'>, bytesPerSecond: number) {
    this.#clock = clock
    this.#bytesPerMs = bytesPerSecond / 1000
    this.#usedAtMs = clock.monotonic()
  }

  /** Time since the last call of `allowance` or `charge`. */
  get idleMs(): number {
    return this.#clock.monotonic() - this.#usedAtMs
  }

  allowance(peerId: number): Allowance {
    this.#earn()
    const turn = this.#turns.get(peerId) ?? this.#chargedBytes
    if (this.#earnedBytes < turn) {
      this.#turns.set(peerId, turn)
      return { bytes: 0, waitMs: Math.ceil((turn - this.#earnedBytes) / this.#bytesPerMs) }
    }
    const creditBytes = Math.max(0, this.#earnedBytes - this.#chargedBytes)
    return { bytes: Math.ceil(creditBytes + SLICE_MS * this.#bytesPerMs), waitMs: 0 }
  }

  charge(peerId: number, bytes: number): void {
    if (bytes === 0) return
    this.#earn()
    this.#chargedBytes += bytes
    this.#turns.delete(peerId)
  }

  #earn(): void {
    const nowMs = this.#clock.monotonic()
    const earnedBytes = this.#earnedBytes + (nowMs - this.#usedAtMs) * this.#bytesPerMs
    this.#earnedBytes = Math.min(earnedBytes, this.#chargedBytes + CREDIT_MAX_MS * this.#bytesPerMs)
    this.#usedAtMs = nowMs
  }
}
