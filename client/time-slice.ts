/**
 * Keeps application code from starving the event loop. Awaiting a handler that does no I/O runs only microtasks, so a loop over a backlog
 * would delay heartbeats, commits, lease extensions and signals until the backlog ends.
 *
 * Every loop that calls application code therefore does this between two calls:
 *
 *     if (slice.isSpent()) await slice.next()
 *
 * All loops of a client share one slice, so the delay does not grow with the number of consumers, partitions or concurrent handlers.
 */
import type { Runtime } from '../runtime/runtime.ts'

const SLICE_MS = 10
/**
 * A request takes several event loop turns, and must not wait for a long handler call in each of them. A slice that has lasted
 * `LONG_SLICE_MS` is therefore followed by a pause of a fraction of its duration.
 */
const LONG_SLICE_MS = 100
const PAUSE_FRACTION = 0.02
const PAUSE_MAX_MS = 100
/** Enough microtasks for a resumed loop to reach the application's code, even through an async iterator. */
const MICROTASKS_PER_RESUME = 16
/** A sampler skips clock reads only while they would be less than this far apart, and skips at most `SKIPPED_MAX` in a row. */
const SAMPLE_INTERVAL_MS = 0.1
const SKIPPED_MAX = 15

export class TimeSlice {
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>
  /** The waiting loops, in order of arrival. */
  readonly #waiting: (() => void)[] = []
  #isOpen = false
  #startMs = 0

  constructor(runtime: Pick<Runtime, 'clock' | 'timers'>) {
    this.#runtime = runtime
  }

  /** Whether the caller must await `next`. The first call in an event loop turn starts the slice. */
  isSpent(nowMs: number = this.#runtime.clock.monotonic()): boolean {
    if (this.#isOpen) return nowMs - this.#startMs >= SLICE_MS
    this.#isOpen = true
    this.#startMs = nowMs
    this.#runtime.timers.nextTurn(this.#onTurn)
    return false
  }

  /** Resolves in a later slice. The caller then makes one call without checking again, so that no loop can starve another. */
  next(): Promise<void> {
    return new Promise((resolve) => this.#waiting.push(resolve))
  }

  /** Returns a cheaper `isSpent` for one loop whose iterations may take less time than a few clock reads. */
  sampler(): () => boolean {
    let [skipCount, leftCount, lastMs] = [0, 0, Number.NEGATIVE_INFINITY]
    return () => {
      if (leftCount-- > 0) return false
      const nowMs = this.#runtime.clock.monotonic()
      leftCount = skipCount = nowMs - lastMs < SAMPLE_INTERVAL_MS ? Math.min(SKIPPED_MAX, 2 * skipCount + 1) : 0
      lastMs = nowMs
      return this.isSpent(nowMs)
    }
  }

  readonly #onTurn = (): void => {
    const { clock, timers } = this.#runtime
    const elapsedMs = clock.monotonic() - this.#startMs
    if (this.#waiting.length === 0) this.#isOpen = false
    else if (elapsedMs < LONG_SLICE_MS) void this.#resume()
    else timers.after(Math.min(PAUSE_MAX_MS, elapsedMs * PAUSE_FRACTION), () => timers.nextTurn(() => void this.#resume()))
  }

  /** Starts a new slice, and resumes the waiting loops one at a time while it lasts. */
  async #resume(): Promise<void> {
    this.#isOpen = false
    while (this.#waiting.length > 0 && !this.isSpent()) {
      this.#waiting.shift()?.()
      for (let count = 0; count < MICROTASKS_PER_RESUME; count++) await Promise.resolve()
    }
  }
}
