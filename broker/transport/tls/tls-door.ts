/**
 * TLS on the ports of a node. A connection that begins with it is handed to a server of Node's, and comes back as the connection inside.
 *
 * Handshakes cost more than what comes after them, so their time and number are bounded. An exception while a
 * connection is accepted closes that connection only.
 */
import { constants } from 'node:crypto'
import type net from 'node:net'
import tls from 'node:tls'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Log, Timers } from '../../../runtime/runtime.ts'
import type { TlsSettings } from '../../config/config.ts'
import { peerOf } from '../port.ts'
import type { Certificates } from './certificates.ts'

/** At the same time. More are refused: their clients come again. */
const HANDSHAKES_MAX = 1000

/** Called with the connection inside. `refusal`: its client may not speak, and is to be told so in its own protocol. */
export type Secured = (inside: tls.TLSSocket, refusal: TidemarkError | undefined) => void

export class TlsDoor {
  /** Whether nobody may speak without TLS. */
  readonly isRequired: boolean
  readonly #clientAuth: TlsSettings['clientAuth']
  readonly #timeoutMs: number
  readonly #timers: Timers
  readonly #log: Log
  readonly #server: tls.Server
  /** Handshakes under way, by the ends of their connections. */
  readonly #waiting = new Map<string, Secured>()

  /** `log`: for what clients cause. */
  constructor(settings: TlsSettings, certificates: Certificates, timeoutMs: number, timers: Timers, log: Log) {
    this.isRequired = settings.isRequired
    this.#clientAuth = settings.clientAuth
    this.#timeoutMs = timeoutMs
    this.#timers = timers
    this.#log = log
    this.#server = tls.createServer({
      ...contextOf(settings, certificates),
      // Browsers offer both and get HTTP/1, clients of gRPC offer the other one alone.
      ALPNProtocols: ['http/1.1', 'h2'],
      requestCert: settings.clientAuth !== 'none',
      // Who has none is told so in the words of its protocol.
      rejectUnauthorized: false,
    })
    certificates.onChange(() => this.#server.setSecureContext(contextOf(settings, certificates)))
    this.#server.on('secureConnection', (inside) => this.#isolate(inside, () => this.#secured(inside)))
    this.#server.on('tlsClientError', (error, inside) => {
      this.#log.info('tls.failed', { peer: peerOf(inside), reason: reasonOf(error) })
      inside.destroy()
    })
  }

  /** Takes over a connection whose first bytes are TLS, and have been put back. */
  accept(socket: net.Socket, secured: Secured): void {
    if (this.#waiting.size >= HANDSHAKES_MAX) {
      this.#log.warn('connection.refused', { reason: `more than ${HANDSHAKES_MAX} TLS handshakes at the same time` })
      socket.destroy()
      return
    }
    const ends = endsOf(socket)
    const deadline = this.#timers.after(this.#timeoutMs, () => {
      if (!this.#waiting.has(ends)) return
      this.#log.info('tls.failed', { peer: peerOf(socket), reason: `the handshake was not over after ${this.#timeoutMs} ms` })
      socket.destroy()
    })
    socket.once('close', () => {
      deadline.cancel()
      this.#waiting.delete(ends)
    })
    this.#waiting.set(ends, (inside, refusal) => {
      deadline.cancel()
      secured(inside, refusal)
    })
    this.#isolate(socket, () => this.#server.emit('connection', socket))
  }

  /** These steps run in socket callbacks, where an exception would terminate the process. */
  #isolate(socket: net.Socket, step: () => void): void {
    try {
      step()
    } catch (error) {
      this.#log.error('tls.failed', { peer: peerOf(socket), reason: (error as Error).message, error })
      socket.destroy()
    }
  }

  #secured(inside: tls.TLSSocket): void {
    const ends = endsOf(inside)
    const secured = this.#waiting.get(ends)
    this.#waiting.delete(ends)
    // The connection may have gone meanwhile.
    if (secured === undefined) inside.destroy()
    else secured(inside, this.#refusalOf(inside))
  }

  #refusalOf(inside: tls.TLSSocket): TidemarkError | undefined {
    if (this.#clientAuth === 'none') return undefined
    const hasShownOne = Object.keys(inside.getPeerCertificate()).length > 0
    if (hasShownOne ? inside.authorized : this.#clientAuth === 'want') return undefined
    const why = hasShownOne ? `does not believe this certificate (${inside.authorizationError})` : 'wants to see a certificate'
    return new TidemarkError('UNAUTHENTICATED', `the node ${why}`)
  }
}

/**
 * Client authentication disables session resumption. A resumed handshake verifies no certificate, so a client could outlive the expiry of
 * its chain, and some Node.js versions (22.15, 24.12) report a resumed TLS 1.3 session without a certificate as `authorized`. Disabling
 * tickets is sufficient, because a Node.js server has no session cache of its own.
 */
function contextOf({ clientAuth }: TlsSettings, { contextOptions }: Certificates): tls.SecureContextOptions {
  return { ...contextOptions, ...(clientAuth !== 'none' && { secureOptions: constants.SSL_OP_NO_TICKET }) }
}

function endsOf({ remoteAddress, remotePort, localAddress, localPort }: net.Socket): string {
  return `${remoteAddress} ${remotePort} ${localAddress} ${localPort}`
}

/** Without what differs from one connection to the next. */
function reasonOf(error: Error & { readonly reason?: string; readonly code?: string }): string {
  return error.reason ?? error.code ?? error.message
}
