/** Transactions, their administration, and the calls between their coordinators and participants. */
import { toErrorDetail } from '../../protocol/grpc/error-wire.ts'
import type {
  RegisterParticipantsRequest,
  ResolveTransactionsRequest,
  TransactionInquiry,
  WriteMarkersRequest,
} from '../../protocol/gen/tidemark/v1/transaction_coordinator.ts'
import type { EndTransactionRequest } from '../../protocol/gen/tidemark/v1/transactions.ts'
import { TRANSACTION_EPOCH_MAX } from '../../protocol/transactions/limits.ts'
import { NONE, cluster, either, group, topic, transactionalId } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import { checkRange, invalidRequest } from '../limits/request-checks.ts'
import type { MethodTable } from '../records/method.ts'
import type { Inquiry, Marker } from '../transactions/markers.ts'
import { endTransaction, heartbeatTransaction, initTransactions } from '../transactions/operations/library-transactions.ts'
import { fromParticipantSets } from '../transactions/participants.ts'
import { writeMarkers } from '../transactions/write-markers.ts'
import type { AbortTransactionRequest } from '../../protocol/gen/tidemark/v1/transaction_admin.ts'
import { abortTransaction, listOpenTransactions, listTransactions } from '../transactions/operations/admin.ts'
import { coded, same } from './coded.ts'
import { encodeDescription, encodePage } from './transaction-admin-codec.ts'

export const TRANSACTION_METHODS: MethodTable<Broker, 'Transactions' | 'TransactionAdmin' | 'TransactionCoordinator'> = {
  'Transactions/InitTransactions': {
    permissions: either(topic('write'), group('read'), cluster('idempotent-write')),
    run: (context, node, { timeoutMs, forRoute = false }) =>
      initTransactions(context, node, { timeoutMs, forRoute: forRoute && context.isForwarded }),
  },
  // Only the principal that allocated a producer may use it. A commit needs the permissions of the transaction's writes.
  'Transactions/HeartbeatTransaction': { permissions: NONE, run: heartbeatTransaction },
  'Transactions/EndTransaction': {
    permissions: [topic('write')],
    run: coded(
      (message: EndTransactionRequest) => ({ ...message, participants: fromParticipantSets(message.participants) }),
      endTransaction,
      same,
    ),
  },
  // A principal also sees the producers that it has allocated.
  'TransactionAdmin/ListTransactions': {
    permissions: either(transactionalId('describe'), cluster('describe')),
    run: coded(same, listTransactions, (page) => encodePage(page, encodeDescription)),
  },
  'TransactionAdmin/ListOpenTransactions': {
    permissions: [topic('describe')],
    run: coded(same, listOpenTransactions, (page) => encodePage(page, same)),
  },
  'TransactionAdmin/AbortTransaction': {
    permissions: [cluster('alter')],
    run: coded(
      (message: AbortTransactionRequest) => ({ ...message, transactionalId: message.transactionalId || undefined }),
      abortTransaction,
      ({ aborted, transaction }) => ({ aborted, transaction: encodeDescription(transaction) }),
    ),
  },
  'TransactionCoordinator/RegisterParticipants': {
    run: coded(
      ({ transactionalId: id, participants, ...message }: RegisterParticipantsRequest) => ({
        ...message,
        id,
        participants: fromParticipantSets(participants),
      }),
      (_, { transactions }, request) => transactions.coordinator.register(request),
      (number) => ({ number }),
    ),
  },
  'TransactionCoordinator/ResolveTransactions': {
    run: coded(
      ({ inquiries }: ResolveTransactionsRequest) => inquiries.map(decodeInquiry),
      (_, { transactions }, inquiries) => transactions.resolve(inquiries),
      (resolutions) => ({ resolutions }),
    ),
  },
  'TransactionCoordinator/WriteMarkers': {
    run: coded(
      ({ marker, participants }: WriteMarkersRequest) => ({
        marker: decodeMarker(marker),
        participants: fromParticipantSets(participants),
      }),
      async (_, node, { marker, participants }) => {
        await node.transactions.enable()
        return writeMarkers(node, marker, participants)
      },
      (errors) => ({ results: errors.map((error) => ({ error: toErrorDetail(error) })) }),
    ),
  },
}

/** Throws `INVALID_REQUEST` if the marker is missing or does not fit into a control batch. */
function decodeMarker(marker: Marker | undefined): Marker {
  if (marker === undefined) throw invalidRequest('the request has no marker')
  checkRange('epoch', marker.epoch, 0, TRANSACTION_EPOCH_MAX)
  checkRange('next_epoch', marker.nextEpoch, marker.epoch, marker.epoch + 1)
  return marker
}

function decodeInquiry({ participant: set, ...inquiry }: TransactionInquiry): Inquiry {
  const [participant] = fromParticipantSets(set === undefined ? [] : [set])
  if (participant === undefined) throw invalidRequest('an inquiry has no participant')
  return { ...inquiry, participant }
}
