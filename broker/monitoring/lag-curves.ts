/**
 * In-memory time series of group and queue lag for the last hour, with one point every 30 seconds. An entry that had no lag in that hour
 * stores little more than its name; any other entry uses about 1 KB. No I/O or clock access.
 */

/** Points are aligned to multiples of this interval on all nodes, so that their series can be merged. */
export const POINT_MS = 30_000
const POINTS_MAX = 120

/** At this limit, entries that start to lag get no series. */
const CURVES_MAX = 10_000

export interface Lag {
  /** NaN if a leader did not respond. */
  readonly records: number
  /** Age of the oldest unread record. NaN if a leader did not respond. */
  readonly ms: number
}

/** One value for each point at which this node coordinated the group or queue, oldest first. */
export interface LagCurve {
  /** Unix time in seconds. */
  readonly times: readonly number[]
  /** Null if unknown. */
  readonly records: readonly (number | null)[]
  readonly ms: readonly (number | null)[]
}

interface Series {
  /** The first point of the current unbroken run of samples. */
  since: number
  seenAt: number
  /** The last point with nonzero lag. */
  behindAt: number
  /** Two ring buffers: lag in records, then lag in milliseconds. Undefined if there was no lag in the last hour. */
  values: Float32Array | undefined
}

/** Marks a point at which this node did not coordinate the group or queue. */
const ABSENT = -1

export class LagCurves {
  readonly #series = new Map<string, Series>()
  /** The point number stored in each ring buffer slot; 0 if the slot is empty or its sampling is incomplete. */
  readonly #points = new Float64Array(POINTS_MAX)
  #last = 0
  #curveCount = 0

  /** Number of entries that have a series allocated. */
  get curveCount(): number {
    return this.#curveCount
  }

  /** Starts sampling `point`, which is Unix time divided by `POINT_MS`. Entries that are not recorded before `end` count as absent. */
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

  /** The series for the hour that ends at `point`. */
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
  // Earlier points may have had lag that was not stored because of `CURVES_MAX`.
  return series !== undefined && point >= series.since && point > series.behindAt
}

/** Allocates a series with zero lag from `since` up to, but excluding, `point`. */
function valuesSince(since: number, point: number): Float32Array {
  const values = new Float32Array(2 * POINTS_MAX).fill(ABSENT)
  for (let one = Math.max(since, point - POINTS_MAX + 1); one < point; one++) write(values, one, { records: 0, ms: 0 })
  return values
}

function write(values: Float32Array, point: number, { records, ms }: Lag): void {
  values[point % POINTS_MAX] = records
  values[POINTS_MAX + (point % POINTS_MAX)] = ms
}
