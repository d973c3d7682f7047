/**
 * The node's throughput over the last hour, so that the console can show what happened before it was opened. Sampled every ten seconds and
 * kept in a few kilobytes of memory.
 */
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import type { Counters } from '../limits/counters.ts'
import type { ClusterTime } from '../membership/cluster-time.ts'

const SAMPLE_INTERVAL_MS = 10_000
const POINTS_MAX = 360

/** The node's throughput history. Each array has one value per sample, oldest first. */
export interface Rates {
  /** The time of each sample, as Unix time in seconds. */
  readonly times: readonly number[]
  /** Records produced per second. `bytesIn` and `bytesOut` are the bytes produced and fetched per second. */
  readonly recordsIn: readonly number[]
  readonly bytesIn: readonly number[]
  readonly bytesOut: readonly number[]
}

export class Traffic {
  readonly #counters: Counters
  readonly #runtime: Runtime
  readonly #time: Pick<ClusterTime, 'now'>
  readonly #timer: Timer
  /** Ring buffers of the sample times (monotonic) and counter values. */
  readonly #times = new Float64Array(POINTS_MAX + 1)
  readonly #recordsIn = new Float64Array(POINTS_MAX + 1)
  readonly #bytesIn = new Float64Array(POINTS_MAX + 1)
  readonly #bytesOut = new Float64Array(POINTS_MAX + 1)
  #count = 0

  constructor(counters: Counters, runtime: Runtime, time: Pick<ClusterTime, 'now'>) {
    this.#counters = counters
    this.#runtime = runtime
    this.#time = time
    this.#sample()
    this.#timer = runtime.timers.every(SAMPLE_INTERVAL_MS, () => this.#sample())
  }

  get rates(): Rates {
    const sampleCount = Math.min(this.#count, POINTS_MAX + 1)
    const slots = Array.from({ length: sampleCount }, (_, at) => (this.#count - sampleCount + at) % (POINTS_MAX + 1))
    const rateOf = (counter: Float64Array): number[] =>
      slots.slice(1).map((slot, at) => {
        const before = slots[at] as number
        const seconds = ((this.#times[slot] as number) - (this.#times[before] as number)) / 1000
        return seconds <= 0 ? 0 : ((counter[slot] as number) - (counter[before] as number)) / seconds
      })
    const offsetMs = this.#time.now() - this.#runtime.clock.monotonic()
    return {
      times: slots.slice(1).map((slot) => Math.round(((this.#times[slot] as number) + offsetMs) / 1000)),
      recordsIn: rateOf(this.#recordsIn),
      bytesIn: rateOf(this.#bytesIn),
      bytesOut: rateOf(this.#bytesOut),
    }
  }

  async close(): Promise<void> {
    this.#timer.cancel()
  }

  #sample(): void {
    const slot = this.#count++ % (POINTS_MAX + 1)
    this.#times[slot] = this.#runtime.clock.monotonic()
    this.#recordsIn[slot] = this.#counters.producedRecordCount
    this.#bytesIn[slot] = this.#counters.producedBytes
    this.#bytesOut[slot] = this.#counters.fetchedBytes
  }
}
