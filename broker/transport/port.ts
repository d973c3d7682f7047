/**
 * The TCP listeners of a node. Each one serves every protocol, so most nodes need only one.
 *
 * The first bytes of a connection identify its protocol: `PRI ` is HTTP/2 (gRPC), a method name is HTTP/1, a plausible request length is
 * Kafka, `AMQP` is AMQP, the line `CONNECT` or `STOMP` is STOMP, and `TDMK` is a direct stream of tidemark's client. Any other connection
 * gets a line of plain text, for a person who is debugging, and is closed. A connection that sends nothing is closed after
 * `handshakeTimeoutMs`. The number of connections is limited.
 *
 * If the node has a certificate, the first byte may also start a TLS handshake. The protocol is then detected on the decrypted stream.
 */
import net from 'node:net'
import type { TLSSocket } from 'node:tls'
import { DIRECT_PREFACE } from '../../protocol/grpc/direct-stream.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Log, Timers } from '../../runtime/runtime.ts'
import { startHandshakeTimer } from './handshake-timer.ts'
import type { NodeConfig } from '../config/node-config.ts'
import type { ListenAddress } from '../config/setting-values.ts'
import type { AddressLimits } from '../limits/address-limits.ts'
import type { Protocol } from '../monitoring/node-status.ts'

export interface PortHandlers {
  /**
   * Receives connections once their protocol is known. The bytes read for detection have been pushed back. `listenerIndex` identifies the
   * listener that accepted the socket. `number` increases in the order in which connections were accepted, which can differ from the order
   * of their first bytes.
   */
  readonly serve: Readonly<Record<DetectedProtocol, (socket: net.Socket, listenerIndex: number, number: number) => void>>
  /** The TLS handshake with `peer` has completed. */
  secured(peer: string, tlsSocket: TLSSocket): void
  /** Sends `error` to the client in its own protocol, and closes the connection. */
  refuse(socket: net.Socket, protocol: DetectedProtocol, error: TidemarkError): void
  /** The connection of `peer` has closed, so its state can be released. */
  closed(peer: string): void
}

type PortConfig = Pick<NodeConfig, 'listen' | 'limits'>

/** The part of `TlsAcceptor` that the listeners use. */
export interface PortTls {
  /** Whether plaintext connections are rejected. */
  readonly isRequired: boolean
  /** Performs the TLS handshake and calls `secured`. If `refusal` is set, the client must be sent that error instead of being served. */
  accept(socket: net.Socket, secured: (tlsSocket: TLSSocket, refusal: TidemarkError | undefined) => void): void
}

/** The protocols that can be detected on a connection. */
export type DetectedProtocol = Protocol | 'direct'

/** The number of bytes needed to detect the protocol. */
const SNIFF_BYTES = 4

/** `CONNECT` is also a STOMP command, so it takes the next byte to tell them apart. */
const HTTP_CONNECT = 'CONNECT '

/** The highest first byte of a Kafka connection. A request starts with its 4-byte big-endian length, which is at most 100 MiB. */
const KAFKA_FIRST_BYTE_MAX = 0x06

/** The content type of a TLS handshake record. */
const TLS_FIRST_BYTE = 0x16

const HTTP1_STARTS = new Set(['GET ', 'HEAD', 'POST', 'PUT ', 'DELE', 'OPTI', 'PATC', 'TRAC', HTTP_CONNECT])

interface Accepted {
  readonly peer: string
  readonly listenerIndex: number
  readonly number: number
}

export class Ports {
  /** See `PortStats`. */
  readonly stats = {
    connectionCount: 0,
    refusedCount: 0,
    refusedByAddressCount: 0,
    unknownCount: 0,
    tlsCount: 0,
    protocols: { grpc: 0, http: 0, kafka: 0, amqp: 0, stomp: 0 },
  }
  readonly #servers: readonly net.Server[]
  readonly #config: PortConfig
  readonly #handlers: PortHandlers
  readonly #timers: Timers
  readonly #log: Log
  readonly #addresses: AddressLimits
  readonly #tls: PortTls | undefined
  readonly #sockets = new Set<net.Socket>()
  #acceptedCount = 0

  constructor(config: PortConfig, handlers: PortHandlers, timers: Timers, log: Log, addresses: AddressLimits, tls?: PortTls) {
    this.#config = config
    this.#addresses = addresses
    this.#tls = tls
    this.#handlers = handlers
    this.#timers = timers
    this.#log = log
    this.#servers = config.listen.map((_, listenerIndex) =>
      net.createServer({ noDelay: true }, (socket) => this.#accept(socket, listenerIndex)),
    )
  }

  /**
   * Opens all listeners and resolves with their port numbers. If one fails, closes the others and rejects with an error such as
   * `ADDRESS_IN_USE`.
   */
  async listen(): Promise<readonly number[]> {
    const opened = await Promise.allSettled(this.#servers.map((server, listenerIndex) => this.#open(server, listenerIndex)))
    return opened.map((result) => {
      if (result.status === 'fulfilled') return result.value
      this.destroy()
      throw result.reason
    })
  }

  #open(server: net.Server, listenerIndex: number): Promise<number> {
    const { host, port } = this.#config.listen[listenerIndex] as ListenAddress
    return new Promise((resolve, reject) => {
      const failed = (error: NodeJS.ErrnoException): void => reject(listenError(error, host, port))
      server.once('error', failed)
      server.listen({ host, port, backlog: 1024 }, () => {
        server.removeListener('error', failed)
        // Accepting a connection can fail, for example if no file descriptors are left. The new connection is lost, but existing ones are
        // not affected.
        server.on('error', (error) => this.#log.warn('connection.accept-failed', { error }))
        resolve((server.address() as net.AddressInfo).port)
      })
    })
  }

  /** Counts an open HTTP connection as one of `protocol`. */
  upgraded(socket: net.Socket, protocol: Protocol): void {
    this.#count(socket, 'http', -1)
    this.#count(socket, protocol)
  }

  /** Stops accepting connections. Existing ones stay open. */
  stopListening(): void {
    for (const server of this.#servers) server.close()
  }

  /** Closes all connections. */
  destroy(): void {
    this.stopListening()
    for (const socket of this.#sockets) socket.destroy()
  }

  #accept(socket: net.Socket, listenerIndex: number): void {
    socket.on('error', (error) => this.#log.debug('connection.failed', { peer: peerOf(socket), error }))
    if (this.#sockets.size >= this.#config.limits.connectionsMax) {
      this.stats.refusedCount++
      this.#log.warn('connection.refused', { peer: peerOf(socket), connectionsMax: this.#config.limits.connectionsMax })
      socket.destroy()
      return
    }
    const { remoteAddress: host = '' } = socket
    const reason = this.#addresses.enter(host)
    if (reason !== undefined) {
      this.stats.refusedByAddressCount++
      this.#log.warn('connection.refused', { peer: peerOf(socket), reason })
      socket.destroy()
      return
    }
    this.#sockets.add(socket)
    this.stats.connectionCount++
    const peer = peerOf(socket)
    socket.on('close', () => {
      this.#addresses.leave(host)
      this.#sockets.delete(socket)
      this.stats.connectionCount--
      this.#handlers.closed(peer)
    })
    const accepted = { peer, listenerIndex, number: ++this.#acceptedCount }
    this.#sniff(socket, peer, (start) => this.#routeOuter(socket, accepted, start))
  }

  /** Peeks at the first bytes of the connection, and calls `route` with them. */
  #sniff(socket: net.Socket, peer: string, route: (start: string) => void): void {
    const deadline = startHandshakeTimer(this.#timers, this.#config.limits.handshakeTimeoutMs, () => {
      this.#log.info('connection.silent', { peer })
      socket.destroy()
    })
    let size = SNIFF_BYTES
    const readable = (): void => {
      const start: Buffer | null = socket.read(size)
      if (start === null) return
      socket.unshift(start)
      if (size === SNIFF_BYTES && start.toString('latin1') === 'CONN') {
        size = HTTP_CONNECT.length
        return readable()
      }
      socket.removeListener('readable', readable)
      deadline.cancel()
      route(start.toString('latin1'))
    }
    socket.on('readable', readable)
    socket.once('close', () => deadline.cancel())
  }

  #routeOuter(socket: net.Socket, accepted: Accepted, start: string): void {
    const { peer } = accepted
    const tls = this.#tls
    if (tls === undefined || start.charCodeAt(0) !== TLS_FIRST_BYTE) {
      this.#route(socket, accepted, start, tls?.isRequired ? new TidemarkError('TLS_REQUIRED') : undefined)
      return
    }
    tls.accept(socket, (tlsSocket, refusal) => {
      this.stats.tlsCount++
      socket.once('close', () => this.stats.tlsCount--)
      tlsSocket.on('error', (error) => this.#log.debug('connection.failed', { peer, error }))
      this.#handlers.secured(peer, tlsSocket)
      this.#sniff(tlsSocket, peer, (first) => this.#route(tlsSocket, accepted, first, refusal))
    })
  }

  #route(socket: net.Socket, { peer, listenerIndex, number }: Accepted, start: string, refusal: TidemarkError | undefined): void {
    const protocol = protocolOf(start)
    if (protocol === undefined) {
      this.stats.unknownCount++
      this.#log.info('connection.unknown-protocol', { peer, firstBytes: Buffer.from(start, 'latin1').toString('hex') })
      socket.end('tidemark: this port serves gRPC (HTTP/2), HTTP/1.1, AMQP 0-9-1, STOMP and the Kafka protocol\n')
      socket.destroySoon()
      return
    }
    if (refusal !== undefined) {
      this.#log.info('connection.not-let-in', { peer, reason: `${protocol}: ${refusal.message}` })
      this.#handlers.refuse(socket, protocol, refusal)
      return
    }
    if (protocol !== 'direct') this.#count(socket, protocol)
    this.#handlers.serve[protocol](socket, listenerIndex, number)
  }

  #count(socket: net.Socket, protocol: Protocol, change = 1): void {
    this.stats.protocols[protocol] += change
    socket.once('close', () => (this.stats.protocols[protocol] -= change))
  }
}

function protocolOf(start: string): DetectedProtocol | undefined {
  if (start === 'PRI ') return 'grpc'
  if (HTTP1_STARTS.has(start)) return 'http'
  if (start === 'AMQP') return 'amqp'
  if (/^(STOM|CONNECT[\r\n])/.test(start)) return 'stomp'
  if (start === DIRECT_PREFACE) return 'direct'
  return start.charCodeAt(0) <= KAFKA_FIRST_BYTE_MAX ? 'kafka' : undefined
}

/**
 * Returns the remote address of a connection as `host:port`. The format must match that of grpc-js, because a connection's memory budget is
 * looked up by this string.
 */
export function peerOf(socket: net.Socket): string {
  const { remoteAddress, remotePort } = socket
  if (remoteAddress === undefined) return 'unknown'
  return `${remoteAddress}:${remotePort}`
}

function listenError(error: NodeJS.ErrnoException, host: string, port: number): TidemarkError {
  if (error.code === 'EADDRINUSE')
    return new TidemarkError('ADDRESS_IN_USE', `${host}:${port} is in use by another program`, { cause: error })
  return new TidemarkError('INVALID_CONFIG', `cannot listen on ${host}:${port}: ${error.message}`, { cause: error })
}
