/** The transaction services for clients, operators and other nodes, each loaded on its first call. */
import type { LazyService } from './lazy-service.ts'

export const TRANSACTIONS: LazyService = {
  name: 'tidemark.v1.Transactions',
  calls: ['InitTransactions', 'HeartbeatTransaction', 'EndTransaction'],
  async load(broker) {
    const [{ TransactionsService }, { createTransactionsService }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/transactions.ts'),
      import('./transaction-services.ts'),
      broker.lazyTransactions.load(),
    ])
    return { definition: TransactionsService, implementation: createTransactionsService(broker) }
  },
}

export const TRANSACTION_ADMIN: LazyService = {
  name: 'tidemark.v1.TransactionAdmin',
  calls: ['ListTransactions', 'ListOpenTransactions', 'AbortTransaction'],
  async load(broker) {
    const [{ TransactionAdminService }, { createTransactionAdminService }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/transaction_admin.ts'),
      import('./transaction-admin-service.ts'),
    ])
    return { definition: TransactionAdminService, implementation: createTransactionAdminService(broker) }
  },
}

export const TRANSACTION_COORDINATOR: LazyService = {
  name: 'tidemark.v1.TransactionCoordinator',
  calls: ['RegisterParticipants', 'ResolveTransactions', 'WriteMarkers'],
  async load(broker) {
    const [{ TransactionCoordinatorService }, { createTransactionCoordinatorService }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/transaction_coordinator.ts'),
      import('./transaction-services.ts'),
      broker.lazyTransactions.load(),
    ])
    return { definition: TransactionCoordinatorService, implementation: createTransactionCoordinatorService(broker) }
  },
}
