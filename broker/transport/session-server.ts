/** Serves the connections of AMQP, STOMP or direct streams, which share one receive budget for each protocol. */
import type net from 'node:net'
import type { Log } from '../../runtime/runtime.ts'
import type { Broker } from '../broker.ts'
import { OpenConnections } from './open-connections.ts'
import { ReceiveBudget } from './receive-budget.ts'

export interface ConnectionOptions {
  readonly broker: Broker
  /** The rate-limited log for events that clients cause. */
  readonly log: Log
  readonly socket: net.Socket
  readonly listenerIndex: number
  readonly readBudget: ReceiveBudget
}

/** `Detail` is what the caller of `inject` knows about a connection, such as its upgrade request. */
export class SessionServer<Detail> {
  readonly #serve: (options: ConnectionOptions, detail?: Detail) => unknown
  readonly #broker: Broker
  readonly #log: Log
  readonly #readBudget: ReceiveBudget
  readonly #connections: OpenConnections

  /** `content` names the receive budget in messages, such as `AMQP messages`. */
  constructor(content: string, broker: Broker, log: Log, serve: (options: ConnectionOptions, detail?: Detail) => unknown) {
    const { config, runtime } = broker
    this.#broker = broker
    this.#log = log
    this.#serve = serve
    this.#connections = new OpenConnections(runtime.timers)
    this.#readBudget = new ReceiveBudget(`bytes of ${content} being read`, config.limits.produceInflightBytesMax, runtime)
  }

  inject(socket: net.Socket, listenerIndex: number, detail?: Detail): void {
    this.#connections.add(socket)
    this.#serve({ broker: this.#broker, log: this.#log, socket, listenerIndex, readBudget: this.#readBudget }, detail)
  }

  drain(graceMs: number): Promise<void> {
    return this.#connections.drain(graceMs)
  }
}
