/** The `TransactionAdmin` service. */
import type {
  AbortTransactionRequest,
  ListOpenTransactionsRequest,
  ListTransactionsRequest,
  TransactionAdminServer,
} from '../../../../protocol/gen/tidemark/v1/transaction_admin.ts'
import type { Broker } from '../../../broker.ts'
import { abortTransaction, listOpenTransactions, listTransactions } from '../../../transactions/operations/admin.ts'
import { handlersFor, same } from '../calls.ts'
import { encodeDescription, encodePage } from './transaction-admin-codec.ts'

export function createTransactionAdminService(broker: Broker): TransactionAdminServer {
  const handle = handlersFor(broker)
  return {
    listTransactions: handle(same<ListTransactionsRequest>, listTransactions, (page) => encodePage(page, encodeDescription)),
    listOpenTransactions: handle(same<ListOpenTransactionsRequest>, listOpenTransactions, (page) => encodePage(page, same)),
    abortTransaction: handle(
      (message: AbortTransactionRequest) => ({ ...message, transactionalId: message.transactionalId || undefined }),
      abortTransaction,
      ({ aborted, transaction }) => ({ aborted, transaction: encodeDescription(transaction) }),
    ),
  }
}
