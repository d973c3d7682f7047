/** The request context of a Kafka, AMQP or STOMP connection, which all its requests share. */
import type net from 'node:net'
import { formatAddress } from '../../protocol/naming/addresses.ts'
import type { Access } from '../access/access.ts'
import type { RequestContext } from '../access/request-context.ts'
import type { Broker } from '../broker.ts'
import type { ByteBudget } from '../limits/backpressure.ts'
import { peerOf } from './port.ts'

/**
 * How long a request waits for a controller election before it fails. Apache Kafka brokers never return NOT_CONTROLLER, so some clients
 * would not retry that error. AMQP has no retriable errors.
 */
const ELECTION_WAIT_MS = 15_000

export class ConnectionContext implements RequestContext {
  readonly peer: string
  /**
   * The address that the client connected to. It is the socket's local address, because the client does not send the host name that it
   * dialled.
   */
  readonly listener: string
  readonly arrivedAt: number
  clientId: string | undefined
  readonly deadlineMs: number = Number.POSITIVE_INFINITY
  readonly electionWaitMs: number = ELECTION_WAIT_MS
  readonly budget: ByteBudget
  readonly isForwarded: boolean = false
  access: Access
  readonly #abort = new AbortController()

  constructor(socket: net.Socket, arrivedAt: number, broker: Pick<Broker, 'connectionBudget' | 'accessOf'>) {
    const { localAddress = '', localPort = 0 } = socket
    this.arrivedAt = arrivedAt
    this.peer = peerOf(socket)
    this.listener = formatAddress(localAddress.replace(/^::ffff:/, ''), localPort)
    this.budget = broker.connectionBudget(this.peer)
    this.access = broker.accessOf(this.peer)
  }

  get signal(): AbortSignal {
    return this.#abort.signal
  }

  abort(): void {
    this.#abort.abort()
  }
}
