/** A timer for a wall-clock time that tolerates clock adjustments. */
import type { Timer, Timers } from '../../runtime/runtime.ts'

/** The maximum duration of one timer. Longer waits are split, because the wall clock may be adjusted while the timer runs. */
const TIMER_MAX_MS = 60_000

export class Alarm {
  readonly #timers: Timers
  readonly #nowMs: () => number
  readonly #callback: () => void
  #scheduled: { readonly atMs: number; readonly timer: Timer } | undefined

  /** `callback` may be called early. It must check the time, and set the alarm again if necessary. */
  constructor(timers: Timers, nowMs: () => number, callback: () => void) {
    this.#timers = timers
    this.#nowMs = nowMs
    this.#callback = callback
  }

  /** Sets the alarm for `atMs`, unless it is already set for the same or an earlier time. */
  set(atMs: number): void {
    if (this.#scheduled !== undefined && this.#scheduled.atMs <= atMs) return
    this.cancel()
    const waitMs = Math.min(TIMER_MAX_MS, Math.max(0, atMs - this.#nowMs()))
    const timer = this.#timers.after(waitMs, () => {
      this.#scheduled = undefined
      this.#callback()
    })
    this.#scheduled = { atMs, timer }
  }

  cancel(): void {
    this.#scheduled?.timer.cancel()
    this.#scheduled = undefined
  }
}
