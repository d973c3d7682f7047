/** Serves all AMQP 0-9-1 connections of a node. The module is loaded when the first AMQP client connects. */
import type net from 'node:net'
import type { Log } from '../../../runtime/runtime.ts'
import type { Broker } from '../../broker.ts'
import { OpenConnections } from '../open-connections.ts'
import { ReceiveBudget } from '../receive-budget.ts'
import { AmqpConnection } from './connection.ts'

export class AmqpServer {
  readonly #broker: Broker
  readonly #log: Log
  readonly #readBudget: ReceiveBudget
  readonly #connections: OpenConnections

  constructor(broker: Broker, log: Log) {
    const { config, runtime } = broker
    this.#broker = broker
    this.#log = log
    this.#connections = new OpenConnections(runtime.timers)
    this.#readBudget = new ReceiveBudget('bytes of AMQP messages being read', config.limits.produceInflightBytesMax, runtime)
  }

  inject(socket: net.Socket, listenerIndex: number): void {
    // The client may have disconnected while this module was loading.
    if (socket.destroyed) return
    this.#connections.add(socket)
    new AmqpConnection({ broker: this.#broker, log: this.#log, socket, listenerIndex, readBudget: this.#readBudget })
  }

  drain(graceMs: number): Promise<void> {
    return this.#connections.drain(graceMs)
  }
}
