/** Counts the work of the standard workloads by feature, for a run in which each of them must have done some. */
import type { HttpCounts } from './check-http.ts'
import type { TransactionCounts } from './check-transactions.ts'
import { type Counts, sumOf } from './features/counts.ts'
import { type Entry, KAFKA_LIBRARIES } from './history.ts'

/** `history` is the main part of a history. */
export function workOf(history: readonly Entry[], http: HttpCounts, transactions: TransactionCounts): Record<string, Counts> {
  const byLibrary = Map.groupBy(history, ({ process }) => KAFKA_LIBRARIES.find((library) => process.includes(library)))
  const own = byLibrary.get(undefined) ?? []
  const succeeded = (entries: readonly Entry[], op: Entry['op']): number =>
    sumOf(entries, (entry) => entry.op === op && 'type' in entry && entry.type === 'ok')
  const read = (entries: readonly Entry[], role: string): number =>
    sumOf(entries, (entry) => entry.op === 'poll' && entry.process.startsWith(role) && entry.records.length)
  const groupWork = (entries: readonly Entry[]): Counts => ({
    'records consumed': read(entries, 'member'),
    commits: succeeded(entries, 'commit'),
  })
  const kafkaWork = (entries: readonly Entry[] = []): Counts => ({
    'records acknowledged': succeeded(entries, 'send'),
    ...groupWork(entries),
  })
  const commitsOf = (writer: string): number => transactions.writers[`txn-writer-${writer}-1`]?.committed ?? 0
  const libraries = [...byLibrary.keys()].filter((library) => library !== undefined)
  return {
    core: {
      'records acknowledged': succeeded(own, 'send'),
      'records read': read(own, 'reader'),
      'writes to the compacted topic': succeeded(own, 'put'),
      'topic changes': succeeded(own, 'change'),
    },
    groups: groupWork(own),
    queues: { 'jobs acknowledged': succeeded(own, 'job') },
    ...Object.fromEntries(libraries.map((library) => [library, kafkaWork(byLibrary.get(library))])),
    http: { 'records acknowledged with a token': http.acknowledged, 'records read': http.delivered, 'jobs acknowledged': http.jobs },
    webhooks: { deliveries: http.webhooks },
    transactions: {
      ...Object.fromEntries(['library', 'http', 'kafkajs'].map((writer) => [`commits (${writer})`, commitsOf(writer)])),
      'aborted records': transactions.abortedRecords,
      'results of the chain': transactions.results,
    },
  }
}
