/**
 * Byte budgets: how much work a node, a connection or a partition has in hand.
 *
 * A request that does not fit is refused with `BUSY`. The error says when to try again, which follows from how fast the budget drains.
 * Where a protocol has no such answer, the request waits for room. Those who wait and those who come anew then share what becomes free: the
 * new ones get no more than the others were given meanwhile. An empty budget admits any request, so that one larger than the budget
 * is slow but not impossible.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Clock, Log } from '../../runtime/runtime.ts'

/** The node warns when this share of a budget is in use, before it has to refuse anything. */
const WARN_AT = 0.7
/** The node warns again only after the use has fallen below this share. */
const CALM_AT = 0.5

/**
 * Bounds of the time that a refused client is asked to wait. A shorter wait would not be worth it, a longer one would leave the client
 * idle.
 */
const RETRY_AFTER_MIN_MS = 10
const RETRY_AFTER_MAX_MS = 2000

export class ByteBudget {
  readonly what: string
  readonly maxBytes: number
  readonly #clock: Clock
  readonly #log: Log | undefined
  #usedBytes = 0
  #warned = false
  #refusedCount = 0
  /** The present window in which released bytes are measured. */
  #window = { startMs: 0, bytes: 0 }
  #drainBytesPerMs = 0
  /** Requests that wait for room, in the order in which they came. */
  readonly #waiting = new Set<{ readonly bytes: number; readonly proceed: () => void }>()
  #isLettingIn = false
  /** What may be taken by requests that do not wait, while others do. */
  #aheadBytes = 0

  /** `what` names the budget in messages, such as "produce bytes of the node". Without `log` the budget gives no warnings. */
  constructor(what: string, maxBytes: number, clock: Clock, log?: Log) {
    this.what = what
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

  /** Whether a request that has not waited may take what fits: not while others wait for it, unless those had their share. */
  get isOpen(): boolean {
    return this.#waiting.size === 0 || this.#aheadBytes > 0
  }

  /** Takes `bytes` for a request that has not waited. */
  takeAhead(bytes: number): void {
    this.#aheadBytes = Math.max(0, this.#aheadBytes - bytes)
    this.take(bytes)
  }

  /** Takes `bytes`. Call this only when `fits` has returned true. */
  take(bytes: number): void {
    this.#usedBytes += bytes
    if (!this.#warned && this.#usedBytes >= this.maxBytes * WARN_AT) {
      this.#warned = true
      this.#log?.warn('backpressure.near', { budget: this.what, usedBytes: this.#usedBytes, maxBytes: this.maxBytes })
    }
  }

  release(bytes: number): void {
    this.#usedBytes -= bytes
    if (this.#warned && this.#usedBytes <= this.maxBytes * CALM_AT) this.#warned = false
    this.#measureDrain(bytes)
    this.#letIn()
  }

  /**
   * Calls `proceed` once `bytes` fit and everyone who came earlier had a turn, but never before this call returns. `proceed` takes the
   * bytes at once, or leaves them to the next. Returns a function that ends the wait.
   */
  whenRoom(bytes: number, proceed: () => void): () => void {
    const waiter = { bytes, proceed }
    if (this.#waiting.size === 0) this.#aheadBytes = 0
    this.#waiting.add(waiter)
    this.#letIn()
    return () => {
      if (this.#waiting.delete(waiter)) this.#letIn()
    }
  }

  /** The error for a request that does not fit now. Counts it as refused. */
  refuse(bytes: number): TidemarkError {
    this.#refusedCount++
    return new TidemarkError('BUSY', `${this.what}: ${this.#usedBytes} of ${this.maxBytes} are in use, ${bytes} more do not fit`, {
      retryAfterMs: this.#retryAfterMs(bytes),
      outcome: 'failed',
    })
  }

  /** Runs in a microtask, because whoever releases bytes is in the middle of something. */
  #letIn(): void {
    if (this.#waiting.size === 0 || this.#isLettingIn) return
    this.#isLettingIn = true
    queueMicrotask(() => {
      this.#isLettingIn = false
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

  /** How long it takes until half of the budget is free, if it drains as fast as before. */
  #retryAfterMs(bytes: number): number {
    if (this.#drainBytesPerMs === 0) return 100
    const surplusBytes = this.#usedBytes + bytes - this.maxBytes * CALM_AT
    return Math.min(RETRY_AFTER_MAX_MS, Math.max(RETRY_AFTER_MIN_MS, Math.ceil(surplusBytes / this.#drainBytesPerMs)))
  }
}
