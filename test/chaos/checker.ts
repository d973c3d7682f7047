/** Finds the anomalies in a history and counts its operations. The result depends only on the history. */
import type { Anomaly } from './anomalies.ts'
import { checkChanges } from './check-changes.ts'
import { checkCommits } from './check-commits.ts'
import { checkEnds } from './check-ends.ts'
import { checkErrors } from './check-errors.ts'
import { checkGroups } from './check-groups.ts'
import { checkHttp, type HttpCounts } from './check-http.ts'
import { checkJobs } from './check-jobs.ts'
import { checkKafkaCommits } from './check-kafka-commits.ts'
import { checkKept } from './check-retention.ts'
import { checkLag } from './check-lag.ts'
import { checkLasting } from './check-lasting.ts'
import { checkLooks } from './check-observed-offsets.ts'
import { checkOrder } from './check-order.ts'
import { checkProgress } from './check-progress.ts'
import { checkRecords } from './check-records.ts'
import { checkTransactions, type TransactionCounts } from './check-transactions.ts'
import { checkFeatures } from './features/check.ts'
import { checkWork, type Counts } from './features/counts.ts'
import { type Entry, splitHistory } from './history.ts'
import { type Send, sendsOf } from './sends.ts'
import { workOf } from './work.ts'

export interface Checked {
  readonly anomalies: readonly Anomaly[]
  readonly acknowledged: number
  readonly failed: number
  readonly indeterminate: number
  /** Number of records in the read of the whole topic at the end of the run. */
  readonly checked: number
  /** Number of records delivered to standalone consumers and group members during the run. */
  readonly delivered: number
  readonly commits: number
  /** Successful job acknowledgements. */
  readonly jobs: number
  readonly toleratedCopies: number
  /** Records acknowledged on the compacted topic, and the number remaining at the end. */
  readonly puts: number
  readonly putsLeft: number
  /** Number of offset queries which found that retention had advanced the log start offset. */
  readonly cuts: number
  /** Acknowledged topic changes. */
  readonly changes: number
  /** Counts for the HTTP clients and the webhook. The other counts exclude their operations. */
  readonly http: HttpCounts
  readonly transactions: TransactionCounts
  /** The work of each feature. Empty unless the run had `--all-features`. */
  readonly work: Readonly<Record<string, Counts>>
  readonly entries: number
}

/**
 * How long a healthy cluster may make no progress before the checker reports an anomaly. It exceeds three session timeouts, and the time to
 * detect a half-open connection (30 s ping interval plus 10 s timeout), with a margin for a loaded machine.
 */
export const STALL_MS = 60_000

/** Runs all checks on a history and counts its operations. `entries` must be sorted by time. */
export function check(entries: readonly Entry[], stallMs = STALL_MS): Checked {
  const { main: history, http: httpHistory, transactions: transactionHistory, features: featureHistory } = splitHistory(entries)
  const http = checkHttp(httpHistory)
  const transactions = checkTransactions(transactionHistory)
  const features = checkFeatures(featureHistory, history)
  const sends = sendsOf(history)
  const records = checkRecords(history, sends)
  const kept = checkKept(history)
  const count = (outcome: Send['outcome']): number => sends.all.reduce((sum, send) => sum + (send.outcome === outcome ? 1 : 0), 0)
  const work = history.some(({ op }) => op === 'all-features')
    ? { ...workOf(history, http.counts, transactions.counts), ...features.counts }
    : {}
  return {
    anomalies: [
      ...records.anomalies,
      ...checkOrder(history, sends),
      ...checkGroups(history),
      ...checkCommits(history),
      ...checkKafkaCommits(history),
      ...checkJobs(history),
      ...checkLooks(history),
      ...kept.anomalies,
      ...checkChanges(history),
      ...checkProgress(history, sends, stallMs),
      ...checkLag(history, stallMs),
      ...checkLasting(entries, sends),
      ...checkErrors(history),
      ...checkEnds(history),
      ...http.anomalies,
      ...transactions.anomalies,
      ...features.anomalies,
      ...checkWork(work),
    ],
    acknowledged: count('ok'),
    failed: count('fail'),
    indeterminate: count('info'),
    checked: records.finalCount,
    delivered: history.reduce((sum, entry) => sum + (entry.op === 'poll' ? entry.records.length : 0), 0),
    commits: history.reduce((sum, entry) => sum + (entry.op === 'commit' && entry.type === 'ok' ? 1 : 0), 0),
    jobs: history.reduce((sum, entry) => sum + (entry.op === 'job' && entry.type === 'ok' ? 1 : 0), 0),
    toleratedCopies: records.toleratedCopies,
    puts: kept.puts,
    putsLeft: kept.left,
    cuts: history.reduce((sum, entry) => sum + (entry.op === 'kept' && entry.start > 0 ? 1 : 0), 0),
    changes: history.reduce((sum, entry) => sum + (entry.op === 'change' && entry.type === 'ok' ? 1 : 0), 0),
    http: http.counts,
    transactions: transactions.counts,
    work,
    entries: entries.length,
  }
}
