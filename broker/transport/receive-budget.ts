/**
 * Bounds the memory of requests that are still arriving, on all connections together.
 *
 * A request is charged for the bytes that have arrived, not for its declared size, so a slow sender holds little memory. It may receive
 * more only while all its remaining bytes would fit in the budget. The request that was admitted last can therefore always finish, and
 * partly received requests cannot deadlock (the banker's algorithm).
 *
 * While memory is short, a request whose sender stalls is evicted: it fails and loses its memory. Very large requests must leave part of
 * the budget free, so that slow uploads do not hold up ordinary batches.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { SMALL_FRAME_BYTES } from '../../protocol/grpc/frame-reader.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import { ByteBudget } from '../limits/backpressure.ts'
import { BYTES_PER_SECOND_MIN } from './receive-timeouts.ts'

/**
 * How many milliseconds a sender may fall behind the minimum rate (`BYTES_PER_SECOND_MIN`). Beyond that, its request fails if other
 * requests need its memory.
 */
export const LAG_MAX_MS = 5000

const EVICTION_INTERVAL_MS = 1000

/** The fraction of a budget that large requests must leave free. A request is large if it exceeds `ORDINARY_FRACTION` of the budget. */
const HEADROOM_FRACTION = 1 / 8
const ORDINARY_FRACTION = 1 / 32

/** How long a request may wait for memory before it is refused with `BUSY`. Most clients time out after 30 s or more. */
export const MEMORY_WAIT_MAX_MS = 20_000

export type BudgetRuntime = Pick<Runtime, 'clock' | 'timers' | 'log'>

/** The part of a `ReceiveBudget` that one request holds. */
export class ReceiveShare {
  /** Bytes that the request has buffered. */
  size = 0
  /**
   * The monotonic time at which the sender counts as stalled unless more bytes arrive. Infinity while the node is not waiting for the
   * sender.
   */
  stalledAtMs: number = Number.POSITIVE_INFINITY
  /**
   * Called when the sender has stalled and the budget has taken back its memory. The callback must fail the request and drop its buffered
   * bytes.
   */
  readonly evicted: (error: TidemarkError) => void

  constructor(evicted: (error: TidemarkError) => void) {
    this.evicted = evicted
  }
}

interface Waiter {
  readonly size: number
  readonly finalSize: number
  readonly admitted: () => void
}

export class ReceiveBudget {
  readonly #bytes: ByteBudget
  readonly #runtime: BudgetRuntime
  readonly #holders = new Set<ReceiveShare>()
  /**
   * The requests that wait for memory. They are not admitted in strict FIFO order, because the only request that can finish may be behind
   * one that cannot.
   */
  readonly #waiters = new Map<ReceiveShare, Waiter>()
  #evictionTimer: Timer | undefined

  constructor(what: string, maxBytes: number, runtime: BudgetRuntime) {
    this.#bytes = new ByteBudget(what, maxBytes, runtime.clock, runtime.log)
    this.#runtime = runtime
  }

  get usedBytes(): number {
    return this.#bytes.usedBytes
  }

  /** Grows `share` to `size` bytes, for a request of at most `finalSize`. Returns false if the budget is exhausted. */
  tryGrow(share: ReceiveShare, size: number, finalSize: number): boolean {
    if (this.#grow(share, size, finalSize)) return true
    this.#evictStalled(share)
    return this.#grow(share, size, finalSize)
  }

  /**
   * After `tryGrow` has failed, grows the share once memory is available and calls `admitted`. Returns a function that cancels the wait.
   */
  whenGrown(share: ReceiveShare, size: number, finalSize: number, admitted: () => void): () => void {
    share.stalledAtMs = Number.POSITIVE_INFINITY
    this.#waiters.set(share, { size, finalSize, admitted })
    this.#evictionTimer ??= this.#runtime.timers.every(EVICTION_INTERVAL_MS, () => this.#evictStalled())
    return () => this.#endWait(share)
  }

  /** Records that `bytes` of a request have arrived, which postpones its eviction for stalling. */
  credit(share: ReceiveShare, bytes: number): void {
    const earnedMs = (1000 * bytes) / BYTES_PER_SECOND_MIN
    share.stalledAtMs = Math.min(share.stalledAtMs + earnedMs, this.#runtime.clock.monotonic() + LAG_MAX_MS)
  }

  /**
   * Protects a request from eviction for stalling, while the node is not waiting for its sender. The protection ends when `share` grows or
   * `credit` is called.
   */
  exempt(share: ReceiveShare): void {
    share.stalledAtMs = Number.POSITIVE_INFINITY
  }

  /**
   * Returns the memory of `share` to the budget, and admits the waiting requests that now fit. Afterwards the share is empty and can be
   * used again.
   */
  release(share: ReceiveShare): void {
    const charged = chargeOf(share.size)
    share.size = 0
    share.stalledAtMs = Number.POSITIVE_INFINITY
    if (!this.#holders.delete(share)) return
    this.#bytes.release(charged)
    for (const [waiting, { size, finalSize, admitted }] of this.#waiters) {
      if (!this.#grow(waiting, size, finalSize)) continue
      this.#endWait(waiting)
      admitted()
    }
  }

  /** The `BUSY` error for a request that does not fit in the budget. */
  refuse(share: ReceiveShare, finalSize: number): TidemarkError {
    return this.#bytes.refuse(Math.ceil(this.#requiredBytes(finalSize)) - chargeOf(share.size))
  }

  #grow(share: ReceiveShare, size: number, finalSize: number): boolean {
    if (chargeOf(size) > 0) {
      const charged = chargeOf(share.size)
      const isAlone = this.#bytes.usedBytes === charged
      if (!isAlone && !this.#bytes.fits(this.#requiredBytes(Math.max(size, finalSize)) - charged)) return false
      this.#bytes.take(size - charged)
      this.#holders.add(share)
      this.credit(share, size - share.size)
    }
    share.size = size
    return true
  }

  #requiredBytes(finalSize: number): number {
    const { maxBytes } = this.#bytes
    return finalSize > maxBytes * ORDINARY_FRACTION ? finalSize + maxBytes * HEADROOM_FRACTION : finalSize
  }

  #endWait(share: ReceiveShare): void {
    this.#waiters.delete(share)
    if (this.#waiters.size > 0) return
    this.#evictionTimer?.cancel()
    this.#evictionTimer = undefined
  }

  #evictStalled(except?: ReceiveShare): void {
    const nowMs = this.#runtime.clock.monotonic()
    for (const share of this.#holders) {
      if (share === except || share.stalledAtMs > nowMs) continue
      const problem = `the request arrives at less than ${BYTES_PER_SECOND_MIN} bytes per second, and other requests need its memory`
      this.release(share)
      share.evicted(new TidemarkError('BUSY', problem, { retryAfterMs: EVICTION_INTERVAL_MS, outcome: 'failed' }))
    }
  }
}

/**
 * Returns the bytes that a request of `size` counts against the budget. Small requests count as 0, so that large ones never delay them.
 * Each connection may therefore hold up to `SMALL_FRAME_BYTES` outside the budget.
 */
function chargeOf(size: number): number {
  return size > SMALL_FRAME_BYTES ? size : 0
}
