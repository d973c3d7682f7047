/**
 * Times out writes that are still waiting for their acknowledgement at their deadline. One timer serves all partitions, and runs only while
 * a write is waiting. It keeps running during shutdown, which waits for background tasks that may be waiting for a write.
 */
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import type { Partition } from './partition.ts'

const SWEEP_INTERVAL_MS = 1000

export class AckTimeouts {
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>
  readonly #waiting = new Set<Partition>()
  #timer: Timer | undefined
  #isClosed = false

  constructor(runtime: Pick<Runtime, 'clock' | 'timers'>) {
    this.#runtime = runtime
  }

  /** Starts checking the deadlines of a partition's pending acknowledgements, until it has none left. */
  watch(partition: Partition): void {
    this.#waiting.add(partition)
    this.#schedule()
  }

  close(): void {
    this.#isClosed = true
    this.#timer?.cancel()
    this.#timer = undefined
  }

  #schedule(): void {
    this.#timer ??= this.#runtime.timers.after(SWEEP_INTERVAL_MS, () => this.#sweep())
  }

  #sweep(): void {
    this.#timer = undefined
    const nowMs = this.#runtime.clock.monotonic()
    for (const partition of this.#waiting) {
      partition.expireWaiters(nowMs)
      if (!partition.isWaiting) this.#waiting.delete(partition)
    }
    if (this.#waiting.size > 0 && !this.#isClosed) this.#schedule()
  }
}
