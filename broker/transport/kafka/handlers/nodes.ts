/** Nodes and leaders as answers name them. */
import type { LeaderHint, TidemarkError } from '../../../../protocol/errors.ts'
import { addressedFor } from '../../../topics/operations/topics.ts'
import type { Call } from '../connection.ts'

export interface Endpoint {
  readonly nodeId: number
  readonly host: string
  readonly port: number
  readonly rack: string | null
}

export interface CurrentLeader {
  readonly leaderId: number
  readonly leaderEpoch: number
}

/** Where the leader is that an error speaks of, for a client that then need not ask for metadata. */
export function leaderOf(error: TidemarkError | undefined): CurrentLeader | undefined {
  return error?.leader && { leaderId: error.leader.nodeId, leaderEpoch: error.leader.leaderEpoch }
}

/** Of the leaders that these errors speak of, each once, under the addresses that this client can reach. */
export function endpointsOf({ broker, context }: Call, errors: Iterable<TidemarkError | undefined>): Endpoint[] {
  const leaders = new Map<number, LeaderHint>()
  for (const error of errors) if (error?.leader !== undefined) leaders.set(error.leader.nodeId, error.leader)
  if (leaders.size === 0) return []
  const addressed = addressedFor(broker, context)
  return [...leaders.keys()].flatMap((nodeId) => {
    const node = broker.view.image.nodes.get(nodeId)
    if (node === undefined) return []
    const { host, port, rack } = addressed(node)
    return [{ nodeId, host, port, rack: rack || null }]
  })
}
