/** Adapts a bidirectional grpc-js stream to `StreamCall`. */
import type * as grpc from '@grpc/grpc-js'
import type { Broker } from '../../broker.ts'
import type { StreamCall } from '../stream-call.ts'
import { abortCall, GrpcContext } from './calls.ts'
import { failCall } from './status.ts'

export function streamCallOf<Request, Response>(
  call: grpc.ServerDuplexStream<Request, Response>,
  broker: Broker,
): StreamCall<Request, Response> {
  return {
    context: new GrpcContext(call, broker),
    listen({ request, ended, closed }) {
      call.on('data', request)
      call.on('end', ended)
      // Emitted when the call is reset or fails. `close` follows.
      call.on('error', () => {})
      call.on('cancelled', closed)
      call.on('close', closed)
    },
    pause: () => void call.pause(),
    resume: () => void call.resume(),
    send(response, sent) {
      if (!call.destroyed) call.write(response, () => sent?.())
    },
    end: () => void call.end(),
    fail: (error) => failCall(call, error),
    abort: () => abortCall(call),
  }
}
