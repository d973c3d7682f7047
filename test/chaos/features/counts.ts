/** The counts that show that each workload of a run did work. */
import type { Anomaly } from '../anomalies.ts'

/** Numbers of operations, by description. None of them may be 0 in a run with `--all-features`. */
export type Counts = Readonly<Record<string, number>>

export interface WorkloadResult {
  readonly anomalies: readonly Anomaly[]
  readonly counts: Counts
}

export function sumOf<T>(items: readonly T[], countOf: (item: T) => number | boolean): number {
  return items.reduce((sum, item) => sum + Number(countOf(item)), 0)
}

export function checkWork(work: Readonly<Record<string, Counts>>): Anomaly[] {
  return Object.entries(work).flatMap(([feature, counts]) =>
    Object.entries(counts).flatMap(([what, count]): Anomaly[] =>
      count > 0 ? [] : [{ kind: 'idle-workload', what: `${feature}: 0 ${what}` }],
    ),
  )
}
