/** The calls that the router forwards for the groups. */
import type { RemoteGroups } from '../groups/operations/groups.ts'
import { decodeCommittedOffsets, encodeFetchOffsetsRequest } from '../api/groups-codec.ts'
import type { RemoteNode } from '../records/remote-node.ts'

type NodeCall = RemoteNode['call']

export type Remote = RemoteGroups

export function remoteCalls(call: NodeCall): Remote {
  return {
    async fetchOffsets(request) {
      return decodeCommittedOffsets(await call('Groups/FetchOffsets', encodeFetchOffsetsRequest(request)))
    },
    listGroups: () => call('Groups/ListGroups', { states: [] }),
  }
}
