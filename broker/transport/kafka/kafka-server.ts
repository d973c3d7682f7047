/** Serves all Kafka connections of a node. */
import type net from 'node:net'
import type { Log } from '../../../runtime/runtime.ts'
import { TimeSlices } from '../../../runtime/turns.ts'
import type { Broker } from '../../broker.ts'
import { OpenConnections } from '../open-connections.ts'
import { ReceiveBudget } from '../receive-budget.ts'
import { type Api, APIS_BY_KEY } from './apis.ts'
import { KafkaConnection } from './connection.ts'
import { FetchSessions } from './fetch-sessions.ts'

export class KafkaServer {
  readonly #broker: Broker
  readonly #log: Log
  readonly #apis: ReadonlyMap<number, Api>
  readonly #readBudget: ReceiveBudget
  readonly #fetchSessions: FetchSessions
  readonly #connections: OpenConnections
  readonly #closings: TimeSlices
  #injectedCount = 0

  constructor(broker: Broker, log: Log, apis: ReadonlyMap<number, Api> = APIS_BY_KEY) {
    const { config, runtime } = broker
    this.#broker = broker
    this.#log = log
    this.#apis = apis
    this.#fetchSessions = new FetchSessions(broker)
    this.#connections = new OpenConnections(runtime.timers)
    this.#closings = new TimeSlices(runtime)
    this.#readBudget = new ReceiveBudget('bytes of Kafka requests being read', config.limits.produceInflightBytesMax, runtime)
  }

  /** Serves a new Kafka connection. See `PortHandlers.serve` for `listenerIndex` and `number`. */
  inject(socket: net.Socket, listenerIndex: number, number: number = ++this.#injectedCount): void {
    this.#connections.add(socket)
    // When a proxy restarts, thousands of connections end at once. Node.js would close them all in one turn.
    socket.allowHalfOpen = true
    socket.once('end', () =>
      this.#closings.call(() => {
        if (socket.writableLength > 0) socket.end()
        else socket.destroy()
      }),
    )
    new KafkaConnection({
      broker: this.#broker,
      log: this.#log,
      socket,
      arrivedAt: listenerIndex,
      number,
      apis: this.#apis,
      readBudget: this.#readBudget,
      fetchSessions: this.#fetchSessions,
    })
  }

  drain(graceMs: number): Promise<void> {
    return this.#connections.drain(graceMs)
  }
}
