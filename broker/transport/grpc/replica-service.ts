/** The `Replica` service: the fetches of followers. A stream may have many of them under way. */
import type { ReplicaFetchRequest } from '../../../protocol/gen/tidemark/v1/replica.ts'
import type { ReplicaHandlers } from '../../../protocol/replica-codec.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Broker } from '../../broker.ts'
import { replicaFetch } from '../../partitions/operations/replica-fetch.ts'
import { GrpcContext } from './calls.ts'
import { encodeReplicaFetchAnswer } from './replica-codec.ts'
import { statusOf } from './status.ts'

/** How many requests of one follower may be under way. A healthy follower has one that waits, and a report or two. */
const IN_HAND_MAX = 64

export function createReplicaService(broker: Broker): ReplicaHandlers {
  return {
    fetch(call) {
      const context = new GrpcContext(call, broker)
      const inHand = new Set<{ cancel(): void }>()
      /** The fetch that waits for records. A follower has one, and ignores the answer to an earlier one. */
      let waiting: { cancel(): void } | undefined
      const stop = broker.onStop(() => call.end())
      const over = (): void => {
        stop()
        for (const fetch of inHand) fetch.cancel()
        inHand.clear()
      }
      call.on('data', (request: ReplicaFetchRequest) => {
        if (inHand.size >= IN_HAND_MAX) {
          call.emit('error', statusOf(new TidemarkError('LIMIT_EXCEEDED', `${IN_HAND_MAX} fetches of one follower are in hand`)))
          return
        }
        if (request.maxBytes > 0 && waiting !== undefined) {
          waiting.cancel()
          inHand.delete(waiting)
          waiting = undefined
        }
        let isAnswered = false
        const fetch: { cancel(): void } = replicaFetch(context, broker, request, (answer) => {
          if (isAnswered) return
          isAnswered = true
          queueMicrotask(() => inHand.delete(fetch))
          if (!call.cancelled) call.write(encodeReplicaFetchAnswer(request.correlationId, answer))
        })
        if (isAnswered) return
        inHand.add(fetch)
        if (request.maxBytes > 0) waiting = fetch
      })
      call.on('end', () => {
        over()
        call.end()
      })
      call.on('cancelled', over)
      call.on('error', over)
    },
  }
}
