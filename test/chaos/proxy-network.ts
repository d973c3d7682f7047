/**
 * An unprivileged network for the processes of a run, on one machine. It proxies every connection, so each direction between a process and
 * a node can be cut or slowed, and its connections can be broken.
 *
 * Each process connects through its own proxy port, its gate (`gate.ts`). The proxy therefore knows the source of each connection, while
 * processes use the nodes' real addresses. As with TCP, data on a cut link is held rather than lost, and arrives after healing if the
 * connection is still open.
 */
import { once } from 'node:events'
import net from 'node:net'
import { GATE } from './gate.ts'
import type { Hit, Network, Place } from './network.ts'
import { Link, type Passage, Pipe } from './pipe.ts'

/** Maximum length of the line that a process sends first on a proxied connection: the target port and a newline. */
const TARGET_BYTES_MAX = 6

const ONLY_PACKETS = 'only with --network namespaces'

export class ProxyNetwork implements Network {
  readonly #nodeOfPort = new Map<number, string>()
  readonly #gates = new Map<string, net.Server>()
  readonly #links = new Map<string, Link>()
  /** By `client > node`. Each is cut while the connections that the client opens to the node are dropped. */
  readonly #firewalls = new Map<string, Link>()
  readonly #pipes = new Set<Pipe>()
  readonly #sockets = new Set<net.Socket>()
  /** Connection counts by `source > destination`. */
  readonly connections = new Map<string, number>()
  readonly packets = undefined
  readonly skips = new Map(['loss', 'duplicate', 'corrupt', 'link-down'].map((kind) => [kind, ONLY_PACKETS]))

  listens(node: string, port: number): void {
    this.#nodeOfPort.set(port, node)
  }

  /** Opens the proxy port through which one process makes all its connections. */
  async place(name: string): Promise<Place> {
    const server = net.createServer({ allowHalfOpen: true }, (socket) => {
      this.#connect(name, socket).catch(() => socket.destroy())
    })
    server.listen(0, '127.0.0.1')
    await once(server, 'listening')
    this.#gates.set(name, server)
    const { port } = server.address() as net.AddressInfo
    // Without GRPC_VERBOSITY, every failed connection attempt would be logged to standard error.
    const environment = { [GATE]: `${port}`, NODE_OPTIONS: `--import ${new URL('gate.ts', import.meta.url).href}`, GRPC_VERBOSITY: 'NONE' }
    return { host: '127.0.0.1', environment, through: [] }
  }

  /** Returns the link for one direction. */
  link(from: string, to: string): Link {
    const name = `${from} > ${to}`
    const link = this.#links.get(name) ?? new Link()
    this.#links.set(name, link)
    return link
  }

  cut(from: readonly string[], to: readonly string[]): number {
    const links = from.flatMap((one) => to.filter((other) => other !== one).map((other) => this.link(one, other)))
    const open = links.filter(({ isCut }) => !isCut)
    for (const link of open) link.cut()
    return open.length
  }

  drop(clients: readonly string[], node: string): void {
    for (const client of clients) this.#firewall(client, node).cut()
  }

  #firewall(client: string, node: string): Link {
    const name = `${client} > ${node}`
    const link = this.#firewalls.get(name) ?? new Link()
    this.#firewalls.set(name, link)
    return link
  }

  slow(delayMs: number, bytesPerSecond: number): void {
    for (const link of this.#links.values()) Object.assign(link, { delayMs, bytesPerSecond })
  }

  each(what: Hit, isPicked: () => boolean): number {
    const picked = [...this.#pipes].filter(isPicked)
    for (const pipe of picked) {
      if (what === 'reset') pipe.reset()
      else if (what === 'half-open') pipe.leaveHalfOpen()
      else pipe.cutAfter(what.cutAfterBytes)
    }
    return picked.length
  }

  heal(): void {
    for (const link of [...this.#links.values(), ...this.#firewalls.values()]) link.heal()
  }

  silent(names: readonly string[]): readonly string[] {
    const dialled = new Set([...this.connections.keys()].map((way) => way.split(' > ')[0]))
    return names.filter((name) => !dialled.has(name))
  }

  async close(): Promise<void> {
    this.heal()
    const closed = [...this.#gates.values()].map((server) => new Promise((resolve) => server.close(resolve)))
    for (const socket of this.#sockets) socket.destroy()
    await Promise.all(closed)
  }

  async #connect(name: string, socket: net.Socket): Promise<void> {
    this.#own(socket)
    const port = await targetOf(socket)
    const node = this.#nodeOfPort.get(port)
    if (node === undefined) throw new Error(`${name} wants to go to port ${port}, where no node is`)
    const firewall = this.#firewall(name, node)
    const filtered = (link: Link): Passage => ({ passes: (bytes) => link.passes(bytes).then(() => firewall.passes(0)) })
    const [there, back] = [filtered(this.link(name, node)), filtered(this.link(node, name))]
    await there.passes(0)
    await back.passes(0)
    if (socket.destroyed) return
    const upstream = net.connect({ port, host: '127.0.0.1', allowHalfOpen: true })
    this.#own(upstream)
    await once(upstream, 'connect')
    const way = `${name} > ${node}`
    this.connections.set(way, (this.connections.get(way) ?? 0) + 1)
    const pipe = new Pipe(socket, upstream, there, back)
    this.#pipes.add(pipe)
    void pipe.ended.then(() => this.#pipes.delete(pipe))
  }

  #own(socket: net.Socket): void {
    this.#sockets.add(socket)
    socket.setNoDelay(true)
    socket.on('error', () => {})
    socket.on('close', () => this.#sockets.delete(socket))
  }
}

/** Reads the target port from the first line of a connection, and leaves the following data unread. */
async function targetOf(socket: net.Socket): Promise<number> {
  let text = ''
  while (!text.endsWith('\n')) {
    const byte = socket.read(1) as Buffer | null
    if (byte === null) await once(socket, 'readable')
    else text += byte.toString('latin1')
    if (text.length > TARGET_BYTES_MAX) throw new Error(`no port: ${text}`)
  }
  return Number(text)
}
