/** Reports the result of a run as a table and as a JSON file. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import Table from 'cli-table3'
import { ANOMALIES } from './anomalies.ts'
import type { TransactionCounts } from './check-transactions.ts'
import { check, type Checked } from './checker.ts'
import { readHistory, splitHistory } from './history.ts'
import { type KindMetrics, measure } from './metrics.ts'
import { sendsOf } from './sends.ts'

export interface Result {
  readonly checked: Checked
  readonly kinds: readonly KindMetrics[]
}

/** Reads and checks the histories of a run, and writes `result.json` next to them. */
export function judge(directory: string, about: Readonly<Record<string, unknown>>): Result {
  const history = readHistory(join(directory, 'history'))
  const checked = check(history)
  const kinds = measure(history, sendsOf(splitHistory(history).main))
  const { anomalies, ...counts } = checked
  const result = {
    ...about,
    faults: faultsOf(kinds),
    misses: kinds.reduce((sum, { misses }) => sum + misses, 0),
    ...counts,
    anomalies: anomalies.length,
    anomalyKinds: Object.fromEntries(Object.keys(ANOMALIES).map((kind) => [kind, anomalies.filter((one) => one.kind === kind).length])),
    kinds: kinds.map(({ kind, faults, misses, pausesMs, recoveriesMs }) => ({
      kind,
      faults,
      misses,
      notWrittenTo: middleAndWorst(pausesMs),
      recovery: middleAndWorst(recoveriesMs),
    })),
  }
  writeFileSync(join(directory, 'result.json'), `${JSON.stringify(result, undefined, 2)}\n`)
  return { checked, kinds }
}

export function faultsOf(kinds: readonly KindMetrics[]): number {
  return kinds.reduce((sum, { faults }) => sum + faults, 0)
}

function middleAndWorst(sorted: readonly number[]): { readonly p50Ms: number | undefined; readonly maxMs: number | undefined } {
  const whole = (ms: number | undefined): number | undefined => (ms === undefined ? undefined : Math.round(ms))
  return { p50Ms: whole(sorted[sorted.length >> 1]), maxMs: whole(sorted.at(-1)) }
}

/** The number of anomalies of each kind that are printed. */
const SHOWN_MAX = 10

export function print({ checked, kinds }: Result, skipped: ReadonlyMap<string, string>): void {
  const table = new Table({
    head: ['fault', 'times', 'hit nobody', 'not written to, p50', 'max', 'whole again after, p50', 'max'],
    style: { head: [], border: [] },
  })
  const shown = (ms: number | undefined): string => (ms === undefined ? '' : `${ms} ms`)
  for (const { kind, faults, misses, pausesMs, recoveriesMs } of kinds) {
    const columns = [pausesMs, recoveriesMs].map(middleAndWorst).flatMap(({ p50Ms, maxMs }) => [shown(p50Ms), shown(maxMs)])
    table.push([kind, ...[faults, misses].map((count) => (count === 0 ? '' : String(count))), ...columns])
  }
  console.log(table.toString())
  for (const [kind, why] of skipped) console.log(`skipped: ${kind}, ${why}`)
  const { acknowledged, failed, indeterminate, checked: read, delivered, commits, toleratedCopies, anomalies } = checked
  const { jobs, puts, putsLeft, cuts, changes, http } = checked
  console.log(`${faultsOf(kinds)} faults`)
  console.log(`sends: ${acknowledged} acknowledged, ${failed} failed, ${indeterminate} open`)
  console.log(
    `records: ${read} read in the end and checked, ${delivered} delivered meanwhile; ${toleratedCopies} copies of producers that may write them`,
  )
  console.log(`commits of groups: ${commits}; jobs that workers have done: ${jobs}`)
  console.log(
    `compacted topic: ${puts} values acknowledged, ${putsLeft} records left; retention by size looked at ${cuts} times; ${changes} changes of topics`,
  )
  console.log(
    `HTTP writes: ${http.acknowledged} records acknowledged (${http.conditional} with if-match), ${http.failed} failed, ${http.indeterminate} indeterminate, in ${http.partitions} partitions`,
  )
  console.log(
    `HTTP consumers: ${http.delivered} records read, ${http.jobs} jobs acknowledged, ${http.webhooks} webhook deliveries; ${http.errorResponses} error responses in all`,
  )
  printTransactions(checked.transactions)
  for (const [feature, counts] of Object.entries(checked.work))
    console.log(
      `work of ${feature}: ${Object.entries(counts)
        .map(([what, count]) => `${count} ${what}`)
        .join(', ')}`,
    )
  for (const [kind, own] of Map.groupBy(anomalies, (anomaly) => anomaly.kind)) {
    for (const { what } of own.slice(0, SHOWN_MAX)) console.log(`ANOMALY ${kind}: ${what}`)
    if (own.length > SHOWN_MAX) console.log(`ANOMALY ${kind}: ${own.length - SHOWN_MAX} more`)
  }
  console.log(`anomalies: ${anomalies.length}`)
}

function printTransactions({ writers, results, delivered, abortedRecords }: TransactionCounts): void {
  if (Object.keys(writers).length === 0) return
  for (const [name, { committed, aborted, failed, indeterminate }] of Object.entries(writers))
    console.log(
      `transactions of ${name}: ${committed} committed, ${aborted} aborted on purpose, ${failed} failed, ${indeterminate} indeterminate`,
    )
  console.log(
    `transactional records: ${results} results of the chain, ${abortedRecords} aborted in the logs, ${delivered} read during the run`,
  )
}
