/**
 * The two ends of a simulated byte stream. Each implements the subset of `net.Socket` that Kafka connections use. Data arrives in the
 * chunks in which it was written, and a reader that stops reading causes backpressure on the writer.
 */
import { EventEmitter } from 'node:events'
import type net from 'node:net'
import { Connection, type Direction, type Listener, type SimNetwork } from './network.ts'
import type { SimProcess } from './process.ts'

/** Number of unread bytes at which `write` starts to return false. */
const WINDOW_BYTES = 16 * 1024

/** Time for which the peer may be unreachable before either end closes a byte stream connection. */
const KEEPALIVE_MS = 5000

/** Sends `bytes` bytes over the simulated network. `arrive` runs at the other end on delivery. */
type Send = (bytes: number, arrive: () => void) => void

export class SimSocket extends EventEmitter {
  readonly localAddress: string
  readonly localPort: number
  readonly remoteAddress: string
  readonly remotePort: number
  writable = true
  closed = false
  readonly #process: SimProcess
  readonly #send: Send
  readonly #hangUp: () => void
  #other: SimSocket | undefined
  #isPaused = false
  #unread: Buffer[] = []
  /** Bytes written but not yet read by the other end. */
  #underWayBytes = 0

  constructor(process: SimProcess, [local, remote]: readonly [string, string], send: Send, hangUp: () => void) {
    super()
    const [localHost = '', localPort] = local.split(':')
    const [remoteHost = '', remotePort] = remote.split(':')
    this.localAddress = localHost
    this.localPort = Number(localPort)
    this.remoteAddress = remoteHost
    this.remotePort = Number(remotePort)
    this.#process = process
    this.#send = send
    this.#hangUp = hangUp
  }

  static join(one: SimSocket, other: SimSocket): void {
    one.#other = other
    other.#other = one
  }

  get writableNeedDrain(): boolean {
    return this.#underWayBytes >= WINDOW_BYTES
  }

  write(chunk: Buffer, written?: () => void): boolean {
    if (!this.writable) return false
    this.#underWayBytes += chunk.length
    // The writer may free its buffer in `written`.
    const copy = Buffer.from(chunk)
    this.#send(copy.length, () => this.#other?.arrived(copy))
    written?.()
    return !this.writableNeedDrain
  }

  pause(): this {
    this.#isPaused = true
    return this
  }

  resume(): this {
    this.#isPaused = false
    while (!this.#isPaused && this.#unread.length > 0) this.#read(this.#unread.shift() as Buffer)
    return this
  }

  /** Stops writing. The other end closes the connection after all written data has arrived. */
  end(): this {
    if (!this.writable) return this
    this.writable = false
    this.#send(0, () => this.#other?.destroy())
    return this
  }

  destroy(): this {
    if (this.closed) return this
    this.lost()
    this.#hangUp()
    return this
  }

  /** Called when the connection is lost. */
  lost(): void {
    if (this.closed) return
    this.closed = true
    this.writable = false
    this.#unread = []
    this.emit('close')
  }

  // No-ops: each write is one chunk, connections are never idle for long, and the simulated network handles keepalive.
  cork(): void {}
  uncork(): void {}
  setTimeout(): this {
    return this
  }
  setKeepAlive(): this {
    return this
  }

  /** Called by the other end to deliver a chunk. */
  arrived(chunk: Buffer): void {
    if (this.closed) return
    if (this.#isPaused) this.#unread.push(chunk)
    else this.#read(chunk)
  }

  #read(chunk: Buffer): void {
    this.#other?.taken(chunk.length)
    this.emit('data', chunk)
  }

  /** Called when the other end has read `bytes`. */
  taken(bytes: number): void {
    const hadToWait = this.writableNeedDrain
    this.#underWayBytes -= bytes
    if (hadToWait && !this.writableNeedDrain) this.#process.timers.nextTurn(() => this.closed || this.emit('drain'))
  }
}

/** Accepts byte stream connections. */
export class SocketListener implements Listener {
  readonly process: SimProcess
  readonly keepaliveMs = KEEPALIVE_MS
  readonly #sockets = new Map<Connection, SimSocket>()
  readonly #address: string
  #take: (socket: net.Socket, peer: string) => void
  #count = 0

  constructor(process: SimProcess, address: string, take: (socket: net.Socket, peer: string) => void) {
    this.process = process
    this.#address = address
    this.#take = take
    // Clients keep references to their connections. Drop the references to the dead node so that it can be garbage-collected.
    process.onDeath(() => {
      for (const socket of this.#sockets.values()) socket.removeAllListeners()
      this.#sockets.clear()
      this.#take = () => {}
    })
  }

  /** Returns the peer address of a new connection from `host`. A connection counter serves as the source port. */
  accept(host: string): string {
    return `${host}:${++this.#count}`
  }

  closed(connection: Connection): void {
    this.#sockets.get(connection)?.lost()
    this.#sockets.delete(connection)
  }

  /** Creates the server-side socket of a new connection. */
  open(connection: Connection): SimSocket {
    const socket = new SimSocket(
      this.process,
      [this.#address, connection.peer],
      (bytes, arrive) => connection.send('toClient', bytes, arrive),
      () => connection.hangUp(),
    )
    this.#sockets.set(connection, socket)
    this.process.run(() => this.#take(socket as unknown as net.Socket, connection.peer))
    return socket
  }
}

/** Connects to an address. Returns undefined if there is no listener or the link is cut or refusing. */
export function dialSocket(network: SimNetwork, process: SimProcess, address: string): SimSocket | undefined {
  const listener = network.listenerAt(address)
  if (!(listener instanceof SocketListener)) return undefined
  const { host } = listener.process
  if (network.dropsConnect(process.host, host) || network.isRefusing(process.host, host)) return undefined
  const connection: Connection = new Connection(network, process, listener, KEEPALIVE_MS, { lost: () => ours.lost() })
  const send = (bytes: number, arrive: () => void): void => connection.send('toServer' satisfies Direction, bytes, arrive)
  const ours = new SimSocket(process, [connection.peer, address], send, () => connection.close())
  // Count the socket as one open call, because the simulated network runs keepalive checks only while a call is open.
  connection.openCalls = 1
  SimSocket.join(ours, listener.open(connection))
  return ours
}
