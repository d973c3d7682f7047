/** The `Replica` service, which serves follower fetches. A follower's stream may have several fetches in flight. */

import { TidemarkError } from '../../../protocol/errors.ts'
import type { ReplicaFetchRequest } from '../../../protocol/gen/tidemark/v1/replica.ts'
import type { ReplicaHandlers } from '../../../protocol/replica-codec.ts'
import type { Broker } from '../../broker.ts'
import { replicaFetch } from '../../partitions/operations/replica-fetch.ts'
import { GrpcContext } from './calls.ts'
import { encodeReplicaFetchResponse } from './replica-codec.ts'
import { statusOf } from './status.ts'

/**
 * Maximum requests in flight per follower. A healthy follower has one parked fetch, and one or two fetches that only report its progress.
 */
const IN_FLIGHT_MAX = 64

export function createReplicaService(broker: Broker): ReplicaHandlers {
  return {
    fetch(call) {
      const context = new GrpcContext(call, broker)
      const inFlight = new Set<{ cancel(): void }>()
      /**
       * The follower's latest fetch for data, which may be parked. A new one cancels it, because the follower ignores the response to an
       * earlier fetch.
       */
      let parked: { cancel(): void } | undefined
      const stop = broker.onStop(() => call.end())
      const cancelAll = (): void => {
        stop()
        for (const fetch of inFlight) fetch.cancel()
        inFlight.clear()
      }
      call.on('data', (request: ReplicaFetchRequest) => {
        if (inFlight.size >= IN_FLIGHT_MAX) {
          call.emit('error', statusOf(new TidemarkError('LIMIT_EXCEEDED', `the follower already has ${IN_FLIGHT_MAX} fetches in flight`)))
          return
        }
        if (request.maxBytes > 0 && parked !== undefined) {
          parked.cancel()
          inFlight.delete(parked)
          parked = undefined
        }
        let hasResponded = false
        const fetch: { cancel(): void } = replicaFetch(context, broker, request, (result) => {
          if (hasResponded) return
          hasResponded = true
          queueMicrotask(() => inFlight.delete(fetch))
          if (!call.cancelled) call.write(encodeReplicaFetchResponse(request.correlationId, result))
        })
        if (hasResponded) return
        inFlight.add(fetch)
        if (request.maxBytes > 0) parked = fetch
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
