/** The leader hints and node endpoints that responses include with an error. */
import { type LeaderHint, partitionLeaderOf, type TidemarkError } from '../../../../protocol/errors.ts'
import { addressedFor } from '../../../topics/operations/topics.ts'
import type { KafkaCall } from '../call.ts'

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

/** Returns the current leader that an error names, if any. Including it in the response saves the client a Metadata request. */
export function leaderOf(error: TidemarkError | undefined): CurrentLeader | undefined {
  const leader = partitionLeaderOf(error)
  return leader && { leaderId: leader.nodeId, leaderEpoch: leader.leaderEpoch }
}

/** Returns the endpoints of the distinct leaders that the errors name, with the addresses advertised on the client's listener. */
export function endpointsOf({ broker, context }: KafkaCall, errors: Iterable<TidemarkError | undefined>): Endpoint[] {
  const leaders = new Map<number, LeaderHint>()
  for (const leader of Array.from(errors, partitionLeaderOf)) if (leader !== undefined) leaders.set(leader.nodeId, leader)
  if (leaders.size === 0) return []
  const addressed = addressedFor(broker, context)
  return [...leaders.keys()].flatMap((nodeId) => {
    const node = broker.view.image.nodes.get(nodeId)
    if (node === undefined) return []
    const { host, port, rack } = addressed(node)
    return [{ nodeId, host, port, rack: rack || null }]
  })
}
