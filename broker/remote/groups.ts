/** The calls that the router forwards for the groups. */
import type { RemoteGroups } from '../groups/operations/groups.ts'
import type { RemoteTransactionAdmin } from '../transactions/operations/admin.ts'
import type { RemoteTransactions } from '../transactions/remote-transactions.ts'
import { remoteTransactions } from './remote-transactions.ts'
import { decodeCommittedOffsets, encodeFetchOffsetsRequest } from '../api/groups-codec.ts'
import { remoteTransactionAdmin } from '../api/transaction-admin-codec.ts'
import type { RemoteNode } from '../records/remote-node.ts'

type NodeCall = RemoteNode['call']

export type Remote = RemoteTransactions & RemoteTransactionAdmin & RemoteGroups

export function remoteCalls(call: NodeCall): Remote {
  return {
    async fetchOffsets(request) {
      return decodeCommittedOffsets(await call('Groups/FetchOffsets', encodeFetchOffsetsRequest(request)))
    },
    listGroups: () => call('Groups/ListGroups', { states: [] }),
    ...remoteTransactions(call),
    ...remoteTransactionAdmin(call),
  }
}
