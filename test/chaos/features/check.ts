/** Checks the histories of the workloads that `--all-features` adds, and counts their work. */
import { ERRORS, type ErrorCode } from '../../../protocol/errors.ts'
import type { Anomaly } from '../anomalies.ts'
import type { Entry } from '../history.ts'
import { checkAmqp } from './check-amqp.ts'
import { checkArchive } from './check-archive.ts'
import { checkDelays, checkSchedule } from './check-delays.ts'
import { checkLedger } from './check-ledger.ts'
import { checkResults } from './check-results.ts'
import { checkRoutes } from './check-routes.ts'
import { checkRuns } from './check-runs.ts'
import { checkTable } from './check-table.ts'
import type { Counts, WorkloadResult } from './counts.ts'
import { entriesOf, type Workload, WORKLOADS } from './history.ts'

const CHECKS: Readonly<Record<Workload, (history: readonly Entry[]) => WorkloadResult>> = {
  archive: checkArchive,
  routes: checkRoutes,
  delays: checkDelays,
  schedule: checkSchedule,
  results: checkResults,
  workflows: checkRuns,
  ledger: checkLedger,
  table: checkTable,
  acl: checkAcl,
  amqp: checkAmqp,
}

/** The time after a recovery in which a request that a node signed with a wrong clock can still fail. */
const SKEW_LINGERS_MS = 15_000

/** `mainHistory` provides the faults. */
export function checkFeatures(
  history: readonly Entry[],
  mainHistory: readonly Entry[],
): {
  readonly anomalies: readonly Anomaly[]
  readonly counts: Readonly<Record<string, Counts>>
} {
  const results = WORKLOADS.map((workload) => ({ workload, ...CHECKS[workload](entriesOf(history, workload)) }))
  return {
    anomalies: [
      ...results.flatMap(({ workload, anomalies }) => anomalies.map(({ kind, what }) => ({ kind, what: `${workload}: ${what}` }))),
      ...history.flatMap((entry) => checkError(entry, mainHistory)),
    ],
    counts: Object.fromEntries(results.map(({ workload, counts }) => [workload, counts])),
  }
}

function checkAcl(history: readonly Entry[]): WorkloadResult {
  const requests = history.filter((entry) => entry.op === 'forbidden')
  const allowed = requests.filter(({ isDenied }) => !isDenied)
  return {
    anomalies: allowed.map(({ process }) => ({ kind: 'acl-bypass', what: `a forbidden request of ${process} succeeded` })),
    counts: { 'requests denied': requests.length - allowed.length },
  }
}

/** The clients send only valid requests, so an error must be retriable or the timeout of a send. */
function checkError(entry: Entry, mainHistory: readonly Entry[]): Anomaly[] {
  if (entry.op === 'die') return [{ kind: 'wrong-error', what: `${entry.process} ended with ${entry.error}` }]
  if (!('error' in entry) || entry.error === 'DELIVERY_TIMED_OUT' || ERRORS[entry.error as ErrorCode]?.retriable) return []
  // S3 rejects the signatures of a node whose clock a fault has moved.
  if ('why' in entry && entry.why?.includes('RequestTimeTooSkewed') && isDuringClockFault(entry.t, mainHistory)) return []
  return [{ kind: 'wrong-error', what: `${entry.process} got ${entry.error}${'why' in entry ? `: ${entry.why}` : ''}` }]
}

function isDuringClockFault(atMs: number, history: readonly Entry[]): boolean {
  const fault = history.findLast((entry) => entry.op === 'fault' && entry.kind.endsWith('clock') && entry.t <= atMs)
  if (fault === undefined) return false
  const recovery = history.find(({ op, t }) => op === 'whole' && t > fault.t)
  return recovery === undefined || atMs <= recovery.t + SKEW_LINGERS_MS
}
