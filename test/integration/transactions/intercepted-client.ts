/** A real client whose transaction requests a test can observe, delay or drop. */
import { withAuthentication } from '../../../client/auth/authenticated-transport.ts'
import { ClusterClient } from '../../../client/cluster-client.ts'
import { Tidemark } from '../../../client/index.ts'
import { createGrpcTransport } from '../../../client/transport/grpc-transport.ts'
import type { Transport, UnaryCalls } from '../../../client/transport/transport.ts'
import type { EndTransactionRequest } from '../../../protocol/gen/tidemark/v1/transactions.ts'
import { nodeRuntime } from '../../../runtime/node.ts'
import { clients } from '../cluster-support.ts'
import type { Deployment } from '../topologies.ts'

export interface TransactionCall extends Partial<EndTransactionRequest> {
  readonly name: string
  readonly address: string
}

export class InterceptedClient {
  readonly tm: Tidemark
  readonly client: ClusterClient
  readonly calls: TransactionCall[] = []
  /** Added to the client's monotonic clock. */
  aheadMs = 0
  /** Handles each transaction request. `send` passes it on to the node. */
  intercept = (_call: TransactionCall, send: () => Promise<object>): Promise<object> => send()

  /** The client is closed after the test. */
  constructor(cluster: Deployment, requestTimeoutMs = 30_000) {
    const { tls, auth } = cluster.security
    const node = nodeRuntime()
    const runtime = { ...node, clock: { now: () => node.clock.now(), monotonic: () => node.clock.monotonic() + this.aheadMs } }
    const grpc = createGrpcTransport(node.clock, { tls, timers: node.timers })
    const transport = this.#wrap(auth === undefined ? grpc : withAuthentication(grpc, auth, runtime))
    this.client = new ClusterClient({ runtime, transport, bootstrap: [cluster.entry.address], requestTimeoutMs })
    this.tm = new Tidemark(this.client)
    clients.push(this.tm)
  }

  /** The requests so far, without heartbeats. */
  get steps(): string[] {
    const calls = this.calls.filter(({ name }) => name !== 'heartbeatTransaction')
    return calls.map(({ commit }) => (commit === undefined ? 'init' : commit ? 'commit' : 'abort'))
  }

  #wrap(real: Transport): Transport {
    return {
      close: () => real.close(),
      connection: (address) => {
        const connection = real.connection(address)
        return {
          openProduce: (events) => connection.openProduce(events),
          openFetch: (events) => connection.openFetch(events),
          openWork: (events) => connection.openWork(events),
          call: (name, request, options) => {
            if (!name.includes('Transaction')) return connection.call(name, request, options)
            const call = { ...(request as Partial<EndTransactionRequest>), name, address }
            this.calls.push(call)
            return this.intercept(call, () => connection.call(name, request, options)) as Promise<UnaryCalls[typeof name][1]>
          },
        }
      },
    }
  }
}
