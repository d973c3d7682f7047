/** The `Replica` service, which serves follower fetches. */
import type { ReplicaHandlers } from '../../../../protocol/grpc/replica-codec.ts'
import type { Broker } from '../../../broker.ts'
import { serveFollower } from './replica-calls.ts'
import { streamCallOf } from '../stream-call.ts'

export function createReplicaService(broker: Broker): ReplicaHandlers {
  return { fetch: (call) => serveFollower(broker, streamCallOf(call, broker)) }
}
