/** Encodes the transaction calls that `remote-node.ts` makes on another node. */
import { fromErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { RemoteNode } from '../records/remote-node.ts'
import { toParticipantSets } from '../transactions/participants.ts'
import type { RemoteTransactions } from '../transactions/remote-transactions.ts'

export function remoteTransactions(call: RemoteNode['call']): RemoteTransactions {
  return {
    initTransactions: (request) => call('Transactions/InitTransactions', request),
    heartbeatTransaction: async (client) => {
      await call('Transactions/HeartbeatTransaction', client)
    },
    endTransaction: (request) => call('Transactions/EndTransaction', { ...request, participants: toParticipantSets(request.participants) }),
    async registerParticipants({ id, participants, ...request }) {
      const message = { ...request, transactionalId: id, participants: toParticipantSets(participants) }
      return (await call('TransactionCoordinator/RegisterParticipants', message)).number
    },
    async resolveTransactions(asked) {
      const inquiries = asked.map(({ participant, ...inquiry }) => ({ ...inquiry, participant: toParticipantSets([participant])[0] }))
      const { resolutions } = await call('TransactionCoordinator/ResolveTransactions', { inquiries })
      return oneEach(asked, resolutions).map(({ pending, marker, fenced }) => ({ pending, marker, fenced }))
    },
    async writeMarkers(marker, participants) {
      const { results } = await call('TransactionCoordinator/WriteMarkers', { marker, participants: toParticipantSets(participants) })
      return oneEach(participants, results).map(({ error }) => fromErrorDetail(error))
    },
  }
}

function oneEach<Result>(requested: readonly unknown[], results: Result[]): Result[] {
  if (results.length === requested.length) return results
  throw new TidemarkError('INTERNAL', `the node returned ${results.length} results for ${requested.length} entries`)
}
