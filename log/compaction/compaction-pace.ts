/**
 * Throttles compaction: limits the bytes read and written per second, and yields to the event loop every few milliseconds.
 */
import { sleep } from '../../protocol/retry.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import { nextTurn } from '../../runtime/turns.ts'

/** How long compaction runs before it yields. */
const TIME_SLICE_MS = 2
/** Minimum throttle delay. Shorter delays accumulate instead of each starting a timer. */
const WAIT_MIN_MS = 10

export class CompactionPace {
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>
  readonly #bytesPerMs: number
  readonly #lowerPriority: CompactionPace | undefined
  #sliceStartMs = 0
  /** The monotonic time until which compaction must wait to stay within the rate limit. */
  #throttledUntilMs = 0

  /** A `bytesPerSecond` of 0 means unlimited. The bytes also count against `lowerPriority`, which gets only what is left of its rate. */
  constructor(runtime: Pick<Runtime, 'clock' | 'timers'>, bytesPerSecond: number, lowerPriority?: CompactionPace) {
    this.#runtime = runtime
    this.#lowerPriority = lowerPriority
    this.#bytesPerMs = bytesPerSecond === 0 ? Number.POSITIVE_INFINITY : bytesPerSecond / 1000
  }

  /** Whether compaction has used up its time slice and should call `pause`. */
  get shouldYield(): boolean {
    return this.#runtime.clock.monotonic() - this.#sliceStartMs >= TIME_SLICE_MS
  }

  /** Yields to the event loop. Rejects with the signal's reason if aborted. */
  async pause(signal: AbortSignal): Promise<void> {
    await nextTurn(this.#runtime.timers)
    this.#sliceStartMs = this.#runtime.clock.monotonic()
    signal.throwIfAborted()
  }

  /** Counts bytes read or written, and waits until the rate limit allows more. Rejects immediately with the signal's reason if aborted. */
  async spend(bytes: number, signal: AbortSignal): Promise<void> {
    signal.throwIfAborted()
    const nowMs = this.#runtime.clock.monotonic()
    this.#charge(bytes, nowMs)
    if (this.#lowerPriority !== undefined) this.#lowerPriority.#charge(bytes, nowMs)
    const waitMs = this.#throttledUntilMs - nowMs
    if (waitMs >= WAIT_MIN_MS) await this.#wait(waitMs, signal)
    else if (this.shouldYield) await this.pause(signal)
  }

  #charge(bytes: number, nowMs: number): void {
    this.#throttledUntilMs = Math.max(this.#throttledUntilMs, nowMs) + bytes / this.#bytesPerMs
  }

  async #wait(delayMs: number, signal: AbortSignal): Promise<void> {
    // An abort is rethrown below with the signal's own reason.
    await sleep(delayMs, this.#runtime.timers, signal).catch(() => {})
    this.#sliceStartMs = this.#runtime.clock.monotonic()
    signal.throwIfAborted()
  }
}
