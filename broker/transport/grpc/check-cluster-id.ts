/** Refuses the calls of a client that has connected to another cluster. It precedes authentication, which would hide the cause. */
import * as grpc from '@grpc/grpc-js'
import { CLUSTER_ID_HEADER, otherClusterError } from '../../../protocol/grpc/cluster-id.ts'
import { statusOf, stillStarting } from './status.ts'

/** `clusterId` returns undefined while the node is starting. */
export function checkClusterId(clusterId: () => string | undefined): grpc.ServerInterceptor {
  return (_method, call) =>
    new grpc.ServerInterceptingCall(call, {
      start: (next) =>
        next({
          onReceiveMetadata: (metadata, pass) => {
            const [expected, actual] = [metadata.get(CLUSTER_ID_HEADER)[0]?.toString(), clusterId()]
            if (expected === undefined) return pass(metadata)
            const error = actual === undefined ? stillStarting() : otherClusterError(expected, actual)
            return error === undefined ? pass(metadata) : call.sendStatus(statusOf(error))
          },
        }),
    })
}
