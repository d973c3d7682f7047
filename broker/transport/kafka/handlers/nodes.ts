/** The leader hints and node endpoints that responses include with an error. */
import type { LeaderHint, TidemarkError } from '../../../../protocol/errors.ts'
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
  return error?.leader && { leaderId: error.leader.nodeId, leaderEpoch: error.leader.leaderEpoch }
}

/** Returns the endpoints of the distinct leaders that the errors name, with the addresses advertised on the client's listener. */
export function endpointsOf({ broker, context }: KafkaCall, errors: Iterable<TidemarkError | undefined>): Endpoint[] {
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
