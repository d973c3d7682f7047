/** Derives the completions and failed attempts per minute from the totals of queue partitions, and keeps them for an hour. Pure. */
import type { QueueTotals } from '../queues/state/queue-state.ts'
import { LagCurves, POINT_MS } from './lag-curves.ts'

type Totals = Pick<QueueTotals, 'completed' | 'failed'>

interface CountedPartition {
  readonly topicId: string
  readonly partition: number
  readonly totals: Totals
}

/** The counts in the minute before each time (Unix time in seconds). Null if a count is unknown. */
export type JobRateCurve = { readonly times: readonly number[] } & Readonly<Record<keyof Totals, readonly (number | null)[]>>

export class JobRates {
  /** Its series `records` holds the completions, and `ms` the failed attempts. */
  readonly #curves = new LagCurves()
  /** The samples of the last minute, oldest first. */
  #recent: { readonly point: number; readonly totals: ReadonlyMap<string, Totals> }[] = []

  sample(point: number, queues: ReadonlyMap<string, readonly CountedPartition[]>): void {
    const recent = this.#recent.filter((one) => one.point >= point - 60_000 / POINT_MS)
    const current = new Map<string, Totals>()
    this.#curves.begin(point)
    for (const [name, partitions] of queues) {
      let [completed, failed] = [0, 0]
      for (const { topicId, partition, totals } of partitions) {
        const key = `${topicId} ${partition} ${name}`
        const before = recent.find((one) => one.totals.has(key))?.totals.get(key)
        completed += increaseOf(before?.completed, totals.completed)
        failed += increaseOf(before?.failed, totals.failed)
        current.set(key, totals)
      }
      this.#curves.record(point, name, { records: completed, ms: failed })
    }
    this.#curves.end(point)
    this.#recent = [...recent, { point, totals: current }]
  }

  curveOf(name: string, point: number): JobRateCurve {
    const { times, records, ms } = this.#curves.curveOf(name, point)
    return { times, completed: records, failed: ms }
  }
}

/** NaN without an earlier total, as after a failover. A total decreases only if the queue was reset. */
function increaseOf(before: number | undefined, total: number): number {
  if (before === undefined) return total === 0 ? 0 : Number.NaN
  return total < before ? total : total - before
}
