/** Serves the fetches of one follower, on a gRPC stream or a direct stream. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import type { ReplicaFetchRequest } from '../../../../protocol/gen/tidemark/v1/replica.ts'
import { type ReplicaFetchResponseMessage, replicaService } from '../../../../protocol/grpc/replica-codec.ts'
import type { Broker } from '../../../broker.ts'
import { replicaFetch } from '../../../partitions/operations/replica-fetch.ts'
import { LeaderSessions } from '../../../partitions/replication/leader-sessions.ts'
import type { StreamCall } from '../../stream-call.ts'
import { encodeReplicaFetchResponse } from './replica-codec.ts'

export const REPLICA_FETCH: typeof replicaService.fetch = replicaService.fetch

/**
 * Maximum requests in flight per follower. A healthy follower has one parked fetch, and one or two fetches that only report its progress.
 */
const IN_FLIGHT_MAX = 64

/** Both transports share a node's sessions, so that a follower has only one. */
const sessionsByBroker = new WeakMap<Broker, LeaderSessions>()

export function serveFollower(broker: Broker, call: StreamCall<ReplicaFetchRequest, ReplicaFetchResponseMessage>): void {
  const { context } = call
  const sessions = sessionsByBroker.get(broker) ?? new LeaderSessions(broker)
  sessionsByBroker.set(broker, sessions)
  const inFlight = new Map<ReplicaFetchRequest, { cancel(): void }>()
  /** The follower's latest fetch for data. A new one cancels it, because the follower ignores the response to an earlier fetch. */
  let parked: ReplicaFetchRequest | undefined
  let isClosed = false
  let unwatchStop = (): void => {}
  const closed = (): void => {
    isClosed = true
    unwatchStop()
    for (const fetch of inFlight.values()) fetch.cancel()
    inFlight.clear()
    sessions.close(context)
  }
  const ended = (): void => {
    closed()
    call.end()
  }
  const request = (message: ReplicaFetchRequest): void => {
    // A request that was buffered when the stream was closed must not start a session that nothing would close.
    if (isClosed) return
    if (inFlight.size >= IN_FLIGHT_MAX) {
      closed()
      call.fail(new TidemarkError('LIMIT_EXCEEDED', `the follower already has ${IN_FLIGHT_MAX} fetches in flight`))
      return
    }
    if (message.maxBytes > 0 && parked !== undefined) {
      inFlight.get(parked)?.cancel()
      inFlight.delete(parked)
      parked = undefined
    }
    const fetch = replicaFetch(context, broker, sessions, message, (result) => {
      inFlight.delete(message)
      if (!isClosed) call.send(encodeReplicaFetchResponse(message.correlationId, result), () => result.loan?.end())
    })
    if (fetch === undefined) return
    inFlight.set(message, fetch)
    if (message.maxBytes > 0) parked = message
  }
  call.listen({ request, ended, closed })
  unwatchStop = broker.onStop(ended)
}
