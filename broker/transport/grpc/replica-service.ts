/** The `Replica` service, which serves follower fetches. A follower's stream may have several fetches in flight. */

import { TidemarkError } from '../../../protocol/errors.ts'
import type { ReplicaFetchRequest } from '../../../protocol/gen/tidemark/v1/replica.ts'
import type { ReplicaHandlers } from '../../../protocol/replica-codec.ts'
import type { Broker } from '../../broker.ts'
import { replicaFetch } from '../../partitions/operations/replica-fetch.ts'
import { LeaderSessions } from '../../partitions/replication/leader-sessions.ts'
import { GrpcContext } from './calls.ts'
import { encodeReplicaFetchResponse } from './replica-codec.ts'
import { statusOf } from './status.ts'

/**
 * Maximum requests in flight per follower. A healthy follower has one parked fetch, and one or two fetches that only report its progress.
 */
const IN_FLIGHT_MAX = 64

export function createReplicaService(broker: Broker): ReplicaHandlers {
  const sessions = new LeaderSessions(broker)
  return {
    fetch(call) {
      const context = new GrpcContext(call, broker)
      const inFlight = new Map<ReplicaFetchRequest, { cancel(): void }>()
      /**
       * The follower's latest fetch for data, which may be parked. A new one cancels it, because the follower ignores the response to an
       * earlier fetch.
       */
      let parked: ReplicaFetchRequest | undefined
      const stop = broker.onStop(() => call.end())
      const cancelAll = (): void => {
        stop()
        for (const fetch of inFlight.values()) fetch.cancel()
        inFlight.clear()
        sessions.close(context)
      }
      call.on('data', (request: ReplicaFetchRequest) => {
        // A request that was buffered when the stream was cancelled must not start a session that nothing would close.
        if (call.cancelled) return
        if (inFlight.size >= IN_FLIGHT_MAX) {
          call.emit('error', statusOf(new TidemarkError('LIMIT_EXCEEDED', `the follower already has ${IN_FLIGHT_MAX} fetches in flight`)))
          return
        }
        if (request.maxBytes > 0 && parked !== undefined) {
          inFlight.get(parked)?.cancel()
          inFlight.delete(parked)
          parked = undefined
        }
        const fetch = replicaFetch(context, broker, sessions, request, (result) => {
          inFlight.delete(request)
          if (!call.cancelled) call.write(encodeReplicaFetchResponse(request.correlationId, result))
        })
        if (fetch === undefined) return
        inFlight.set(request, fetch)
        if (request.maxBytes > 0) parked = request
      })
      call.on('end', () => {
        cancelAll()
        call.end()
      })
      call.on('cancelled', cancelAll)
      call.on('error', cancelAll)
    },
  }
}
