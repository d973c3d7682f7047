/** Detects a blocked event loop from the delay of a periodic timer, to explain why a session or a lease has expired. */
import type { Clock } from '../runtime/runtime.ts'

export class BlockDetector {
  readonly #clock: Clock
  readonly #periodMs: number
  #lastTickMs: number | undefined
  #longest = { durationMs: 0, endMs: 0 }

  constructor(clock: Clock, periodMs: number) {
    this.#clock = clock
    this.#periodMs = periodMs
  }

  /** Call this every `periodMs`. A block is remembered for `timeoutMs`, the duration of the session or lease. */
  tick(timeoutMs: number): void {
    const nowMs = this.#clock.monotonic()
    const durationMs = nowMs - (this.#lastTickMs ?? nowMs)
    this.#lastTickMs = nowMs
    if (durationMs > this.#longest.durationMs || nowMs - this.#longest.endMs > timeoutMs) this.#longest = { durationMs, endMs: nowMs }
  }

  /** The duration of the longest recent block. It can be too low by one period. */
  recentBlockMs(timeoutMs: number): number {
    this.tick(timeoutMs)
    return Math.max(0, this.#longest.durationMs - this.#periodMs)
  }

  /** Returns a clause for an error message if a recent block took a large part of the timeout, and otherwise an empty string. */
  explain(timeoutMs: number, option: string): string {
    if (this.recentBlockMs(timeoutMs) < timeoutMs / 4) return ''
    const { durationMs } = this.#longest
    const cause = `the event loop was blocked for about ${Math.max(1, Math.round(durationMs / 1000))} s, or the process was suspended`
    return `; ${cause}; move long synchronous work to a worker thread, or increase \`${option}\``
  }
}
