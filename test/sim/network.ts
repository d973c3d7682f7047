/**
 * The network between simulated processes.
 *
 * Fault model:
 * - Like TCP, an open connection delivers data in order and without loss in each direction.
 * - Each direction of a link can be cut separately. Data then waits, and arrives some time after the link heals.
 * - Each end of a silent connection closes it independently after its keepalive timeout. In-flight data is lost, and the sender does not
 *   know whether it arrived.
 * - A killed process resets its connections, if the links let the reset through. A paused process neither accepts nor responds.
 * - Any connection may be reset at any time.
 * - A link can refuse the connections that one side opens, like a firewall rule. To that side, the other looks like a killed process.
 * - A link can drop the packets of the connections that one side opens. Connections in the other direction still work.
 * - A host can drop new connections while established ones work, like a stateful firewall.
 */
import { between, type Chance } from '../support/random.ts'
import type { SimProcess } from './process.ts'
import type { VirtualTime } from './virtual-time.ts'

/**
 * One-way latency in milliseconds: `usual` is the normal maximum, and `most` the maximum of an outlier. `rare` is the probability of an
 * outlier.
 */
const DELAY_MS = { usual: 0.6, most: 8, rare: 0.03 }

/** Retransmission delay after a link heals. */
const RESEND_MS = 150

/** Interval of the keepalive check on a connection with open calls. */
const WATCH_EVERY_MS = 500

export type Direction = 'toServer' | 'toClient'

export interface Listener {
  readonly process: SimProcess
  readonly keepaliveMs: number
  /** Accepts a connection from `host` and returns its peer address. */
  accept(host: string): string
  /** Called when the server end of a connection closes. */
  closed(connection: Connection): void
}

/** A request or response message of a call. */
export interface CallMessage {
  readonly from: string
  readonly to: string
  /** The gRPC method path, such as `/tidemark.v1.Controller/AlterPartitions`. */
  readonly path: string
  readonly isAnswer: boolean
}

/** A handle for the messages that a test holds back with `SimNetwork.hold`. */
export interface Hold {
  /** Number of messages currently held. */
  readonly count: number
  /** Sends the held messages in order and stops holding new ones. */
  release(): void
}

export interface ConnectionEvents {
  /** Called when the client end loses the connection. */
  lost(reason: string): void
}

export class SimNetwork {
  readonly time: VirtualTime
  readonly #chance: Chance
  readonly #listeners = new Map<string, Listener>()
  readonly #connections = new Set<Connection>()
  /** Cut links, as `from>to`. */
  readonly #cut = new Set<string>()
  /** Refusing links, as `client>server`. */
  readonly #refusing = new Set<string>()
  /** Dropping links, as `client>server`. */
  readonly #dropping = new Set<string>()
  /** The hosts that drop new connections until the network heals. */
  readonly firewalled = new Set<string>()
  readonly #holds = new Set<{ readonly picks: (message: CallMessage) => boolean; readonly held: (() => void)[] }>()
  /** Called for every delivered frame, for the trace. */
  onFrame: (from: string, to: string, bytes: number) => void = () => {}
  /** Factor by which network latency is multiplied. The slow network fault raises it. */
  slowness = 1

  constructor(time: VirtualTime, chance: Chance) {
    this.time = time
    this.#chance = chance
  }

  listen(address: string, listener: Listener): void {
    this.#listeners.set(address, listener)
  }

  stopListening(address: string, listener: Listener): void {
    if (this.#listeners.get(address) === listener) this.#listeners.delete(address)
  }

  listenerAt(address: string): Listener | undefined {
    const listener = this.#listeners.get(address)
    return listener?.process.isAlive === true ? listener : undefined
  }

  isCut(from: string, to: string): boolean {
    return this.#cut.size > 0 && this.#cut.has(`${from}>${to}`)
  }

  cut(from: string, to: string): void {
    this.#cut.add(`${from}>${to}`)
  }

  /** Drops the packets of all present and future connections from host `client` to host `server`, until the network heals. */
  drop(client: string, server: string): void {
    this.#dropping.add(`${client}>${server}`)
  }

  isDropping(client: string, server: string): boolean {
    return this.#dropping.size > 0 && this.#dropping.has(`${client}>${server}`)
  }

  /** Whether a connection from `client` to `server` loses its packets in at least one direction. */
  isBlocked(client: string, server: string): boolean {
    return this.isCut(client, server) || this.isCut(server, client) || this.isDropping(client, server)
  }

  /** Whether an attempt of `client` to connect to `server` gets no response. */
  dropsConnect(client: string, server: string): boolean {
    return this.isBlocked(client, server) || this.firewalled.has(server)
  }

  isRefusing(client: string, server: string): boolean {
    return this.#refusing.has(`${client}>${server}`)
  }

  /** Resets the connections that host `client` has opened to host `server`, and refuses new ones until the network heals. */
  refuse(client: string, server: string): void {
    this.#refusing.add(`${client}>${server}`)
    for (const connection of [...this.#connections])
      if (connection.client.host === client && connection.listener.process.host === server) connection.reset()
  }

  heal(): void {
    this.#cut.clear()
    this.#refusing.clear()
    this.#dropping.clear()
    this.firewalled.clear()
    for (const connection of [...this.#connections]) connection.healed()
  }

  /** Resets each open connection with probability `share`. */
  resetSome(share: number): void {
    for (const connection of [...this.#connections]) if (this.#chance() < share) connection.reset()
  }

  /** Holds all future messages that match `picks`, as if their sender were slow. Other messages on the same connection overtake them. */
  hold(picks: (message: CallMessage) => boolean): Hold {
    const hold = { picks, held: [] as (() => void)[] }
    this.#holds.add(hold)
    return {
      get count() {
        return hold.held.length
      },
      release: () => {
        this.#holds.delete(hold)
        for (const go of hold.held.splice(0)) go()
      },
    }
  }

  /** Sends all messages that tests are holding back, and stops holding new ones. */
  releaseAll(): void {
    for (const hold of this.#holds) {
      this.#holds.delete(hold)
      for (const go of hold.held.splice(0)) go()
    }
  }

  /** Sends a message by calling `go`. If a test is holding back such messages, the call is delayed until the test releases them. */
  pass(message: CallMessage, go: () => void): void {
    for (const { picks, held } of this.#holds) {
      if (!picks(message)) continue
      held.push(go)
      return
    }
    go()
  }

  delay(): number {
    const usual = between(this.#chance, 0.2, DELAY_MS.usual)
    return this.slowness * (this.#chance() < DELAY_MS.rare ? between(this.#chance, usual, DELAY_MS.most) : usual)
  }

  add(connection: Connection): void {
    this.#connections.add(connection)
  }

  remove(connection: Connection): void {
    this.#connections.delete(connection)
  }
}

interface Frame {
  readonly bytes: number
  readonly arrive: () => void
}

export class Connection {
  readonly #network: SimNetwork
  readonly client: SimProcess
  readonly listener: Listener
  /** The client's address, as seen by the server. */
  readonly peer: string
  readonly #keepaliveMs: number
  readonly #events: ConnectionEvents
  readonly #earliestMs: Record<Direction, number> = { toServer: 0, toClient: 0 }
  /** In-flight frames. Retransmission preserves their order. */
  readonly #sent: Record<Direction, Frame[]> = { toServer: [], toClient: [] }
  /** Number of in-flight frames that a cut link is blocking. */
  readonly #heldCount: Record<Direction, number> = { toServer: 0, toClient: 0 }
  readonly #stalledSinceMs: Record<Direction, number | undefined> = { toServer: undefined, toClient: undefined }
  #isClientEndOpen = true
  #isServerEndOpen = true
  #isWatched = false
  /** Number of open calls on the connection. Keepalive checks run only while it is positive. */
  openCalls = 0

  constructor(network: SimNetwork, client: SimProcess, listener: Listener, keepaliveMs: number, events: ConnectionEvents) {
    this.#network = network
    this.client = client
    this.listener = listener
    this.peer = listener.accept(client.host)
    this.#keepaliveMs = keepaliveMs
    this.#events = events
    network.add(this)
    // When a process dies, its kernel resets the connection.
    client.onDeath(() => this.#clientGone())
    listener.process.onDeath(() => this.#serverGone())
  }

  get isOpen(): boolean {
    return this.#isClientEndOpen
  }

  /** Sends a frame. `arrive` runs at the other end on delivery. */
  send(direction: Direction, bytes: number, arrive: () => void): void {
    if (!this.#isEndOpen(direction === 'toServer' ? 'toClient' : 'toServer')) return
    if (this.openCalls > 0) this.#watch()
    this.#sent[direction].push({ bytes, arrive })
    this.#pass(direction)
  }

  /** Retransmits the blocked frames after the links heal. */
  healed(): void {
    for (const direction of ['toServer', 'toClient'] as const) {
      const count = this.#heldCount[direction]
      this.#heldCount[direction] = 0
      this.#stalledSinceMs[direction] = undefined
      if (count === 0) continue
      this.#earliestMs[direction] = Math.max(this.#earliestMs[direction], this.#network.time.nowMs + RESEND_MS)
      for (let passed = 0; passed < count; passed++) this.#pass(direction)
    }
  }

  reset(): void {
    this.#loseClientEnd('ECONNRESET')
    this.#loseServerEnd()
  }

  /** Closes the client end. */
  close(): void {
    this.#isClientEndOpen = false
    this.send('toServer', 0, () => {})
    this.#loseServerEndLater()
  }

  /** Closes the server end. */
  hangUp(): void {
    this.#loseServerEnd()
  }

  /** Schedules the delivery of the next frame. */
  #pass(direction: Direction): void {
    const { time } = this.#network
    const atMs = Math.max(this.#earliestMs[direction], time.nowMs + this.#network.delay())
    this.#earliestMs[direction] = atMs
    time.after(atMs - time.nowMs, () => this.#arrived(direction))
  }

  #arrived(direction: Direction): void {
    const [from, to] = this.#ends(direction)
    if (this.#heldCount[direction] > 0 || this.#isCut(from.host, to.host)) {
      this.#heldCount[direction]++
      this.#stalledSinceMs[direction] ??= this.#network.time.nowMs
      return
    }
    const frame = this.#sent[direction].shift() as Frame
    this.#network.onFrame(from.host, to.host, frame.bytes)
    if (this.#isEndOpen(direction))
      to.run(() => {
        if (this.#isEndOpen(direction)) frame.arrive()
      })
    // The receiving end is closed, so it responds with a reset.
    else if (direction === 'toServer') this.#loseClientEndLater()
    else this.#loseServerEndLater()
  }

  #isCut(from: string, to: string): boolean {
    return this.#network.isCut(from, to) || this.#network.isDropping(this.client.host, this.listener.process.host)
  }

  /** Whether the receiving end for this direction is open. */
  #isEndOpen(direction: Direction): boolean {
    return direction === 'toServer' ? this.#isServerEndOpen : this.#isClientEndOpen
  }

  #ends(direction: Direction): readonly [SimProcess, SimProcess] {
    const server = this.listener.process
    return direction === 'toServer' ? [this.client, server] : [server, this.client]
  }

  /**
   * Simulates keepalive pings while calls are open. Each end closes the connection when the other has been unreachable for its keepalive
   * time.
   */
  #watch(): void {
    if (this.#isWatched) return
    this.#isWatched = true
    let silentMs = 0
    const checkKeepalive = (): void => {
      this.#isWatched = false
      if (!this.#isClientEndOpen && !this.#isServerEndOpen) return
      const [client, server] = this.#ends('toServer')
      // A ping to a closed end causes a reset.
      if (!this.#isServerEndOpen) this.#loseClientEndLater()
      else if (!this.#isClientEndOpen) this.#loseServerEndLater()
      const isCut = this.#network.isBlocked(client.host, server.host)
      silentMs = isCut || client.isPaused || server.isPaused ? silentMs + WATCH_EVERY_MS : 0
      if (silentMs > this.#keepaliveMs) client.run(() => this.#loseClientEnd('keepalive timeout'))
      if (silentMs > this.listener.keepaliveMs) server.run(() => this.#loseServerEnd())
      if (this.openCalls > 0) schedule()
    }
    const schedule = (): void => {
      this.#isWatched = true
      this.#network.time.after(WATCH_EVERY_MS, checkKeepalive)
    }
    schedule()
  }

  #clientGone(): void {
    this.#isClientEndOpen = false
    this.#loseServerEndLater()
  }

  #serverGone(): void {
    this.#isServerEndOpen = false
    this.#loseClientEndLater()
  }

  /** Sends a reset to the client, unless the link is cut. */
  #loseClientEndLater(): void {
    this.#tell(this.listener.process.host, this.client, () => this.#loseClientEnd('ECONNRESET'))
  }

  #loseServerEndLater(): void {
    this.#tell(this.client.host, this.listener.process, () => this.#loseServerEnd())
  }

  #tell(from: string, to: SimProcess, lose: () => void): void {
    const { time } = this.#network
    time.after(this.#network.delay(), () => {
      // A cut link drops the reset. The peer then detects the closed connection only by keepalive.
      if (!this.#isCut(from, to.host)) to.run(lose)
    })
  }

  #loseClientEnd(reason: string): void {
    if (!this.#isClientEndOpen) return
    this.#isClientEndOpen = false
    this.#forgetIfOver()
    this.#events.lost(reason)
    if (this.#isServerEndOpen) this.#loseServerEndLater()
  }

  #loseServerEnd(): void {
    if (!this.#isServerEndOpen) return
    this.#isServerEndOpen = false
    this.#forgetIfOver()
    this.listener.closed(this)
    if (this.#isClientEndOpen) this.#loseClientEndLater()
  }

  #forgetIfOver(): void {
    if (!this.#isClientEndOpen && !this.#isServerEndOpen) this.#network.remove(this)
  }
}
