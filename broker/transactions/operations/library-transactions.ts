/**
 * The transaction calls of the client library, which the HTTP API also uses. Any node accepts them and forwards them to the coordinator, in
 * one attempt. The caller retries.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type {
  EndTransactionRequest,
  EndTransactionResponse,
  HeartbeatTransactionRequest,
  InitTransactionsRequest,
  InitTransactionsResponse,
} from '../../../protocol/gen/tidemark/v1/transactions.ts'
import { TRANSACTION_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { formatDuration } from '../../../protocol/text/units.ts'
import { CLUSTER_NAME } from '../../access/access.ts'
import type { NodeConfig } from '../../config/node-config.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { enableFeature } from '../../../controller/requests/enable-feature.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import type { Caller, Router } from '../../records/router.ts'
import { checkParticipantCount } from '../decisions.ts'
import { fromParticipantSets, type Participant } from '../participants.ts'
import type { Transactions } from '../transactions.ts'
import { checkParticipants } from './participant-checks.ts'

export type LibraryTransactionsDeps = Pick<PartitionServices, 'catchUp' | 'checkServing' | 'config' | 'controller' | 'runtime' | 'view'> & {
  readonly router: Router
  readonly transactions: Transactions
}

/** Allocates a transactional producer. A `timeoutMs` of 0 selects the maximum. */
export async function initTransactions(
  caller: Caller,
  broker: LibraryTransactionsDeps,
  request: InitTransactionsRequest,
): Promise<InitTransactionsResponse> {
  const { config, transactions, router } = broker
  const { access } = caller
  const { timeoutMs, forRoute } = request
  broker.checkServing()
  // A transaction may consist of offsets or acknowledgements only.
  if (!access.allowsSome('write', 'topic') && !access.allowsSome('read', 'group')) access.check('idempotent-write', 'cluster', CLUSTER_NAME)
  const checkedMs = checkedTimeout(config, timeoutMs || config.transactions.timeoutMaxMs)
  await transactions.enable()
  const partition = chooseShard(broker)
  return router.callLeader(caller, { topic: TRANSACTION_STATE_TOPIC, partition }, 'Transactions/InitTransactions', request, {
    local: async () => ({
      ...(await transactions.coordinator.initLibrary(partition, access.principal, checkedMs, forRoute ? 'route' : 'library')),
      coordinatorId: config.nodeId,
    }),
  })
}

export async function heartbeatTransaction(
  caller: Caller,
  broker: LibraryTransactionsDeps,
  client: HeartbeatTransactionRequest,
): Promise<void> {
  const { transactions, router } = broker
  broker.checkServing()
  await router.callLeader(caller, transactions.coordinatorOfProducer(client.producerId), 'Transactions/HeartbeatTransaction', client, {
    local: () => transactions.coordinator.heartbeat(caller.access.principal, client).then(() => ({})),
  })
}

/**
 * Commits or aborts a transaction. If a participant does not exist or is not authorized, a commit becomes an abort and rejects with that
 * error. An abort succeeds regardless; such participants get no marker, and abort when they inquire.
 */
export async function endTransaction(
  caller: Caller,
  broker: LibraryTransactionsDeps,
  request: EndTransactionRequest,
): Promise<EndTransactionResponse> {
  const { transactions, router } = broker
  broker.checkServing()
  const requested = fromParticipantSets(request.participants)
  checkParticipantCount(requested.length)
  return router.callLeader(caller, transactions.coordinatorOfProducer(request.producerId), 'Transactions/EndTransaction', request, {
    local: async () => {
      const checked = await checkParticipants(caller.access, broker, requested)
      const participants = checked.filter((one): one is Participant => !TidemarkError.is(one))
      // A client can list a batch that it has never staged, and the outcome is then the first record in the new format.
      if (participants.some(({ kind }) => kind === 'delayed')) await enableFeature(broker, 'staged-delays', caller.signal)
      if (participants.some(({ kind }) => kind === 'run')) await enableFeature(broker, 'journals', caller.signal)
      const refusal = checked.find(TidemarkError.is)
      return transactions.coordinator.endLibrary(caller.access.principal, { ...request, participants, refusal })
    },
  })
}

/** Throws `INVALID_TRANSACTION_TIMEOUT` unless the node allows the timeout. */
export function checkedTimeout({ transactions: { timeoutMaxMs } }: Pick<NodeConfig, 'transactions'>, timeoutMs: number): number {
  if (timeoutMs > 0 && timeoutMs <= timeoutMaxMs) return timeoutMs
  const message = `the transaction timeout is ${timeoutMs} ms, but must be from 1 ms to ${formatDuration(timeoutMaxMs)} (transactions.timeout_max)`
  throw invalidRequest(message, 'INVALID_TRANSACTION_TIMEOUT')
}

/** Picks a partition of `__transaction_state` for a new producer. One that this node leads saves forwarding. */
function chooseShard({ config, runtime, transactions }: LibraryTransactionsDeps): number {
  const leaders = transactions.topic.metadata?.partitions.map(({ leader }) => leader) ?? []
  const ledBy = (isWanted: (leader: number) => boolean): number[] => leaders.flatMap((leader, number) => (isWanted(leader) ? [number] : []))
  const local = ledBy((leader) => leader === config.nodeId)
  const candidates = local.length > 0 ? local : ledBy((leader) => leader >= 0)
  return candidates[Math.floor(runtime.random.float() * candidates.length)] ?? 0
}
