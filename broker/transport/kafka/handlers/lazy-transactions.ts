/** Loads the transaction handlers and the coordinator on the first transactional request, because most nodes never receive one. */
import { Lazy } from '../../../../runtime/lazy.ts'
import type { Broker } from '../../../broker.ts'

type Handlers = typeof import('./transactions.ts')
type AdminHandlers = typeof import('./transaction-admin.ts')

const handlers = new Lazy<Handlers>(() => import('./transactions.ts'))

export async function loadTransactionHandlers({ lazyTransactions }: Broker): Promise<Handlers> {
  const [loaded] = await Promise.all([handlers.load(), lazyTransactions.load()])
  return loaded
}

async function loadAdminHandlers({ lazyTransactions }: Broker): Promise<AdminHandlers> {
  const [loaded] = await Promise.all([import('./transaction-admin.ts'), lazyTransactions.load()])
  return loaded
}

export const handleAddPartitionsToTxn: Handlers['handleAddPartitionsToTxn'] = async (call, request) =>
  (await loadTransactionHandlers(call.broker)).handleAddPartitionsToTxn(call, request)

export const handleAddOffsetsToTxn: Handlers['handleAddOffsetsToTxn'] = async (call, request) =>
  (await loadTransactionHandlers(call.broker)).handleAddOffsetsToTxn(call, request)

export const handleTxnOffsetCommit: Handlers['handleTxnOffsetCommit'] = async (call, request) =>
  (await loadTransactionHandlers(call.broker)).handleTxnOffsetCommit(call, request)

export const handleEndTxn: Handlers['handleEndTxn'] = async (call, request) =>
  (await loadTransactionHandlers(call.broker)).handleEndTxn(call, request)

export const handleDescribeProducers: AdminHandlers['handleDescribeProducers'] = async (call, request) =>
  (await loadAdminHandlers(call.broker)).handleDescribeProducers(call, request)

export const handleDescribeTransactions: AdminHandlers['handleDescribeTransactions'] = async (call, request) =>
  (await loadAdminHandlers(call.broker)).handleDescribeTransactions(call, request)

export const handleListTransactions: AdminHandlers['handleListTransactions'] = async (call, request) =>
  (await loadAdminHandlers(call.broker)).handleListTransactions(call, request)

export const handleWriteTxnMarkers: AdminHandlers['handleWriteTxnMarkers'] = async (call, request) =>
  (await loadAdminHandlers(call.broker)).handleWriteTxnMarkers(call, request)
