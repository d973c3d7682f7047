/** Accepts WebSockets for STOMP. */
import { isUtf8 } from 'node:buffer'
import type http from 'node:http'
import type net from 'node:net'
import { type WebSocket, WebSocketServer } from 'ws'
import type { Broker } from '../../broker.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { peerOf } from '../port.ts'
import type { Wire, WireEvents } from '../wire.ts'
import { isHostTrusted, isOriginListed, originProblem, unknownHostProblem } from './origins.ts'

const SUBPROTOCOLS = ['v12.stomp', 'v11.stomp', 'v10.stomp']
const CONTROL_HEADER_BYTES = 6

/** Applies the rules of `origins.ts`. Calls `accepted` unless it has responded with an error. */
export function acceptWebSocket(broker: Broker, request: http.IncomingMessage, head: Buffer, accepted: (wire: Wire) => void): void {
  const { guard } = broker
  const { socket } = request
  const hostProblem = isHostTrusted(request, broker) ? undefined : unknownHostProblem(request)
  const problem = originProblem(request, broker) ?? (guard === undefined ? hostProblem : undefined)
  // A browser presents its certificate for any page. As in CORS, the origin `*` does not extend to such credentials.
  const isCertificateExposed = guard?.certificateLogin(peerOf(socket)) !== undefined && !isOriginListed(request, broker)
  const loginReason = isCertificateExposed ? '`http.cors_origins` does not name the origin' : hostProblem
  new WebSocketServer({
    noServer: true,
    clientTracking: false,
    // The connection limits `partialBytes` instead, so that it can report the cause.
    maxPayload: 0,
    handleProtocols: (offered) => SUBPROTOCOLS.find((name) => offered.has(name)) ?? false,
    verifyClient: (_, decide) => decide(problem === undefined, 403, problem, { 'Content-Type': 'text/plain' }),
  }).handleUpgrade(request, socket, head, (webSocket) => accepted(new WebSocketWire(webSocket, socket, loginReason)))
}

class WebSocketWire implements Wire {
  readonly loginReason: string | undefined
  /** Omits the bytes that arrived together with the end of the previous message. */
  partialBytes = 0
  readonly #webSocket: WebSocket
  readonly #socket: net.Socket

  constructor(webSocket: WebSocket, socket: net.Socket, loginReason: string | undefined) {
    this.loginReason = loginReason
    this.#webSocket = webSocket
    this.#socket = socket
    // Until `listen`, messages must wait, and an error only closes the socket.
    webSocket.on('error', () => {}).pause()
  }

  listen({ received, ended, failed }: WireEvents): void {
    const skip = ({ length }: Buffer): void => {
      this.partialBytes = Math.max(0, this.partialBytes - length - CONTROL_HEADER_BYTES)
    }
    this.#socket.prependListener('data', ({ length }: Buffer) => (this.partialBytes += length)).on('data', () => received())
    this.#webSocket.on('ping', skip).on('pong', skip).on('close', ended)
    this.#webSocket.on('error', ({ message }) => failed(invalidRequest(message)))
    this.#webSocket.on('message', (message: Buffer) => {
      this.partialBytes = 0
      received(message)
    })
  }

  setReading(isReading: boolean): void {
    if (isReading) this.#webSocket.resume()
    else this.#webSocket.pause()
  }

  /** Older clients read only text messages, which must be UTF-8. */
  write(frame: Buffer, sent: () => void): void {
    this.#webSocket.send(frame, { binary: !isUtf8(frame) }, sent)
  }

  end(): void {
    this.#webSocket.close(1000)
    this.#socket.end()
  }
}
