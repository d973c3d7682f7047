/**
 * Checks the history of the transaction workload against the final read-committed read of its topics: the atomicity of transfers, the
 * account balances, the output of the chain, and the records that readers received during the run.
 */
import type { Anomaly } from './anomalies.ts'
import { checkDrained } from './check-progress.ts'
import { checkTransactionErrors } from './check-transaction-errors.ts'
import { type Entry, type Posting, postingValue, type Seen } from './history.ts'
import { ACCOUNTS_TOPIC, RESULTS_TOPIC, TASKS_TOPIC, topicPartitionOf } from './topics.ts'

/** The outcome of a transfer as its client knows it. A transfer that the client aborts on purpose is `aborted`, whatever the response. */
type Outcome = 'committed' | 'aborted' | 'failed' | 'indeterminate'

interface Transfer {
  readonly name: string
  readonly writer: string
  readonly postings: readonly Posting[]
  /** The id of each posting's record. */
  readonly recordIds: readonly string[]
  outcome: Outcome
}

interface FinalRecord {
  readonly topic: string
  readonly place: string
  readonly value: string
}

export interface TransactionCounts {
  /** The number of transfers with each outcome, by writer. */
  readonly writers: Readonly<Record<string, Readonly<Record<Outcome, number>>>>
  /** Records in the last topic of the chain. */
  readonly results: number
  /** Records that the readers received during the run. */
  readonly delivered: number
  /** Records of aborted transactions in the logs, which the readers had to skip. */
  readonly abortedRecords: number
}

export function checkTransactions(history: readonly Entry[]): {
  readonly anomalies: readonly Anomaly[]
  readonly counts: TransactionCounts
} {
  const transfers = transfersOf(history)
  const logs = new Map(history.flatMap((entry) => (entry.op === 'final' ? [[entry.partition, entry.records] as const] : [])))
  const records = [...logs].flatMap(([partition, log]) =>
    log.map(([offset, value]): FinalRecord => ({ topic: topicPartitionOf(partition).topic, place: placeOf(partition, offset), value })),
  )
  const recordsOf = (topic: string): FinalRecord[] => records.filter((record) => record.topic === topic)
  const [accounts, tasks, results] = [recordsOf(ACCOUNTS_TOPIC), recordsOf(TASKS_TOPIC), recordsOf(RESULTS_TOPIC)]
  const sentIds = new Set(transfers.flatMap(({ recordIds }) => recordIds))
  const end = history.find((entry) => entry.op === 'transactions')
  const transferAnomalies = [...checkAtomicity(transfers, accounts), ...checkUnique(accounts), ...checkSent(accounts, sentIds)]
  const anomalies = [
    // Most of these anomalies also change a balance, which would be reported a second time.
    ...(transferAnomalies.length > 0 ? transferAnomalies : checkBalances(transfers, accounts)),
    ...checkStage(accounts, tasks, sentIds),
    ...checkStage(tasks, results, sentIds),
    ...checkReaders(history, logs),
    ...checkDrained(history),
    ...checkTransactionErrors(history),
    ...(end?.open ?? []).map((what): Anomaly => ({ kind: 'hanging-transaction', what })),
  ]
  const writers: Record<string, Record<Outcome, number>> = {}
  for (const { writer, outcome } of transfers) (writers[writer] ??= { committed: 0, aborted: 0, failed: 0, indeterminate: 0 })[outcome]++
  const delivered = history.reduce((sum, entry) => sum + (entry.op === 'poll' ? entry.records.length : 0), 0)
  return { anomalies, counts: { writers, results: results.length, delivered, abortedRecords: end?.abortedRecords ?? 0 } }
}

function transfersOf(history: readonly Entry[]): Transfer[] {
  const transfers = new Map<string, Transfer>()
  for (const entry of history) {
    if (entry.op !== 'transfer') continue
    const { process, id } = entry
    const name = `transfer ${process}:${id}`
    const known = transfers.get(name)
    if (entry.type === 'invoke') {
      const { postings, isAborted } = entry
      const recordIds = postings.map((posting, index) => recordIdOf(postingValue(process, id, index, posting)))
      transfers.set(name, { name, writer: clientOf(process), postings, recordIds, outcome: isAborted ? 'aborted' : 'indeterminate' })
    } else if (known?.outcome === 'indeterminate' && entry.type !== 'info') known.outcome = entry.type === 'ok' ? 'committed' : 'failed'
  }
  return [...transfers.values()]
}

/** A transfer is visible entirely if it has committed, not at all if it has failed, and in one of these two ways if that is unknown. */
function checkAtomicity(transfers: readonly Transfer[], records: readonly FinalRecord[]): Anomaly[] {
  const places = new Map(records.map(({ value, place }) => [recordIdOf(value), place]))
  return transfers.flatMap(({ name, recordIds, outcome }): Anomaly[] => {
    const visible = recordIds.flatMap((id) => places.get(id) ?? [])
    const what = `${name} (${outcome}) has ${visible.length} of its ${recordIds.length} records in the final read: [${visible.join(', ')}]`
    if (visible.length === 0) return outcome === 'committed' ? [{ kind: 'lost-transaction', what }] : []
    if (visible.length < recordIds.length) return [{ kind: 'torn-transaction', what }]
    return outcome === 'aborted' || outcome === 'failed' ? [{ kind: 'aborted-read', what }] : []
  })
}

function checkUnique(records: readonly FinalRecord[]): Anomaly[] {
  return [...Map.groupBy(records, ({ value }) => value)].flatMap(([value, copies]): Anomaly[] =>
    copies.length > 1 ? [{ kind: 'duplicate', what: `"${value}" is at ${copies.map(({ place }) => place).join(' and ')}` }] : [],
  )
}

function checkSent(records: readonly FinalRecord[], sentIds: ReadonlySet<string>): Anomaly[] {
  return records
    .filter(({ value }) => !sentIds.has(recordIdOf(value)))
    .map(({ value, place }) => ({ kind: 'phantom', what: `"${value}" at ${place} belongs to no transfer` }))
}

/** Compares the balances in the log with those of the visible transfers. Each transfer adds up to zero, so the total is then zero too. */
function checkBalances(transfers: readonly Transfer[], records: readonly FinalRecord[]): Anomaly[] {
  const visibleIds = new Set(records.map(({ value }) => recordIdOf(value)))
  const expected = balancesOf(transfers.flatMap(({ recordIds, postings }) => (recordIds.some((id) => visibleIds.has(id)) ? postings : [])))
  const actual = balancesOf(
    records.map(({ value }): Posting => {
      const [, account, amount] = value.split(' ')
      return [Number(account), Number(amount)]
    }),
  )
  return [...new Set([...expected.keys(), ...actual.keys()])].flatMap((account): Anomaly[] => {
    const [found, wanted] = [actual.get(account) ?? 0, expected.get(account) ?? 0]
    return found === wanted ? [] : [{ kind: 'wrong-balance', what: `account ${account} has the balance ${found} instead of ${wanted}` }]
  })
}

function balancesOf(postings: readonly Posting[]): Map<number, number> {
  const balances = new Map<number, number>()
  for (const [account, amount] of postings) balances.set(account, (balances.get(account) ?? 0) + amount)
  return balances
}

/** A stage of the chain has exactly one output for each committed input, and no other output. */
function checkStage(inputs: readonly FinalRecord[], outputs: readonly FinalRecord[], sentIds: ReadonlySet<string>): Anomaly[] {
  const without = (records: readonly FinalRecord[], others: readonly FinalRecord[]): FinalRecord[] => {
    const values = new Set(others.map(({ value }) => value))
    return records.filter(({ value }) => !values.has(value))
  }
  return [
    ...checkUnique(outputs),
    ...without(inputs, outputs).map(({ value, place }): Anomaly => ({ kind: 'lost-result', what: `"${value}" at ${place} has no output` })),
    ...without(outputs, inputs).map(
      ({ value, place }): Anomaly => ({
        kind: sentIds.has(recordIdOf(value)) ? 'aborted-read' : 'phantom',
        what: `"${value}" at ${place} has no committed input`,
      }),
    ),
  ]
}

/**
 * Each reader receives a prefix of the final log of each partition. The library's reader starts at the first record in each incarnation.
 * The kafkajs reader resumes at its committed offsets, so it may receive records again.
 */
function checkReaders(history: readonly Entry[], logs: ReadonlyMap<number, readonly Seen[]>): Anomaly[] {
  const anomalies: Anomaly[] = []
  const indexes = new Map(Array.from(logs, ([partition, log]) => [partition, new Map(log.map(([offset], index) => [offset, index]))]))
  const members = new Set(history.flatMap((entry) => (entry.op === 'start' && entry.role === 'member' ? [entry.process] : [])))
  /** For each reader and partition, the index in the final log of the first record that it has not received. */
  const positions = new Map<string, number>()
  for (const entry of history) {
    if (entry.op !== 'poll') continue
    const { process, partition } = entry
    const key = `${members.has(process) ? clientOf(process) : process} ${partition}`
    const log = logs.get(partition) ?? []
    for (const [offset, value] of entry.records) {
      const report = (kind: Anomaly['kind'], problem: string): void =>
        void anomalies.push({ kind, what: `${process} read "${value}" at ${placeOf(partition, offset)}, ${problem}` })
      const [index, next] = [indexes.get(partition)?.get(offset), positions.get(key) ?? 0]
      if (index === undefined) report('aborted-read', 'which is not in the final read')
      else if (log[index]?.[1] !== value) report('inconsistent-offsets', `where the final read has "${log[index]?.[1]}"`)
      else if (index > next) report('poll-skip', `and skipped offset ${log[next]?.[0]}`)
      else if (index < next && !members.has(process)) report('nonmonotonic-poll', `after offset ${log[next - 1]?.[0]}`)
      if (index !== undefined) positions.set(key, Math.max(next, index + 1))
    }
  }
  return anomalies
}

function recordIdOf(value: string): string {
  return value.split(' ', 1)[0] ?? ''
}

/** The name of a process without its incarnation number. */
function clientOf(process: string): string {
  return process.replace(/\.\d+$/, '')
}

function placeOf(historyPartition: number, offset: number): string {
  const { topic, partition } = topicPartitionOf(historyPartition)
  return `${topic}-${partition}@${offset}`
}
