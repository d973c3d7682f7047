/**
 * Terminates TLS on the node's listeners. A connection that starts with a TLS handshake is passed to a `tls.Server`, which yields the
 * decrypted socket.
 *
 * Handshakes are expensive, so their duration and concurrency are limited. An exception while accepting a connection closes only that
 * connection.
 */
import { constants } from 'node:crypto'
import type net from 'node:net'
import tls from 'node:tls'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Log, Timers } from '../../../runtime/runtime.ts'
import type { TlsSettings } from '../../config/node-config.ts'
import { startHandshakeTimer } from '../handshake-timer.ts'
import { peerOf } from '../port.ts'
import type { Certificates } from './certificates.ts'

/** Maximum number of concurrent handshakes. Further connections are closed, and their clients retry. */
const HANDSHAKES_MAX = 1000

/**
 * Called with the decrypted socket. If `refusal` is set, client authentication failed, and the callback must send that error in the
 * client's protocol.
 */
export type OnSecured = (tlsSocket: tls.TLSSocket, refusal: TidemarkError | undefined) => void

export class TlsAcceptor {
  /** True if plaintext connections are rejected. */
  readonly isRequired: boolean
  readonly #clientAuth: TlsSettings['clientAuth']
  readonly #timeoutMs: number
  readonly #timers: Timers
  readonly #log: Log
  readonly #server: tls.Server
  /** The callbacks of the handshakes in progress, keyed by the local and remote address and port. */
  readonly #handshakes = new Map<string, OnSecured>()

  /** `log` receives events that clients can trigger, so it should be rate-limited. */
  constructor(settings: TlsSettings, certificates: Certificates, timeoutMs: number, timers: Timers, log: Log) {
    this.isRequired = settings.isRequired
    this.#clientAuth = settings.clientAuth
    this.#timeoutMs = timeoutMs
    this.#timers = timers
    this.#log = log
    this.#server = tls.createServer({
      ...contextOf(settings, certificates),
      // Browsers offer both protocols and get HTTP/1.1. gRPC clients offer only h2.
      ALPNProtocols: ['http/1.1', 'h2'],
      requestCert: settings.clientAuth !== 'none',
      // Complete the handshake even without a valid certificate, so that the client gets an error in its own protocol.
      rejectUnauthorized: false,
    })
    certificates.onChange(() => this.#server.setSecureContext(contextOf(settings, certificates)))
    this.#server.on('secureConnection', (tlsSocket) => this.#isolate(tlsSocket, () => this.#secured(tlsSocket)))
    this.#server.on('tlsClientError', (error, tlsSocket) => {
      this.#log.info('tls.failed', { peer: peerOf(tlsSocket), reason: reasonOf(error) })
      tlsSocket.destroy()
    })
  }

  /** Takes over a connection that starts with a TLS handshake. Any bytes read to detect this must have been unshifted. */
  accept(socket: net.Socket, secured: OnSecured): void {
    if (this.#handshakes.size >= HANDSHAKES_MAX) {
      this.#log.warn('connection.refused', { reason: `more than ${HANDSHAKES_MAX} concurrent TLS handshakes` })
      socket.destroy()
      return
    }
    const key = connectionKey(socket)
    const deadline = startHandshakeTimer(this.#timers, this.#timeoutMs, () => {
      if (!this.#handshakes.has(key)) return
      this.#log.info('tls.failed', { peer: peerOf(socket), reason: `the handshake timed out after ${this.#timeoutMs} ms` })
      socket.destroy()
    })
    socket.once('close', () => {
      deadline.cancel()
      this.#handshakes.delete(key)
    })
    this.#handshakes.set(key, (tlsSocket, refusal) => {
      deadline.cancel()
      secured(tlsSocket, refusal)
    })
    this.#isolate(socket, () => this.#server.emit('connection', socket))
  }

  /**
   * Runs `step`, and closes only this socket if it throws. The steps run in socket callbacks, where an uncaught exception would terminate
   * the process.
   */
  #isolate(socket: net.Socket, step: () => void): void {
    try {
      step()
    } catch (error) {
      this.#log.error('tls.failed', { peer: peerOf(socket), reason: (error as Error).message, error })
      socket.destroy()
    }
  }

  #secured(tlsSocket: tls.TLSSocket): void {
    const key = connectionKey(tlsSocket)
    const secured = this.#handshakes.get(key)
    this.#handshakes.delete(key)
    // The connection may have closed in the meantime.
    if (secured === undefined) tlsSocket.destroy()
    else secured(tlsSocket, this.#refusalOf(tlsSocket))
  }

  #refusalOf(tlsSocket: tls.TLSSocket): TidemarkError | undefined {
    if (this.#clientAuth === 'none') return undefined
    const hasCertificate = Object.keys(tlsSocket.getPeerCertificate()).length > 0
    if (hasCertificate ? tlsSocket.authorized : this.#clientAuth === 'want') return undefined
    const problem = hasCertificate
      ? `does not trust the client certificate (${tlsSocket.authorizationError})`
      : 'requires a client certificate'
    return new TidemarkError('UNAUTHENTICATED', `the node ${problem}`)
  }
}

/**
 * Returns the TLS options of the server, with session resumption disabled if client authentication is enabled.
 *
 * A resumed handshake verifies no certificate, so a client could keep connecting after its certificate chain has expired. Disabling tickets
 * is sufficient, because a Node.js server has no session cache of its own.
 */
function contextOf({ clientAuth }: TlsSettings, { contextOptions }: Certificates): tls.SecureContextOptions {
  return { ...contextOptions, ...(clientAuth !== 'none' && { secureOptions: constants.SSL_OP_NO_TICKET }) }
}

function connectionKey({ remoteAddress, remotePort, localAddress, localPort }: net.Socket): string {
  return `${remoteAddress} ${remotePort} ${localAddress} ${localPort}`
}

/**
 * Describes a handshake error for the log. It prefers the error's stable reason or code to its message, which varies between connections.
 */
function reasonOf(error: Error & { readonly reason?: string; readonly code?: string }): string {
  return error.reason ?? error.code ?? error.message
}
