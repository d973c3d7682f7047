/** Checks the tiered topic like any other topic, and the results of the verification and the restore. */
import type { Anomaly } from '../anomalies.ts'
import { checkOrder } from '../check-order.ts'
import { checkRecords } from '../check-records.ts'
import type { Entry } from '../history.ts'
import { sendsOf } from '../sends.ts'
import { sumOf, type WorkloadResult } from './counts.ts'

export function checkArchive(history: readonly Entry[]): WorkloadResult {
  const sends = sendsOf(history)
  const records = checkRecords(history, sends)
  return {
    anomalies: [...records.anomalies, ...checkOrder(history, sends), ...history.flatMap(checkBackup)],
    counts: {
      'records acknowledged': sumOf(sends.all, ({ outcome }) => outcome === 'ok'),
      'archived records read during the run': sumOf(history, (entry) => entry.op === 'archive-read' && entry.records),
      'records in the final read': records.finalCount,
      'bytes verified': sumOf(history, (entry) => entry.op === 'verified' && entry.bytes),
      'records compared after the restore': sumOf(history, (entry) => entry.op === 'restored' && entry.records),
    },
  }
}

function checkBackup(entry: Entry): Anomaly[] {
  if (entry.op === 'verified') return entry.problems.map((what) => ({ kind: 'corrupt-archive', what }))
  if (entry.op !== 'restored' || entry.restored === entry.original) return []
  return [{ kind: 'wrong-restore', what: `${entry.subject} had ${entry.original}, and has ${entry.restored} after the restore` }]
}
