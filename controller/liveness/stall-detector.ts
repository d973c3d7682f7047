/**
 * Detects a node that has stopped responding although it does not refuse connections: it is frozen, has lost power, or its inbound traffic
 * is dropped. The active controller watches all nodes and demotes such a node. A standby controller watches only the active one, and starts
 * an election.
 *
 * ```
 * ticks without contact   2: ping the node   4: ask the witnesses to ping it   8: unreachable, unless a witness has reached it
 * ```
 *
 * Raft messages count as contact, so healthy controllers are not pinged. Time is counted in ticks of this node's event loop. A stall of that
 * loop is a single tick, so a node that was itself paused accuses nobody.
 */
import { ControllerService } from '../../protocol/gen/tidemark/v1/controller.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import type { Controller } from '../controller.ts'
import { isMonitored } from '../metadata/degradation.ts'
import type { NodeMetadata } from '../metadata/image.ts'
import { isAvailable } from '../metadata/lookup.ts'
import type { Unfollow } from '../feed/metadata-log.ts'
import type { PeerChannels } from '../peers/peer-channels.ts'
import type { RaftLog } from '../quorum/raft-log.ts'
import { selectWitnesses } from './witnesses.ts'

const PING_TICKS = 2
const WITNESS_TICKS = 4
const STALL_TICKS = 8

/** The timeout of a witness's ping, which leaves one tick for its response. */
const WITNESS_PING_TICKS = STALL_TICKS - WITNESS_TICKS - 1

/**
 * The interval between the attempts of a degraded active controller to hand over, in election timeouts. An attempt lasts up to one, and no
 * proposals are accepted meanwhile. A late handover delays the node's readmission, because the next controller restarts its probation.
 */
const TRANSFER_INTERVAL_ELECTIONS = 5

export interface StallDetectorParts {
  readonly runtime: Pick<Runtime, 'timers' | 'log'>
  readonly nodeId: number
  readonly stallTimeoutMs: number
  readonly electionTimeoutMs: number
  readonly controller: Controller
  readonly log: RaftLog
  readonly channels: PeerChannels
}

/** One period in which an incarnation of a node has not responded. Any contact replaces it, which discards late results. */
interface Silence {
  readonly nodeEpoch: number
  ticks: number
  isPinging: boolean
  isAsking: boolean
  /** Whether the witnesses have failed to reach the node too. */
  isConfirmed: boolean
}

export class StallDetector {
  readonly #parts: StallDetectorParts
  readonly #silences = new Map<number, Silence>()
  readonly #closing = new AbortController()
  readonly #timer: Timer
  readonly #unfollow: Unfollow
  /** The latest quorum leader other than this node. It stays watched during an election. */
  #leaderId = -1
  #ticksUntilTransfer = 0

  constructor(parts: StallDetectorParts) {
    this.#parts = parts
    this.#timer = parts.runtime.timers.every(parts.stallTimeoutMs / STALL_TICKS, () => this.#tick())
    // The previous active controller usually stalled before this one was elected.
    this.#unfollow = parts.log.onLeadership(({ isActive }) => {
      if (isActive) for (const node of this.#watched()) this.#reportIfStalled(node)
    })
  }

  close(): void {
    this.#timer.cancel()
    this.#unfollow()
    this.#closing.abort()
  }

  #watched(): NodeMetadata[] {
    const { controller, log, nodeId } = this.#parts
    const { isActive, leaderId } = log.leadership
    if (leaderId >= 0 && leaderId !== nodeId) this.#leaderId = leaderId
    const isWatched = (node: NodeMetadata): boolean => (isActive ? isMonitored(node) : node.nodeId === this.#leaderId)
    return [...controller.image.nodes.values()].filter(isWatched)
  }

  #tick(): void {
    const { log, nodeId: ownId } = this.#parts
    const contacts = log.takeContacts()
    const watched = this.#watched()
    const watchedIds = new Set(watched.map(({ nodeId }) => nodeId))
    for (const nodeId of this.#silences.keys()) if (!watchedIds.has(nodeId)) this.#silences.delete(nodeId)
    for (const node of watched) {
      const silence = this.#silences.get(node.nodeId)
      if (node.nodeId === ownId || contacts.has(node.nodeId)) this.#reached(node)
      else if (silence?.nodeEpoch !== node.nodeEpoch) this.#silences.set(node.nodeId, newSilence(node))
      else this.#escalate(node, silence)
    }
    this.#handOverIfDegraded()
  }

  #escalate(node: NodeMetadata, silence: Silence): void {
    silence.ticks++
    if (silence.ticks >= PING_TICKS && !silence.isPinging) void this.#ping(node, silence)
    // Once the stall is confirmed, the witnesses are asked only occasionally, in case just this controller's link stays broken.
    const isDue = silence.isConfirmed ? silence.ticks % (2 * STALL_TICKS) === 0 : silence.ticks >= WITNESS_TICKS
    if (isDue && !silence.isAsking) void this.#askWitnesses(node, silence)
    this.#reportIfStalled(node)
  }

  #reportIfStalled(node: NodeMetadata): void {
    const { controller, log } = this.#parts
    const silence = this.#silences.get(node.nodeId)
    if (silence?.nodeEpoch !== node.nodeEpoch || !silence.isConfirmed || silence.ticks < STALL_TICKS) return
    if (log.leadership.isActive) controller.recordReachable(node, false)
    else log.peerRefused(node.nodeId)
  }

  #reached(node: NodeMetadata): void {
    this.#silences.set(node.nodeId, newSilence(node))
    this.#parts.controller.recordReachable(node, true)
  }

  async #ping(node: NodeMetadata, silence: Silence): Promise<void> {
    const { channels, runtime, stallTimeoutMs } = this.#parts
    silence.isPinging = true
    const result = await channels.ping(node, runtime.timers, 2 * stallTimeoutMs).catch(() => 'failed')
    silence.isPinging = false
    if (result === 'served' && this.#silences.get(node.nodeId) === silence) this.#reached(node)
  }

  async #askWitnesses(node: NodeMetadata, silence: Silence): Promise<void> {
    const { controller, channels, stallTimeoutMs } = this.#parts
    const { nodeId, nodeEpoch } = node
    const pingTimeoutMs = Math.ceil((stallTimeoutMs * WITNESS_PING_TICKS) / STALL_TICKS)
    const request = { clusterId: controller.image.clusterId, nodeId, nodeEpoch, pingTimeoutMs }
    const options = { timeoutMs: 2 * stallTimeoutMs, signal: this.#closing.signal }
    silence.isAsking = true
    const results = await Promise.all(
      this.#witnessesFor(node).map((witness) =>
        channels
          .call(witness, ControllerService.probeNode, request, options)
          .then(({ response }) => response)
          .catch(() => undefined),
      ),
    )
    silence.isAsking = false
    if (this.#silences.get(nodeId) !== silence) return
    if (results.some((result) => result?.reached)) this.#reached(node)
    else silence.isConfirmed ||= results.filter((result) => result?.unreachable).length > results.length / 2
  }

  /** Only a broker can testify against a broker, because a firewall may keep dedicated controllers from connecting to any of them. */
  #witnessesFor(suspect: NodeMetadata): NodeMetadata[] {
    const { controller, nodeId: controllerId } = this.#parts
    const { image } = controller
    const candidates = [...image.nodes.values()].filter(
      (node) =>
        node.nodeId !== controllerId &&
        isAvailable(node) &&
        (node.roles.includes('broker') || !suspect.roles.includes('broker')) &&
        (this.#silences.get(node.nodeId)?.ticks ?? 0) < WITNESS_TICKS,
    )
    return selectWitnesses(image, { controllerId, suspectId: suspect.nodeId }, candidates)
  }

  /** Transfers the role of the active controller from a degraded node to a healthy voter. */
  #handOverIfDegraded(): void {
    const { controller, log, nodeId, electionTimeoutMs, stallTimeoutMs } = this.#parts
    const { nodes } = controller.image
    if (--this.#ticksUntilTransfer > 0 || !log.leadership.isActive || nodes.get(nodeId)?.degradation === undefined) return
    const successor = log.status.peers.find(({ id, isAlive, isLearner }) => {
      const node = nodes.get(id)
      return isAlive && !isLearner && node !== undefined && isAvailable(node) && node.degradation === undefined
    })
    if (successor === undefined) return
    this.#ticksUntilTransfer = Math.ceil((TRANSFER_INTERVAL_ELECTIONS * electionTimeoutMs * STALL_TICKS) / stallTimeoutMs)
    void log.transferLeadership(successor.id)
  }
}

function newSilence({ nodeEpoch }: NodeMetadata): Silence {
  return { nodeEpoch, ticks: 0, isPinging: false, isAsking: false, isConfirmed: false }
}
