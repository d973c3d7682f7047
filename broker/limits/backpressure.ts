/**
 * Memory budgets for the bytes in flight on a node, a connection or a partition.
 *
 * A request that does not fit is rejected with `BUSY` and a retry delay based on the rate at which the budget drains. If the protocol has
 * no such error, the request waits instead. A new request may overtake the waiting ones, but only for as many bytes as waiting requests
 * have been granted, so that neither new nor waiting requests starve. An unused budget admits any request, so a request larger than the
 * whole budget is slow but still possible.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Clock, Log } from '../../runtime/runtime.ts'

/** The fraction of the budget at which the node logs a warning, before it has to reject requests. */
const WARN_AT = 0.7
/**
 * A full budget has recovered once its usage falls to this fraction. The retry delay estimates the time until then, and no further warning
 * is logged before then.
 */
const RECOVERED_AT = 0.5

/** Bounds of the retry delay. A shorter delay would be pointless, and a longer one would leave the client idle. */
const RETRY_AFTER_MIN_MS = 10
const RETRY_AFTER_MAX_MS = 2000

export class ByteBudget {
  readonly name: string
  readonly maxBytes: number
  readonly #clock: Clock
  readonly #log: Log | undefined
  #usedBytes = 0
  #warned = false
  #refusedCount = 0
  /** The current window for measuring the drain rate. */
  #window = { startMs: 0, bytes: 0 }
  #drainBytesPerMs = 0
  /** Waiting requests, in arrival order. */
  readonly #waiting = new Set<{ readonly bytes: number; readonly proceed: () => void }>()
  #isAdmissionScheduled = false
  /** The bytes that new arrivals may take ahead of the waiting requests. */
  #aheadBytes = 0

  /** `name` describes the budget in messages, such as "produce bytes of the node". Without `log`, the budget logs no warnings. */
  constructor(name: string, maxBytes: number, clock: Clock, log?: Log) {
    this.name = name
    this.maxBytes = maxBytes
    this.#clock = clock
    this.#log = log
  }

  get usedBytes(): number {
    return this.#usedBytes
  }

  get refusedCount(): number {
    return this.#refusedCount
  }

  fits(bytes: number): boolean {
    return this.#usedBytes === 0 || this.#usedBytes + bytes <= this.maxBytes
  }

  /**
   * True if a new request may take bytes without queuing: either no request is waiting, or new requests still have an allowance to overtake
   * the waiting ones (`#aheadBytes`).
   */
  get isOpen(): boolean {
    return this.#waiting.size === 0 || this.#aheadBytes > 0
  }

  /** Reserves `bytes` for a request that did not queue, and deducts them from the allowance for overtaking waiting requests. */
  takeAhead(bytes: number): void {
    this.#aheadBytes = Math.max(0, this.#aheadBytes - bytes)
    this.take(bytes)
  }

  /** Reserves `bytes` of the budget. It does not check the limit, so call `fits` first. */
  take(bytes: number): void {
    this.#usedBytes += bytes
    if (!this.#warned && this.#usedBytes >= this.maxBytes * WARN_AT) {
      this.#warned = true
      this.#log?.warn('backpressure.near', { budget: this.name, usedBytes: this.#usedBytes, maxBytes: this.maxBytes })
    }
  }

  release(bytes: number): void {
    this.#usedBytes -= bytes
    if (this.#warned && this.#usedBytes <= this.maxBytes * RECOVERED_AT) this.#warned = false
    this.#measureDrain(bytes)
    this.#admitWaiters()
  }

  /**
   * Calls `proceed` asynchronously once `bytes` fit and all earlier waiters have been served. `proceed` must take the bytes synchronously,
   * or they go to the next waiter. Returns a function that cancels the wait.
   */
  whenRoom(bytes: number, proceed: () => void): () => void {
    const waiter = { bytes, proceed }
    if (this.#waiting.size === 0) this.#aheadBytes = 0
    this.#waiting.add(waiter)
    this.#admitWaiters()
    return () => {
      if (this.#waiting.delete(waiter)) this.#admitWaiters()
    }
  }

  /** Counts a rejection and returns the `BUSY` error for it. */
  refuse(bytes: number): TidemarkError {
    this.#refusedCount++
    return new TidemarkError('BUSY', `${this.name}: ${this.#usedBytes} of ${this.maxBytes} are in use, ${bytes} more do not fit`, {
      retryAfterMs: this.#retryAfterMs(bytes),
      outcome: 'failed',
    })
  }

  /** Admits waiters in a microtask, so that their callbacks do not run inside the code that released the bytes. */
  #admitWaiters(): void {
    if (this.#waiting.size === 0 || this.#isAdmissionScheduled) return
    this.#isAdmissionScheduled = true
    queueMicrotask(() => {
      this.#isAdmissionScheduled = false
      for (const waiter of this.#waiting) {
        if (!this.fits(waiter.bytes)) return
        this.#waiting.delete(waiter)
        this.#aheadBytes = Math.min(this.maxBytes, this.#aheadBytes + waiter.bytes)
        waiter.proceed()
      }
    })
  }

  #measureDrain(bytes: number): void {
    const nowMs = this.#clock.monotonic()
    this.#window.bytes += bytes
    const elapsedMs = nowMs - this.#window.startMs
    if (elapsedMs < 100) return
    this.#drainBytesPerMs = this.#window.bytes / elapsedMs
    this.#window = { startMs: nowMs, bytes: 0 }
  }

  /** The estimated time until half of the budget is free, at the recent drain rate. */
  #retryAfterMs(bytes: number): number {
    if (this.#drainBytesPerMs === 0) return 100
    const surplusBytes = this.#usedBytes + bytes - this.maxBytes * RECOVERED_AT
    return Math.min(RETRY_AFTER_MAX_MS, Math.max(RETRY_AFTER_MIN_MS, Math.ceil(surplusBytes / this.#drainBytesPerMs)))
  }
}
