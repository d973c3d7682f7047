/** Serves all direct stream connections of a node. */
import type net from 'node:net'
import { errorFrame } from '../../../protocol/grpc/direct-stream.ts'
import { writeFrame } from '../../../protocol/grpc/grpc-frame.ts'
import type { Timers } from '../../../runtime/runtime.ts'
import type { Broker } from '../../broker.ts'
import { stillStarting } from '../grpc/status.ts'
import { OpenConnections } from '../open-connections.ts'
import { ReceiveBudget } from '../receive-budget.ts'
import { DirectConnection } from './direct-connection.ts'

export class DirectServer {
  readonly #broker: () => Broker | undefined
  readonly #connections: OpenConnections
  #readBudget: ReceiveBudget | undefined

  constructor(broker: () => Broker | undefined, timers: Timers) {
    this.#broker = broker
    this.#connections = new OpenConnections(timers)
  }

  /** Serves a new direct stream connection. `listenerIndex` identifies the listener that accepted the socket. */
  inject(socket: net.Socket, listenerIndex: number): void {
    const broker = this.#broker()
    if (broker === undefined) {
      writeFrame(socket, errorFrame(stillStarting()), () => socket.destroySoon())
      return
    }
    const { config, runtime } = broker
    this.#readBudget ??= new ReceiveBudget('bytes of requests being read', config.limits.produceInflightBytesMax, runtime)
    this.#connections.add(socket)
    new DirectConnection(broker, socket, listenerIndex, this.#readBudget)
  }

  drain(graceMs: number): Promise<void> {
    return this.#connections.drain(graceMs)
  }
}
