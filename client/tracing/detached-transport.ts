/**
 * Makes requests and opens streams outside the caller's trace. Sockets and streams are shared and outlive the call that opened them. Their
 * callbacks, and the spans of a gRPC or TCP instrumentation, would otherwise belong to that call's trace for as long as they stay open.
 */
import type { Connection, Transport } from '../transport/transport.ts'
import type { Tracing } from './tracing.ts'

export function detachedTransport(transport: Transport, tracing: Tracing): Transport {
  const connections = new WeakMap<Connection, Connection>()
  return {
    connection(address) {
      const inner = transport.connection(address)
      let connection = connections.get(inner)
      if (connection === undefined) {
        connection = {
          call: (name, request, options) => tracing.detached(() => inner.call(name, request, options)),
          openProduce: (events, authorization) => tracing.detached(() => inner.openProduce(events, authorization)),
          openFetch: (events, authorization) => tracing.detached(() => inner.openFetch(events, authorization)),
          openWork: (events, authorization) => tracing.detached(() => inner.openWork(events, authorization)),
        }
        connections.set(inner, connection)
      }
      return connection
    },
    close: () => transport.close(),
  }
}
