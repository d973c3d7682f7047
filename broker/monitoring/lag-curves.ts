/**
 * How far groups and queues were behind in the last hour: a point every half minute. Who was behind at no time takes little more than a name here,
 * and each of the others a kilobyte. Pure.
 */

/** The points of all nodes are at the same times, so that they can be put together. */
export const POINT_MS = 30_000
const POINTS_MAX = 120

/** Who begins to fall behind when there are so many has no curve. */
const CURVES_MAX = 10_000

export interface Lag {
  /** NaN: some leader did not answer. */
  readonly records: number
  /** The age of the oldest record that is still to be read. NaN: as above. */
  readonly ms: number
}

/** One value for each point in time at which this node kept the group or queue, the oldest first. */
export interface LagCurve {
  /** Seconds since 1970. */
  readonly times: readonly number[]
  /** Null: not known. */
  readonly records: readonly (number | null)[]
  readonly ms: readonly (number | null)[]
}

interface Kept {
  /** The first point since when it was always there. */
  since: number
  seenAt: number
  /** The last point at which it was behind. */
  behindAt: number
  /** First the records, then the times. Undefined: it was not behind within the hour. */
  values: Float32Array | undefined
}

/** Stands where the group or queue was not here: another node kept it, or nobody. */
const ABSENT = -1

export class LagCurves {
  readonly #kept = new Map<string, Kept>()
  /** Which point stands at each place; 0: none, or one that is not complete. */
  readonly #points = new Float64Array(POINTS_MAX)
  #last = 0
  #curveCount = 0

  /** Of those that were behind. */
  get curveCount(): number {
    return this.#curveCount
  }

  /** Points are counted from 1970. Who is not noted before `end` is not there. */
  begin(point: number): void {
    this.#points[point % POINTS_MAX] = 0
    for (const [name, kept] of this.#kept) {
      if (kept.values !== undefined && kept.behindAt <= point - POINTS_MAX) {
        kept.values = undefined
        this.#curveCount--
      }
      if (kept.values !== undefined) write(kept.values, point, { records: ABSENT, ms: ABSENT })
      else if (kept.seenAt < this.#last) this.#kept.delete(name)
    }
  }

  note(point: number, name: string, lag: Lag): void {
    let kept = this.#kept.get(name)
    if (kept === undefined) {
      kept = { since: point, seenAt: point, behindAt: 0, values: undefined }
      this.#kept.set(name, kept)
    }
    if (kept.seenAt < this.#last) kept.since = point
    kept.seenAt = point
    const isBehind = lag.records !== 0 || lag.ms !== 0
    if (isBehind && kept.values === undefined && this.#curveCount < CURVES_MAX) {
      kept.values = valuesSince(Math.max(kept.since, kept.behindAt + 1), point)
      this.#curveCount++
    }
    if (isBehind) kept.behindAt = point
    if (kept.values !== undefined) write(kept.values, point, lag)
  }

  end(point: number): void {
    this.#points[point % POINTS_MAX] = point
    this.#last = point
  }

  /** As it is known at `point`. */
  curveOf(name: string, point: number): LagCurve {
    const kept = this.#kept.get(name)
    const known = [...this.#points].filter((one) => one > point - POINTS_MAX && one <= point && isThere(kept, one)).sort((a, b) => a - b)
    const valuesFrom = (start: number): (number | null)[] =>
      known.map((one) => {
        const value = kept?.values?.[start + (one % POINTS_MAX)] ?? 0
        return Number.isNaN(value) ? null : Math.round(value)
      })
    return { times: known.map((one) => (one * POINT_MS) / 1000), records: valuesFrom(0), ms: valuesFrom(POINTS_MAX) }
  }
}

function isThere(kept: Kept | undefined, point: number): boolean {
  if (kept?.values !== undefined) return kept.values[point % POINTS_MAX] !== ABSENT
  // It may have been behind without a curve.
  return kept !== undefined && point >= kept.since && point > kept.behindAt
}

/** Of one that was not behind from `since` until before `point`. */
function valuesSince(since: number, point: number): Float32Array {
  const values = new Float32Array(2 * POINTS_MAX).fill(ABSENT)
  for (let one = Math.max(since, point - POINTS_MAX + 1); one < point; one++) write(values, one, { records: 0, ms: 0 })
  return values
}

function write(values: Float32Array, point: number, { records, ms }: Lag): void {
  values[point % POINTS_MAX] = records
  values[POINTS_MAX + (point % POINTS_MAX)] = ms
}
