/** Loads the open transactions of a topic, with their transactional ids and owners. */
import type { PartitionTransaction, TransactionDescription } from '../../protocol/gen/tidemark/v1/transaction_admin.ts'
import { count, partitionList } from '../parts/format.ts'
import { call, type Json } from './call.ts'
import { reportGap, reportTruncation } from './gaps.ts'

const LISTED_MAX = 1000

export interface OpenTransaction {
  readonly open: Json<PartitionTransaction>
  /** Undefined if the coordinator is unavailable, or the user may not describe the producer. */
  readonly producer: Json<TransactionDescription> | undefined
  /** Whether it is the oldest open transaction of its partition, at which read-committed consumers stop. */
  readonly isBlocking: boolean
}

/** Returns one entry for each transaction and partition, sorted by partition and first offset. */
export async function openTransactions(topic: string, signal: AbortSignal): Promise<readonly OpenTransaction[]> {
  const request = { topics: [{ topic }], limit: LISTED_MAX }
  const { transactions, nextPageToken, unavailable } = await call('TransactionAdmin', 'listOpenTransactions', request, { signal })
  const missing = unavailable.flatMap(({ topics }) => topics.flatMap(({ partitions }) => partitions))
  if (missing.length > 0) reportGap(signal, `The open transactions of ${partitionList(missing)} are unknown.`)
  if (nextPageToken !== '') reportTruncation(signal, `Only the first ${count(transactions.length)} open transactions are shown.`)
  if (transactions.length === 0) return []
  const producerIds = [...new Set(transactions.map(({ producerId }) => producerId))]
  const described = await call('TransactionAdmin', 'listTransactions', { producerIds, limit: LISTED_MAX }, { signal })
  if (described.unavailable.length > 0)
    reportGap(signal, 'A transaction coordinator is unavailable, so some transactional ids are unknown.')
  if (described.nextPageToken !== '') reportTruncation(signal, 'Some transactional ids are not shown.')
  const producers = new Map(described.transactions.map((producer) => [producer.producerId, producer]))
  return transactions.map((open, at) => ({
    open,
    producer: producers.get(open.producerId),
    isBlocking: transactions[at - 1]?.partition !== open.partition,
  }))
}
