/** Transactions, their administration, and the calls between their coordinators and participants. */
import { cluster, either, group, NONE, topic, transactionalId } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import type { MethodTable } from '../records/method.ts'
import { abortTransaction, listOpenTransactions, listTransactions } from '../transactions/operations/admin.ts'
import { endTransaction, heartbeatTransaction, initTransactions } from '../transactions/operations/library-transactions.ts'
import { fromParticipantSets } from '../transactions/participants.ts'
import { writeMarkers } from '../transactions/write-markers.ts'

export const TRANSACTION_METHODS: MethodTable<Broker, 'Transactions' | 'TransactionAdmin' | 'TransactionCoordinator'> = {
  'Transactions/InitTransactions': {
    permissions: either(topic('write'), group('read'), cluster('idempotent-write')),
    kind: 'idempotent',
    run: (context, node, { timeoutMs, forRoute = false }) =>
      initTransactions(context, node, { timeoutMs, forRoute: forRoute && context.isForwarded }),
  },
  // Only the principal that allocated a producer may use it. A commit needs the permissions of the transaction's writes.
  'Transactions/HeartbeatTransaction': { permissions: NONE, kind: 'idempotent', run: heartbeatTransaction },
  'Transactions/EndTransaction': { permissions: [topic('write')], kind: 'idempotent', run: endTransaction },
  // A principal also sees the producers that it has allocated.
  'TransactionAdmin/ListTransactions': { permissions: either(transactionalId('describe'), cluster('describe')), run: listTransactions },
  'TransactionAdmin/ListOpenTransactions': { permissions: [topic('describe')], run: listOpenTransactions },
  'TransactionAdmin/AbortTransaction': { permissions: [cluster('alter')], run: abortTransaction },
  'TransactionCoordinator/RegisterParticipants': {
    kind: 'idempotent',
    run: async (_, { transactions }, { transactionalId: id, participants, ...request }) => ({
      number: await transactions.coordinator.register({ ...request, id, participants: fromParticipantSets(participants) }),
    }),
  },
  'TransactionCoordinator/ResolveTransactions': {
    kind: 'idempotent',
    run: (_, { transactions }, request) => transactions.resolve(request),
  },
  'TransactionCoordinator/WriteMarkers': { kind: 'idempotent', run: (_, node, request) => writeMarkers(node, request) },
}
