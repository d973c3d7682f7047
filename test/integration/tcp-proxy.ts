/** A TCP proxy that simulates an unreliable network between a client and a node by cutting and throttling connections. */
import { once } from 'node:events'
import net from 'node:net'

export class TcpProxy {
  readonly #server: net.Server
  readonly #sockets = new Set<net.Socket>()
  #targetPort: number
  /** Bytes left to forward to the node before the connections are cut. */
  #cutAfterBytes = Number.POSITIVE_INFINITY
  #isSwallowing = false
  #swallowsFrom: (request: Buffer) => boolean = () => false
  #bytesPerSecond = Number.POSITIVE_INFINITY
  /** Connections accepted so far. */
  connectionCount = 0
  /** The number of direct streams refused so far. To refuse one, the proxy responds like a node that does not support direct streams. */
  refusedCount = 0
  isDirectRefused = false
  /** Bytes forwarded in both directions since the last `slowDown`. */
  passedBytes = 0

  readonly #heard: (chunk: Buffer) => void

  private constructor(targetPort: number, onChunk: (chunk: Buffer) => void) {
    this.#targetPort = targetPort
    this.#heard = onChunk
    this.#server = net.createServer((socket) => this.#relay(socket))
  }

  /** Starts a proxy to `targetPort` on a free port. `onChunk` is called with all proxied data, in both directions. */
  static async start(targetPort: number, onChunk: (chunk: Buffer) => void = () => {}): Promise<TcpProxy> {
    const proxy = new TcpProxy(targetPort, onChunk)
    proxy.#server.listen(0, '127.0.0.1')
    await once(proxy.#server, 'listening')
    return proxy
  }

  get address(): string {
    return `127.0.0.1:${this.port}`
  }

  get port(): number {
    return (this.#server.address() as net.AddressInfo).port
  }

  set targetPort(port: number) {
    this.#targetPort = port
  }

  /**
   * Drops the node's responses, starting with the first request for which `picks` returns true. This lasts until the connections are cut.
   */
  swallowAnswers(picks: (request: Buffer) => boolean): void {
    this.#swallowsFrom = picks
  }

  /** Limits the throughput of each connection, in each direction. */
  slowDown(bytesPerSecond: number): void {
    this.#bytesPerSecond = bytesPerSecond
    this.passedBytes = 0
  }

  /** Cuts every connection now. */
  cut(): void {
    this.#isSwallowing = false
    this.#swallowsFrom = () => false
    for (const socket of this.#sockets) socket.destroy()
  }

  /** Cuts every connection after `bytes` more bytes have been forwarded to the node. */
  cutAfter(bytes: number): void {
    this.#cutAfterBytes = bytes
  }

  async close(): Promise<void> {
    this.cut()
    this.#server.close()
    await once(this.#server, 'close')
  }

  #relay(client: net.Socket): void {
    this.connectionCount++
    const node = net.connect(this.#targetPort, '127.0.0.1')
    for (const socket of [client, node]) {
      this.#sockets.add(socket)
      socket.on('error', () => {})
      socket.on('close', () => {
        this.#sockets.delete(socket)
        client.destroy()
        node.destroy()
      })
    }
    client.on('data', (chunk: Buffer) => {
      if (this.isDirectRefused && chunk.toString('latin1', 0, 4) === 'TDMK') {
        this.refusedCount++
        client.end('tidemark: this port speaks gRPC (HTTP/2) and HTTP/1.1\n')
        return
      }
      this.#hold(client, chunk.length)
      this.#heard(chunk)
      if (this.#swallowsFrom(chunk)) this.#isSwallowing = true
      if (chunk.length >= this.#cutAfterBytes) {
        node.write(chunk.subarray(0, this.#cutAfterBytes), () => this.cut())
        this.#cutAfterBytes = Number.POSITIVE_INFINITY
        return
      }
      this.#cutAfterBytes -= chunk.length
      node.write(chunk)
    })
    node.on('data', (chunk: Buffer) => {
      this.#hold(node, chunk.length)
      this.#heard(chunk)
      if (!this.#isSwallowing) client.write(chunk)
    })
  }

  /** Throttles a socket by pausing it for the time that `bytes` take at the configured rate. */
  #hold(socket: net.Socket, bytes: number): void {
    this.passedBytes += bytes
    if (this.#bytesPerSecond === Number.POSITIVE_INFINITY) return
    socket.pause()
    setTimeout(() => socket.resume(), (1000 * bytes) / this.#bytesPerSecond)
  }
}
