/**
 * Spreads expensive synchronous work over turns of the event loop, so that a burst of requests does not delay the node's heartbeats. Work
 * runs at once while the current slice has time left, and otherwise in the order of arrival in later turns.
 */
import type { Runtime } from '../../runtime/runtime.ts'

const SLICE_MS = 20

export class TimeSlices {
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>
  readonly #waiting = new Set<() => void>()
  /** The time that work has taken in this turn. While it is above 0, the next turn is scheduled. */
  #usedMs = 0

  constructor(runtime: Pick<Runtime, 'clock' | 'timers'>) {
    this.#runtime = runtime
  }

  /** Only the synchronous part of `work` counts. */
  run<Result>(work: () => Promise<Result>): Promise<Result> {
    if (this.#usedMs < SLICE_MS && this.#waiting.size === 0) return this.#timed(work)
    return new Promise((resolve) => void this.#waiting.add(() => resolve(this.#timed(work))))
  }

  #timed<Result>(work: () => Promise<Result>): Promise<Result> {
    const { clock, timers } = this.#runtime
    const startedMs = clock.monotonic()
    const result = new Promise<Result>((resolve) => resolve(work()))
    const tookMs = clock.monotonic() - startedMs
    if (this.#usedMs === 0 && tookMs > 0) timers.nextTurn(() => this.#beginTurn())
    this.#usedMs += tookMs
    return result
  }

  #beginTurn(): void {
    this.#usedMs = 0
    for (const start of this.#waiting) {
      if (this.#usedMs >= SLICE_MS) return
      this.#waiting.delete(start)
      start()
    }
  }
}
