/** Backpressure for a producer: limits the total size of its unacknowledged records. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Timers } from '../../runtime/runtime.ts'
import { cancelled } from '../../protocol/retry.ts'

/** A caller that is waiting for buffer space. */
interface Waiter {
  readonly bytes: number
  /** Whether to reserve the space, or only wait until it is available. */
  readonly isTaking: boolean
  readonly granted: PromiseWithResolvers<void>
}

/** The producer's memory budget. Waiters are served in FIFO order, to preserve the order of sends. */
export class SendBuffer {
  readonly #limitBytes: number
  readonly #maxBlockMs: number
  readonly #timers: Timers
  readonly #cause: (() => TidemarkError | undefined) | undefined
  #usedBytes = 0
  readonly #waiters: Waiter[] = []

  /** `cause` may return a more specific error than `BUFFER_FULL`. */
  constructor(limitBytes: number, maxBlockMs: number, timers: Timers, cause?: () => TidemarkError | undefined) {
    this.#cause = cause
    this.#limitBytes = limitBytes
    this.#maxBlockMs = maxBlockMs
    this.#timers = timers
  }

  get usedBytes(): number {
    return this.#usedBytes
  }

  /** Reserves space if it is available and there are no waiters. */
  tryTake(bytes: number): boolean {
    if (this.#waiters.length > 0 || !this.#fits(bytes)) return false
    this.#usedBytes += bytes
    return true
  }

  /** Adds to a reservation that `tryTake` has just granted, even if that exceeds the limit. `bytes` may be negative. */
  adjust(bytes: number): void {
    this.#usedBytes += bytes
  }

  /**
   * Reserves space, waiting if necessary. Rejects with `BUFFER_FULL` after `waitMs` (the remainder of `maxBlock`), or with `CANCELLED` if
   * `signal` aborts.
   */
  async take(bytes: number, waitMs: number, signal: AbortSignal | undefined): Promise<void> {
    if (this.tryTake(bytes)) return
    // Fail immediately if no time is left. Thousands of sends can time out together, and each would otherwise create a timer.
    if (waitMs <= 0) throw this.#full(bytes)
    await this.#wait(bytes, true, waitMs, signal)
  }

  /** Waits until `bytes` are available, without reserving them. */
  async waitForSpace(bytes: number, signal: AbortSignal | undefined): Promise<void> {
    if (this.#waiters.length > 0 || !this.#fits(bytes)) await this.#wait(bytes, false, this.#maxBlockMs, signal)
  }

  release(bytes: number): void {
    this.#usedBytes -= bytes
    for (let first = this.#waiters[0]; first !== undefined && this.#fits(first.bytes); first = this.#waiters[0]) {
      this.#waiters.shift()
      if (first.isTaking) this.#usedBytes += first.bytes
      first.granted.resolve()
    }
  }

  /** Rejects all waiters. */
  close(error: TidemarkError): void {
    for (const waiter of this.#waiters.splice(0)) waiter.granted.reject(error)
  }

  /** Whether `bytes` more fit in the buffer. An empty buffer accepts a record of any size. */
  #fits(bytes: number): boolean {
    return this.#usedBytes === 0 || this.#usedBytes + bytes <= this.#limitBytes
  }

  async #wait(bytes: number, isTaking: boolean, waitMs: number, signal: AbortSignal | undefined): Promise<void> {
    if (signal?.aborted) throw cancelled(signal, 'failed')
    const waiter: Waiter = { bytes, isTaking, granted: Promise.withResolvers<void>() }
    const leave = (error: TidemarkError): void => {
      const at = this.#waiters.indexOf(waiter)
      if (at < 0) return
      this.#waiters.splice(at, 1)
      waiter.granted.reject(error)
      // A smaller waiter behind this one may fit now.
      this.release(0)
    }
    const abort = (): void => leave(cancelled(signal, 'failed'))
    const timer = this.#timers.after(waitMs, () => leave(this.#full(bytes)))
    signal?.addEventListener('abort', abort, { once: true })
    this.#waiters.push(waiter)
    try {
      await waiter.granted.promise
    } finally {
      timer.cancel()
      signal?.removeEventListener('abort', abort)
    }
  }

  #full(bytes: number): TidemarkError {
    const detail = `timed out after ${this.#maxBlockMs} ms waiting for ${bytes} bytes in the producer buffer of ${this.#limitBytes} bytes`
    const cause = this.#cause?.()
    return new TidemarkError(cause?.code ?? 'BUFFER_FULL', cause ? `${detail}: ${cause.message}` : detail, { outcome: 'failed' })
  }
}
