/**
 * TCP ports, each for every protocol. Most nodes have one.
 *
 * The first bytes of a connection say what it speaks: `PRI ` opens HTTP/2 (gRPC), the name of a method HTTP/1 (health, metrics), the
 * length of a request Kafka's protocol, `TDMK` a direct stream of our own client. Anything else is closed, with a line of plain text in case
 * a person is watching. A connection that says nothing is closed after `handshakeTimeoutMs`. The number of connections is bounded.
 *
 * Where the node has a certificate, the first byte may also begin TLS. The connection inside is then told apart in the same way.
 */
import net from 'node:net'
import type { TLSSocket } from 'node:tls'
import { DIRECT_PREFACE } from '../../protocol/direct-stream.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Log, Timers } from '../../runtime/runtime.ts'
import type { AddressLimits } from '../limits/address-limits.ts'
import type { ListenAddress } from '../config/setting-values.ts'
import type { TlsDoor } from './tls/tls-door.ts'
import type { Protocol } from '../monitoring/node-status.ts'

export interface PortOptions {
  readonly listen: readonly ListenAddress[]
  /** Of all ports together. */
  readonly connectionsMax: number
  readonly handshakeTimeoutMs: number
}

/** What to do with a connection once its protocol is known. The bytes read so far have been put back. `place`: which port it came to. */
export interface PortHandlers {
  http2(socket: net.Socket, place: number): void
  http1(socket: net.Socket, place: number): void
  kafka(socket: net.Socket, place: number): void
  direct(socket: net.Socket, place: number): void
  /** The connection of `peer` has TLS now. */
  secured(peer: string, inside: TLSSocket): void
  /** Tells a client in its own protocol why it may not speak, and hangs up. */
  refuse(socket: net.Socket, speaks: Spoken, error: TidemarkError): void
  /** The connection of `peer` is gone, and what is kept for it can go. */
  closed(peer: string): void
}

/** What a connection can speak. */
export type Spoken = Protocol | 'direct'

/** Enough to tell the protocols apart. */
const SNIFF_BYTES = 4

/** A request of Kafka's protocol begins with its length in four bytes, of which there are at most 100 MiB. */
const KAFKA_FIRST_BYTE_MAX = 0x06

/** The first byte of TLS: a record of a handshake. */
const TLS_FIRST_BYTE = 0x16

const HTTP1_STARTS = new Set(['GET ', 'HEAD', 'POST', 'PUT ', 'DELE', 'OPTI', 'PATC', 'TRAC', 'CONN'])

export class Ports {
  readonly #servers: readonly net.Server[]
  readonly #options: PortOptions
  readonly #handlers: PortHandlers
  readonly #timers: Timers
  readonly #log: Log
  readonly #addresses: AddressLimits
  readonly #tls: TlsDoor | undefined
  readonly #sockets = new Set<net.Socket>()
  readonly #protocols: Record<Protocol, number> = { grpc: 0, http: 0, kafka: 0 }
  #refusedCount = 0
  #refusedByAddressCount = 0
  #unknownCount = 0
  #tlsCount = 0

  constructor(options: PortOptions, handlers: PortHandlers, timers: Timers, log: Log, addresses: AddressLimits, tls?: TlsDoor) {
    this.#options = options
    this.#addresses = addresses
    this.#tls = tls
    this.#handlers = handlers
    this.#timers = timers
    this.#log = log
    this.#servers = options.listen.map((_, place) => net.createServer({ noDelay: true }, (socket) => this.#accept(socket, place)))
  }

  get connectionCount(): number {
    return this.#sockets.size
  }

  /** Connections refused because there were too many. */
  get refusedCount(): number {
    return this.#refusedCount
  }

  /** Connections refused because one address had too many. */
  get refusedByAddressCount(): number {
    return this.#refusedByAddressCount
  }

  /** Connections closed because their first bytes were of no protocol we speak. */
  get unknownCount(): number {
    return this.#unknownCount
  }

  /** Open connections with TLS. */
  get tlsCount(): number {
    return this.#tlsCount
  }

  /** Open connections by what they speak. */
  get protocols(): Readonly<Record<Protocol, number>> {
    return this.#protocols
  }

  /** Starts to listen; resolves with the numbers of the ports. Rejects with `ADDRESS_IN_USE` and the like, and then none is open. */
  async listen(): Promise<readonly number[]> {
    const opened = await Promise.allSettled(this.#servers.map((server, place) => this.#open(server, place)))
    return opened.map((result) => {
      if (result.status === 'fulfilled') return result.value
      this.destroy()
      throw result.reason
    })
  }

  #open(server: net.Server, place: number): Promise<number> {
    const { host, port } = this.#options.listen[place] as ListenAddress
    return new Promise((resolve, reject) => {
      const failed = (error: NodeJS.ErrnoException): void => reject(listenError(error, host, port))
      server.once('error', failed)
      server.listen({ host, port, backlog: 1024 }, () => {
        server.removeListener('error', failed)
        // Without free file descriptors, for example: the new connection is lost, those that stand live on.
        server.on('error', (error) => this.#log.warn('connection.accept-failed', { error }))
        resolve((server.address() as net.AddressInfo).port)
      })
    })
  }

  /** Takes no new connections; those that stand live on. */
  stopListening(): void {
    for (const server of this.#servers) server.close()
  }

  /** Ends every connection. */
  destroy(): void {
    this.stopListening()
    for (const socket of this.#sockets) socket.destroy()
  }

  #accept(socket: net.Socket, place: number): void {
    socket.on('error', (error) => this.#log.debug('connection.failed', { peer: peerOf(socket), error }))
    if (this.#sockets.size >= this.#options.connectionsMax) {
      this.#refusedCount++
      this.#log.warn('connection.refused', { peer: peerOf(socket), connectionsMax: this.#options.connectionsMax })
      socket.destroy()
      return
    }
    const { remoteAddress: host = '' } = socket
    const reason = this.#addresses.enter(host)
    if (reason !== undefined) {
      this.#refusedByAddressCount++
      this.#log.warn('connection.refused', { peer: peerOf(socket), reason })
      socket.destroy()
      return
    }
    this.#sockets.add(socket)
    const peer = peerOf(socket)
    socket.on('close', () => {
      this.#addresses.leave(host)
      this.#sockets.delete(socket)
      this.#handlers.closed(peer)
    })
    this.#sniff(socket, peer, (start) => this.#routeOuter(socket, peer, place, start))
  }

  /** Calls `route` with the first bytes, which have been put back. */
  #sniff(socket: net.Socket, peer: string, route: (start: string) => void): void {
    const deadline = this.#timers.after(this.#options.handshakeTimeoutMs, () => {
      this.#log.info('connection.silent', { peer })
      socket.destroy()
    })
    const readable = (): void => {
      const start: Buffer | null = socket.read(SNIFF_BYTES)
      if (start === null) return
      socket.removeListener('readable', readable)
      deadline.cancel()
      socket.unshift(start)
      route(start.toString('latin1'))
    }
    socket.on('readable', readable)
    socket.once('close', () => deadline.cancel())
  }

  #routeOuter(socket: net.Socket, peer: string, place: number, start: string): void {
    const tls = this.#tls
    if (tls === undefined || start.charCodeAt(0) !== TLS_FIRST_BYTE) {
      this.#route(socket, peer, place, start, tls?.isRequired ? new TidemarkError('TLS_REQUIRED') : undefined)
      return
    }
    tls.accept(socket, (inside, refusal) => {
      this.#tlsCount++
      socket.once('close', () => this.#tlsCount--)
      inside.on('error', (error) => this.#log.debug('connection.failed', { peer, error }))
      this.#handlers.secured(peer, inside)
      this.#sniff(inside, peer, (first) => this.#route(inside, peer, place, first, refusal))
    })
  }

  #route(socket: net.Socket, peer: string, place: number, start: string, refusal: TidemarkError | undefined): void {
    const speaks = protocolOf(start)
    if (speaks === undefined) {
      this.#unknownCount++
      this.#log.info('connection.unknown-protocol', { peer, firstBytes: Buffer.from(start, 'latin1').toString('hex') })
      socket.end('tidemark: this port speaks gRPC (HTTP/2), HTTP/1.1 and Kafka\n')
      socket.destroySoon()
      return
    }
    if (refusal !== undefined) {
      this.#log.info('connection.not-let-in', { peer, reason: `${speaks}: ${refusal.message}` })
      this.#handlers.refuse(socket, speaks, refusal)
      return
    }
    if (speaks !== 'direct') this.#count(socket, speaks)
    if (speaks === 'grpc') this.#handlers.http2(socket, place)
    else if (speaks === 'http') this.#handlers.http1(socket, place)
    else this.#handlers[speaks](socket, place)
  }

  #count(socket: net.Socket, protocol: Protocol): void {
    this.#protocols[protocol]++
    socket.once('close', () => this.#protocols[protocol]--)
  }
}

function protocolOf(start: string): Spoken | undefined {
  if (start === 'PRI ') return 'grpc'
  if (HTTP1_STARTS.has(start)) return 'http'
  if (start === DIRECT_PREFACE) return 'direct'
  return start.charCodeAt(0) <= KAFKA_FIRST_BYTE_MAX ? 'kafka' : undefined
}

/** The other end of a connection, named as grpc-js names it: the budget of a connection is found by this name. */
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
