/** Checks that the reported outcome of a job never changes, and that a worker or a cancellation caused it. */
import type { Anomaly } from '../anomalies.ts'
import type { Entry } from '../history.ts'
import { cancellationsOf } from './check-delays.ts'
import { sumOf, type WorkloadResult } from './counts.ts'

type Outcome = Extract<Entry, { readonly op: 'outcome' }>

export function checkResults(history: readonly Entry[]): WorkloadResult {
  const anomalies: Anomaly[] = []
  const cancellations = cancellationsOf(history)
  const handled = new Set(history.flatMap((entry) => (entry.op === 'handled' ? [`${entry.at.join('@')} ${textOf(entry)}`] : [])))
  const reports = history.filter((entry) => entry.op === 'outcome')
  const outcomes = new Map<string, Outcome>()
  for (const report of reports) {
    const job = report.at.join('@')
    const [first, cancellation] = [outcomes.get(job), cancellations.get(job) ?? 'not requested']
    const what = `${report.process} found job ${job} ${textOf(report)}`
    if (first !== undefined) {
      if (textOf(first) !== textOf(report)) anomalies.push({ kind: 'changed-outcome', what: `${what}, after it was ${textOf(first)}` })
      continue
    }
    outcomes.set(job, report)
    if (cancellation !== 'unknown' && (report.state === 'cancelled') !== (cancellation === 'cancelled'))
      anomalies.push({ kind: 'wrong-outcome', what: `${what}, but its cancellation was reported as "${cancellation}"` })
    else if (report.state !== 'cancelled' && !handled.has(`${job} ${textOf(report)}`))
      anomalies.push({ kind: 'wrong-outcome', what: `${what}, which no worker returned for it` })
  }
  for (const entry of history)
    if (entry.op === 'submitted' && !outcomes.has(entry.at.join('@')))
      anomalies.push({ kind: 'lost-job', what: `job ${entry.at.join('@')} has no outcome` })
  const countOf = (state: string): number => sumOf([...outcomes.values()], (outcome) => outcome.state === state)
  const counts = { completed: countOf('completed'), failed: countOf('failed'), cancelled: countOf('cancelled') }
  return { anomalies, counts: { ...counts, 'repeated reports compared': reports.length - outcomes.size } }
}

function textOf({ state, result }: Pick<Outcome, 'state' | 'result'>): string {
  return `${state} with "${result}"`
}
