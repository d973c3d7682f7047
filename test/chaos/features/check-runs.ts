/** Checks that every workflow run completes with the one recorded result of its first step, and writes its record once. */
import type { Anomaly } from '../anomalies.ts'
import type { Entry } from '../history.ts'
import type { WorkloadResult } from './counts.ts'

export function checkRuns(history: readonly Entry[]): WorkloadResult {
  const anomalies: Anomaly[] = []
  const runs = Map.groupBy(
    history.filter((entry) => entry.op === 'run'),
    ({ run }) => run,
  )
  for (const [run, entries] of runs) {
    const resultsOf = (wanted: string): string[] => entries.flatMap(({ type, result }) => (type === wanted ? [result] : []))
    const [results, records] = [resultsOf('completed'), resultsOf('announced')]
    if (results.length === 0) anomalies.push({ kind: 'lost-job', what: `run ${run} has not completed` })
    else if (records.length !== 1)
      anomalies.push({ kind: records.length > 1 ? 'duplicate' : 'lost-write', what: `run ${run} has ${records.length} records` })
    if (new Set([...results, ...records, ...resultsOf('replayed')]).size > 1)
      anomalies.push({ kind: 'changed-outcome', what: `the first step of run ${run} has had several results` })
  }
  return { anomalies, counts: { 'runs completed': runs.size } }
}
