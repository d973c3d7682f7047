/**
 * How much went through the node in the last hour, for the console: people look when something has happened already. A point every ten seconds,
 * some kilobytes in all, and nothing on the disk.
 */
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import type { Counters } from '../limits/counters.ts'

const EVERY_MS = 10_000
const POINTS_MAX = 360

/** One value for each point in time, the oldest first. */
export interface Rates {
  /** Seconds since 1970. */
  readonly times: readonly number[]
  /** Each a second. */
  readonly recordsIn: readonly number[]
  readonly bytesIn: readonly number[]
  readonly bytesOut: readonly number[]
}

export class Traffic {
  readonly #counters: Counters
  readonly #runtime: Runtime
  readonly #timer: Timer
  /** What the counters said at each point, in turn; the point after the newest is the oldest. */
  readonly #times = new Float64Array(POINTS_MAX + 1)
  readonly #recordsIn = new Float64Array(POINTS_MAX + 1)
  readonly #bytesIn = new Float64Array(POINTS_MAX + 1)
  readonly #bytesOut = new Float64Array(POINTS_MAX + 1)
  #count = 0

  constructor(counters: Counters, runtime: Runtime) {
    this.#counters = counters
    this.#runtime = runtime
    this.#note()
    this.#timer = runtime.timers.every(EVERY_MS, () => this.#note())
  }

  get rates(): Rates {
    const kept = Math.min(this.#count, POINTS_MAX + 1)
    const places = Array.from({ length: kept }, (_, at) => (this.#count - kept + at) % (POINTS_MAX + 1))
    const rateOf = (counter: Float64Array): number[] =>
      places.slice(1).map((place, at) => {
        const before = places[at] as number
        const seconds = ((this.#times[place] as number) - (this.#times[before] as number)) / 1000
        return seconds <= 0 ? 0 : ((counter[place] as number) - (counter[before] as number)) / seconds
      })
    return {
      times: places.slice(1).map((place) => Math.round((this.#times[place] as number) / 1000)),
      recordsIn: rateOf(this.#recordsIn),
      bytesIn: rateOf(this.#bytesIn),
      bytesOut: rateOf(this.#bytesOut),
    }
  }

  async close(): Promise<void> {
    this.#timer.cancel()
  }

  #note(): void {
    const place = this.#count++ % (POINTS_MAX + 1)
    this.#times[place] = this.#runtime.clock.now()
    this.#recordsIn[place] = this.#counters.producedRecordCount
    this.#bytesIn[place] = this.#counters.producedBytes
    this.#bytesOut[place] = this.#counters.fetchedBytes
  }
}
