/**
 * In-memory time series of the lag of each group and queue over the last hour, with one sample (a "point") every 30 seconds. A group or
 * queue that had no lag in that hour stores little more than its name; any other uses about 1 KB. This module does no I/O and reads no
 * clock.
 */

/** The sampling interval. All nodes sample at multiples of this interval, so that their series can be merged. */
export const POINT_MS = 30_000
const POINTS_MAX = 120

/** Maximum number of groups and queues whose lag values are stored. At this limit, the lag of further ones is not recorded. */
const CURVES_MAX = 10_000

export interface Lag {
  /** The lag in records. NaN if a partition leader did not respond. */
  readonly records: number
  /** The age of the oldest unread record, in milliseconds. NaN if a partition leader did not respond. */
  readonly ms: number
}

/** The lag history of a group or queue, oldest sample first. It has only the samples taken while this node was the coordinator. */
export interface LagCurve {
  /** The time of each sample, as Unix time in seconds. */
  readonly times: readonly number[]
  /** The lag of each sample, in records and (`ms`) in milliseconds. Null if the lag was unknown. */
  readonly records: readonly (number | null)[]
  readonly ms: readonly (number | null)[]
}

interface Series {
  /** The number of the first sample since which this group or queue has been sampled without a gap. */
  since: number
  seenAt: number
  /** The number of the last sample with nonzero lag. */
  behindAt: number
  /** Two ring buffers: lag in records, then lag in milliseconds. Undefined if there was no lag in the last hour. */
  values: Float32Array | undefined
}

/** The value stored for a sample that was taken while this node did not coordinate the group or queue. */
const ABSENT = -1

export class LagCurves {
  readonly #series = new Map<string, Series>()
  /**
   * The sample number (Unix time divided by `POINT_MS`) that each ring buffer slot holds. 0 if the slot is empty or its sample is
   * incomplete.
   */
  readonly #points = new Float64Array(POINTS_MAX)
  #last = 0
  #curveCount = 0

  /** The number of groups and queues that have ring buffers of lag values allocated. */
  get curveCount(): number {
    return this.#curveCount
  }

  /**
   * Starts the sample with the number `point`, which is Unix time divided by `POINT_MS`. A group or queue that is not passed to `record`
   * before `end` gets no value in this sample.
   */
  begin(point: number): void {
    this.#points[point % POINTS_MAX] = 0
    for (const [name, series] of this.#series) {
      if (series.values !== undefined && series.behindAt <= point - POINTS_MAX) {
        series.values = undefined
        this.#curveCount--
      }
      if (series.values !== undefined) write(series.values, point, { records: ABSENT, ms: ABSENT })
      else if (series.seenAt < this.#last) this.#series.delete(name)
    }
  }

  record(point: number, name: string, lag: Lag): void {
    let series = this.#series.get(name)
    if (series === undefined) {
      series = { since: point, seenAt: point, behindAt: 0, values: undefined }
      this.#series.set(name, series)
    }
    if (series.seenAt < this.#last) series.since = point
    series.seenAt = point
    const isBehind = lag.records !== 0 || lag.ms !== 0
    if (isBehind && series.values === undefined && this.#curveCount < CURVES_MAX) {
      series.values = valuesSince(Math.max(series.since, series.behindAt + 1), point)
      this.#curveCount++
    }
    if (isBehind) series.behindAt = point
    if (series.values !== undefined) write(series.values, point, lag)
  }

  end(point: number): void {
    this.#points[point % POINTS_MAX] = point
    this.#last = point
  }

  /** Returns the lag history of a group or queue for the hour that ends with the sample number `point`. */
  curveOf(name: string, point: number): LagCurve {
    const series = this.#series.get(name)
    const known = [...this.#points]
      .filter((one) => one > point - POINTS_MAX && one <= point && hasSample(series, one))
      .sort((a, b) => a - b)
    const valuesFrom = (start: number): (number | null)[] =>
      known.map((one) => {
        const value = series?.values?.[start + (one % POINTS_MAX)] ?? 0
        return Number.isNaN(value) ? null : Math.round(value)
      })
    return { times: known.map((one) => (one * POINT_MS) / 1000), records: valuesFrom(0), ms: valuesFrom(POINTS_MAX) }
  }
}

function hasSample(series: Series | undefined, point: number): boolean {
  if (series?.values !== undefined) return series.values[point % POINTS_MAX] !== ABSENT
  // A series without stored values is known to have had zero lag only after `behindAt`. Earlier samples may have had lag that was not
  // stored because of `CURVES_MAX`.
  return series !== undefined && point >= series.since && point > series.behindAt
}

/** Allocates the ring buffers of a series, and fills in zero lag for the samples from `since` up to, but excluding, `point`. */
function valuesSince(since: number, point: number): Float32Array {
  const values = new Float32Array(2 * POINTS_MAX).fill(ABSENT)
  for (let one = Math.max(since, point - POINTS_MAX + 1); one < point; one++) write(values, one, { records: 0, ms: 0 })
  return values
}

function write(values: Float32Array, point: number, { records, ms }: Lag): void {
  values[point % POINTS_MAX] = records
  values[POINTS_MAX + (point % POINTS_MAX)] = ms
}
