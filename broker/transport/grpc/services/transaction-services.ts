/** The `Transactions` service for clients, and the `TransactionCoordinator` service, which only other nodes call. */
import { toErrorDetail } from '../../../../protocol/grpc/error-wire.ts'
import type {
  RegisterParticipantsRequest,
  ResolveTransactionsRequest,
  TransactionCoordinatorServer,
  TransactionInquiry,
  WriteMarkersRequest,
} from '../../../../protocol/gen/tidemark/v1/transaction_coordinator.ts'
import type {
  EndTransactionRequest,
  InitTransactionsRequest,
  TransactionsServer,
} from '../../../../protocol/gen/tidemark/v1/transactions.ts'
import { TRANSACTION_EPOCH_MAX } from '../../../../protocol/transactions/limits.ts'
import type { Broker } from '../../../broker.ts'
import { checkRange, invalidRequest } from '../../../limits/request-checks.ts'
import type { Inquiry, Marker } from '../../../transactions/markers.ts'
import { endTransaction, heartbeatTransaction, initTransactions } from '../../../transactions/operations/library-transactions.ts'
import { fromParticipantSets } from '../../../transactions/participants.ts'
import { writeMarkers } from '../../../transactions/write-markers.ts'
import { handlersFor, same } from '../calls.ts'

export function createTransactionsService(broker: Broker): TransactionsServer {
  const handle = handlersFor(broker)
  return {
    initTransactions: handle(
      same<InitTransactionsRequest>,
      (context, node, { timeoutMs, forRoute = false }) =>
        initTransactions(context, node, { timeoutMs, forRoute: forRoute && context.isForwarded }),
      same,
    ),
    heartbeatTransaction: handle(same, heartbeatTransaction, () => ({})),
    endTransaction: handle(
      (message: EndTransactionRequest) => ({ ...message, participants: fromParticipantSets(message.participants) }),
      endTransaction,
      same,
    ),
  }
}

export function createTransactionCoordinatorService(broker: Broker): TransactionCoordinatorServer {
  const handle = handlersFor(broker)
  return {
    registerParticipants: handle(
      ({ transactionalId: id, participants, ...message }: RegisterParticipantsRequest) => ({
        ...message,
        id,
        participants: fromParticipantSets(participants),
      }),
      (_, { transactions }, request) => transactions.coordinator.register(request),
      (number) => ({ number }),
    ),
    resolveTransactions: handle(
      ({ inquiries }: ResolveTransactionsRequest) => inquiries.map(decodeInquiry),
      (_, { transactions }, inquiries) => transactions.resolve(inquiries),
      (resolutions) => ({ resolutions }),
    ),
    writeMarkers: handle(
      ({ marker, participants }: WriteMarkersRequest) => ({
        marker: decodeMarker(marker),
        participants: fromParticipantSets(participants),
      }),
      async (_, node, { marker, participants }) => {
        // Older nodes cannot replicate a marker.
        await node.transactions.enable()
        return writeMarkers(node, marker, participants)
      },
      (errors) => ({ results: errors.map((error) => ({ error: toErrorDetail(error) })) }),
    ),
  }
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
