/** Notices when the writes to a controller's Raft store are slow. Each metadata change, including a failover, waits for such writes. */
import type { Clock } from '../../runtime/runtime.ts'

const SLOW_WRITE_MS = 1000
/** An unfinished write is reported from this age on. */
const HANGING_WRITE_MS = 5000
/** An idle store yields no more samples, so the last ones expire. */
const SAMPLE_LIFETIME_MS = 60_000

export class StoreLatency {
  readonly #clock: Pick<Clock, 'monotonic'>
  #startedMs: number | undefined
  #finishedMs = 0
  #lastMs = 0
  #previousMs = 0

  constructor(clock: Pick<Clock, 'monotonic'>) {
    this.#clock = clock
  }

  /** The duration of a write if the store is slow, and otherwise undefined. One slow write is ignored, because the process may have paused. */
  get slowWriteMs(): number | undefined {
    const nowMs = this.#clock.monotonic()
    const pendingMs = nowMs - (this.#startedMs ?? nowMs)
    if (pendingMs >= HANGING_WRITE_MS) return pendingMs
    const isSlow = Math.min(this.#lastMs, this.#previousMs) >= SLOW_WRITE_MS && nowMs - this.#finishedMs < SAMPLE_LIFETIME_MS
    return isSlow ? this.#lastMs : undefined
  }

  /** Times a write that has just started. Writes do not overlap, and a failed one stops the node. */
  async time(write: Promise<void>): Promise<void> {
    const startedMs = this.#clock.monotonic()
    this.#startedMs = startedMs
    await write
    this.#startedMs = undefined
    this.#finishedMs = this.#clock.monotonic()
    this.#previousMs = this.#lastMs
    this.#lastMs = this.#finishedMs - startedMs
  }
}
