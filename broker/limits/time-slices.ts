/**
 * Spreads expensive synchronous work over turns of the event loop, so that a burst of requests does not delay the node's heartbeats. Work
 * runs at once while the current slice has time left, and otherwise in the order of arrival in later turns.
 */
import type { Runtime } from '../../runtime/runtime.ts'

const SLICE_MS = 20

export class TimeSlices {
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>
  readonly #sliceMs: number
  readonly #waiting = new Set<() => void>()
  /** The time that work has taken in this turn. While it is above 0, the next turn is scheduled. */
  #usedMs = 0

  constructor(runtime: Pick<Runtime, 'clock' | 'timers'>, sliceMs: number = SLICE_MS) {
    this.#sliceMs = sliceMs
    this.#runtime = runtime
  }

  /** Only the synchronous part of `work` counts. */
  run<Result>(work: () => Promise<Result>): Promise<Result> {
    return new Promise((resolve) => this.call(() => resolve(new Promise<Result>((started) => started(work())))))
  }

  /** Like `run`, for work that has no result and does not throw. */
  call(work: () => void): void {
    if (this.#usedMs < this.#sliceMs && this.#waiting.size === 0) this.#timed(work)
    else this.#waiting.add(() => this.#timed(work))
  }

  #timed(work: () => void): void {
    const { clock, timers } = this.#runtime
    const startedMs = clock.monotonic()
    work()
    const tookMs = clock.monotonic() - startedMs
    if (this.#usedMs === 0 && tookMs > 0) timers.nextTurn(() => this.#beginTurn())
    this.#usedMs += tookMs
  }

  #beginTurn(): void {
    this.#usedMs = 0
    for (const start of this.#waiting) {
      if (this.#usedMs >= this.#sliceMs) return
      this.#waiting.delete(start)
      start()
    }
  }
}
