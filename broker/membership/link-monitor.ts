/**
 * Finds the brokers that this broker cannot reach. Its heartbeats report them, because the active controller cannot see a broken link between
 * two other nodes, although replication and forwarded requests stall on it.
 *
 * Each tick pings one broker in turn, and every broker whose last ping has failed. Time is counted in ticks, so a node that was itself paused
 * accuses nobody. Some pings use a new connection, because a firewall that blocks new connections often lets established ones pass.
 */
import { isMonitored } from '../../controller/metadata/degradation.ts'
import type { NodeMetadata } from '../../controller/metadata/image.ts'
import { allBrokers } from '../../controller/metadata/lookup.ts'
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import type { PeerChannels } from '../../controller/peers/peer-channels.ts'
import type { ReplicaState } from '../../controller/requests/requests.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'

/** A link is broken once a ping has had no response for this many ticks, each as long as the stall timeout but at most a second. */
const BROKEN_TICKS_MIN = 3
const TICK_MAX_MS = 1000

/** The interval between two pings over a new connection. They are rare, because each may cost a TLS handshake. */
const CONNECT_EVERY_MS = 10_000

/** A broken link that the controller has not resolved for this many session timeouts will stay, because neither end can be demoted. */
const UNRESOLVED_SESSIONS = 3

export interface LinkMonitorParts {
  readonly runtime: Pick<Runtime, 'timers'>
  readonly nodeId: number
  readonly stallTimeoutMs: number
  readonly sessionTimeoutMs: number
  /** Whether this node has current metadata. */
  readonly isUpToDate: () => boolean
  readonly view: MetadataView
  readonly channels: PeerChannels
  /** Called when a link has broken. */
  readonly reportDue: () => void
}

/** A broker that has not responded to its latest ping. */
interface Pending {
  readonly nodeEpoch: number
  ticks: number
  /** The latest consecutive ticks in which the controller nevertheless regarded the broker as healthy. */
  unresolvedTicks: number
  isPinging: boolean
  /** Whether the broker's host has refused the last connection, which shows that the network works. */
  isRefusing: boolean
  /** Whether the next ping uses a new connection. */
  mustConnect: boolean
}

export class LinkMonitor {
  readonly #parts: LinkMonitorParts
  readonly #pending = new Map<number, Pending>()
  readonly #tickMs: number
  readonly #brokenTicks: number
  readonly #timer: Timer
  #turn = 0
  #tickCount = 0

  constructor(parts: LinkMonitorParts) {
    this.#parts = parts
    this.#tickMs = Math.min(TICK_MAX_MS, parts.stallTimeoutMs)
    this.#brokenTicks = Math.max(BROKEN_TICKS_MIN, Math.ceil(parts.stallTimeoutMs / this.#tickMs))
    this.#timer = parts.runtime.timers.every(this.#tickMs, () => this.#tick())
  }

  /** The brokers to report in a heartbeat. Its arrival proves that established connections to the active controller work. */
  unreachable(controllerId: number): ReplicaState[] {
    return [...this.#pending].flatMap(([nodeId, { nodeEpoch, ticks, mustConnect }]) =>
      ticks >= this.#brokenTicks && (mustConnect || nodeId !== controllerId) ? { nodeId, nodeEpoch } : [],
    )
  }

  /** Whether at least half of the other brokers are beyond a broken link. A broker whose process is merely down does not count. */
  get isCutOff(): boolean {
    const count = [...this.#pending.values()].filter(({ ticks, isRefusing }) => ticks >= this.#brokenTicks && !isRefusing).length
    return count > 0 && 2 * count >= this.#peers.length
  }

  /** Whether some voter is beyond a broken link, although a majority of them responds and can therefore have an active controller. */
  isCutOffFromQuorum(voterIds: readonly number[]): boolean {
    const reached = new Set([this.#parts.nodeId, ...this.#reachedIds]).intersection(new Set(voterIds))
    return 2 * reached.size > voterIds.length && voterIds.some((nodeId) => this.#isBroken(nodeId))
  }

  /**
   * Why this node cannot reach every leader for clients that depend on its forwarding, if another node can. A demotion lasts until the
   * end of its probation, so an intermittent link does not make this flap.
   */
  get forwardingProblem(): string | undefined {
    const { view, nodeId, sessionTimeoutMs } = this.#parts
    const degradation = view.image.nodes.get(nodeId)?.degradation
    if (degradation?.cause === 'broken-link') return degradation.evidence
    for (const [peerId, { unresolvedTicks }] of this.#pending) {
      if (unresolvedTicks < this.#brokenTicks + (UNRESOLVED_SESSIONS * sessionTimeoutMs) / this.#tickMs) continue
      if (this.#reachedIds.length > 0) return `node ${nodeId} could not reach node ${peerId}`
    }
    return undefined
  }

  close(): void {
    this.#timer.cancel()
  }

  get #peers(): NodeMetadata[] {
    const { view, nodeId } = this.#parts
    return allBrokers(view.image).filter((node) => node.nodeId !== nodeId && isMonitored(node))
  }

  get #reachedIds(): number[] {
    return this.#peers.flatMap(({ nodeId, fenced }) => (fenced || this.#isBroken(nodeId) ? [] : nodeId))
  }

  #isBroken(nodeId: number): boolean {
    return (this.#pending.get(nodeId)?.ticks ?? 0) >= this.#brokenTicks
  }

  #tick(): void {
    const peers = this.#peers
    for (const [nodeId, pending] of this.#pending) {
      const peer = peers.find((one) => one.nodeId === nodeId && one.nodeEpoch === pending.nodeEpoch)
      pending.unresolvedTicks = peer?.degradation === undefined && this.#parts.isUpToDate() ? pending.unresolvedTicks + 1 : 0
      if (peer === undefined) this.#pending.delete(nodeId)
      else if (++pending.ticks === this.#brokenTicks) this.#parts.reportDue()
    }
    // Each failure adds a ping per tick, so that a node finds out quickly that it is cut off from a large cluster.
    const pingCount = 1 + this.#pending.size
    const round = ++this.#tickCount / Math.ceil(CONNECT_EVERY_MS / this.#tickMs)
    // The node id spreads the brokers' connections over all of their peers.
    if (Number.isInteger(round)) this.#select(peers[(round + this.#parts.nodeId) % peers.length], true)
    for (let count = 0; count < pingCount; count++) this.#select(peers[this.#turn++ % peers.length], false)
    for (const peer of peers) {
      const pending = this.#pending.get(peer.nodeId)
      if (pending?.isPinging === false) void this.#ping(peer, pending)
    }
  }

  #select(peer: NodeMetadata | undefined, mustConnect: boolean): void {
    if (peer !== undefined && !this.#pending.has(peer.nodeId))
      this.#pending.set(peer.nodeId, {
        nodeEpoch: peer.nodeEpoch,
        ticks: 0,
        unresolvedTicks: 0,
        isPinging: false,
        isRefusing: false,
        mustConnect,
      })
  }

  async #ping(peer: NodeMetadata, pending: Pending): Promise<void> {
    const { channels, runtime } = this.#parts
    pending.isPinging = true
    const result = await channels[pending.mustConnect ? 'probe' : 'ping'](peer, runtime.timers, this.#brokenTicks * this.#tickMs).catch(
      () => 'failed',
    )
    pending.isPinging = false
    pending.isRefusing = result === 'refused'
    // A broker that accepts a connection and then closes it may be at a connection limit. Demoting it would only move the overload.
    if (result === 'failed') pending.mustConnect = false
    if (result === 'served' && this.#pending.get(peer.nodeId) === pending) this.#pending.delete(peer.nodeId)
  }
}
