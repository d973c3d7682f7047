import { expect, it } from 'vitest'
import { checkTransactionalBatch } from '../../../broker/records/transactional-batches.ts'
import type { PartitionLog } from '../../../log/partition-log.ts'
import { TransactionState } from '../../../log/transactions/transaction-state.ts'
import { TRANSACTION_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { buildMarker } from '../../../protocol/records/control-batch.ts'
import { batchFrom } from '../../log/transaction-support.ts'

it('refuses a Kafka batch if its transaction has ended since the coordinator confirmed it', () => {
  const transactions = new TransactionState()
  transactions.apply(buildMarker({ producerId: 1, epoch: 0, number: 5, committed: false }, 0), 0, 1)
  const partition = { name: 'orders-0', log: { transactions } as PartitionLog }
  const batch = batchFrom({ id: 1, epoch: 0, baseSequence: 0, isTransactional: true }, [['key', 'value']])
  const [request, image] = [{ acks: 'all', needsRegistration: true }, { topics: new Set([TRANSACTION_STATE_TOPIC]) }]
  const check = (transactionNumber: number): void => checkTransactionalBatch(partition, { batch, transactionNumber }, request, image)
  expect(() => check(5)).toThrow(expect.objectContaining({ code: 'CONCURRENT_TRANSACTIONS' }))
  expect(() => check(6)).not.toThrow()
})

it('refuses a transactional batch while the cluster has no transaction coordinator', () => {
  const partition = { name: 'orders-0', log: {} as PartitionLog }
  const batch = batchFrom({ id: 1, epoch: 0, baseSequence: 0, isTransactional: true }, [['key', 'value']])
  const check = (): void => checkTransactionalBatch(partition, { batch }, { acks: 'all' }, { topics: new Set() })
  expect(check).toThrow(expect.objectContaining({ code: 'COORDINATOR_NOT_AVAILABLE', retriable: true }))
})
