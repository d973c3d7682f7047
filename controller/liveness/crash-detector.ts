/**
 * Detects that a node's process has exited, without waiting for its session to expire.
 *
 * Every controller keeps an idle connection to every other unfenced node. When a process exits, its operating system resets that connection
 * and refuses the next one. A slow, paused or disconnected node does neither, and is left to `stall-detector.ts`.
 *
 * A firewall or proxy can also refuse connections, so the active controller fences a node only if:
 *
 * - this incarnation of the node has accepted a connection before, which rules out a wrong advertised address;
 * - another node, the witness, is refused too, which rules out a single bad link;
 * - it has not fenced this incarnation for the same reason recently, which prevents flapping.
 *
 * A wrong verdict has the same effect as an expired session, and the node's next heartbeat unfences it.
 */
import { isConnectFailure, isRefused } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { ControllerService } from '../../protocol/gen/tidemark/v1/controller.ts'
import { doubledMs, sleep } from '../../protocol/retry.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { Controller } from '../controller.ts'
import type { NodeMetadata } from '../metadata/image.ts'
import type { Unfollow } from '../feed/metadata-log.ts'
import type { PeerChannels } from '../peers/peer-channels.ts'
import type { RaftLog } from '../quorum/raft-log.ts'
import { selectWitnesses } from './witnesses.ts'

/** The backoff between connection attempts. It doubles, and is reset by a connection that stays open for the maximum. */
const RECONNECT_FIRST_MS = 5
const RECONNECT_MAX_MS = 1000

const WITNESS_TIMEOUT_MS = 1500

/** After a wrong verdict, only the session timeout applies to that incarnation for this long. */
const FLAPPING_GUARD_MS = 600_000

export interface CrashDetectorParts {
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'log'>
  readonly nodeId: number
  readonly controller: Controller
  readonly log: RaftLog
  readonly channels: PeerChannels
}

/** What is known about one incarnation of a node. */
interface Peer {
  readonly node: NodeMetadata
  /** Ends the current watch. Undefined while the node is fenced or shutting down. */
  watch: AbortController | undefined
  hasAccepted: boolean
  /** Whether the node has accepted a connection, and refused the latest one. False while a connection is open or being opened. */
  isSuspect: boolean
  isConfirming: boolean
  /** The end of the flapping guard (monotonic). */
  guardedUntilMs: number
}

export class CrashDetector {
  readonly #parts: CrashDetectorParts
  readonly #peers = new Map<number, Peer>()
  readonly #unfollow: readonly Unfollow[]

  constructor(parts: CrashDetectorParts) {
    this.#parts = parts
    this.#unfollow = [
      parts.controller.view.subscribe(() => this.#updateWatches()),
      // The previous active controller usually crashed before this one was elected.
      parts.log.onLeadership(() => {
        for (const peer of this.#peers.values()) void this.#fenceIfConfirmed(peer)
      }),
    ]
    this.#updateWatches()
  }

  close(): void {
    for (const stop of this.#unfollow) stop()
    for (const peer of this.#peers.values()) stopWatching(peer)
    this.#peers.clear()
  }

  #updateWatches(): void {
    const { nodes } = this.#parts.controller.image
    for (const [nodeId, peer] of this.#peers) {
      if (nodes.get(nodeId)?.nodeEpoch === peer.node.nodeEpoch) continue
      stopWatching(peer)
      this.#peers.delete(nodeId)
    }
    for (const node of nodes.values()) {
      if (node.nodeId === this.#parts.nodeId) continue
      const peer = this.#peers.get(node.nodeId) ?? newPeer(node)
      this.#peers.set(node.nodeId, peer)
      // A node in controlled shutdown has handed over its partitions, and an open call would delay its exit.
      if (node.fenced || node.shuttingDown) stopWatching(peer)
      else if (peer.watch === undefined) {
        peer.watch = new AbortController()
        // The watch rejects when it is stopped.
        this.#watch(peer, peer.watch.signal).catch(() => {})
      }
    }
  }

  async #watch(peer: Peer, signal: AbortSignal): Promise<void> {
    const { runtime, log, channels } = this.#parts
    for (let failureCount = 0; !signal.aborted; failureCount++) {
      peer.isSuspect = false
      const openedAtMs = runtime.clock.monotonic()
      const error = await channels.holdConnection(peer.node, signal)
      if (signal.aborted) return
      peer.hasAccepted ||= error === undefined || !isConnectFailure(error)
      peer.isSuspect = peer.hasAccepted && error !== undefined && isRefused(error)
      if (peer.isSuspect) {
        log.peerRefused(peer.node.nodeId)
        void this.#fenceIfConfirmed(peer)
      }
      if (runtime.clock.monotonic() - openedAtMs >= RECONNECT_MAX_MS) failureCount = 0
      await sleep(doubledMs(RECONNECT_FIRST_MS, failureCount, RECONNECT_MAX_MS), runtime.timers, signal)
    }
  }

  async #fenceIfConfirmed(peer: Peer): Promise<void> {
    const { runtime, controller } = this.#parts
    const { nodeId, nodeEpoch } = peer.node
    if (!peer.isSuspect || peer.isConfirming || !controller.leadership.isActive || runtime.clock.monotonic() < peer.guardedUntilMs) return
    peer.isConfirming = true
    try {
      const witnessId = await this.#findWitness(peer.node)
      if (witnessId === undefined || peer.watch === undefined || !(await controller.fenceCrashed(nodeId, nodeEpoch))) return
      peer.guardedUntilMs = runtime.clock.monotonic() + FLAPPING_GUARD_MS
      runtime.log.warn('nodes.fenced', { nodeIds: [nodeId], reason: 'connection refused', witnessId })
    } catch (error) {
      // The next refused connection causes another attempt.
      runtime.log.debug('crash.not-fenced', { nodeId, error })
    } finally {
      peer.isConfirming = false
    }
  }

  /** Returns the id of another node whose connection to the suspect is refused too, or undefined if there is none. */
  async #findWitness({ nodeId, nodeEpoch }: NodeMetadata): Promise<number | undefined> {
    const { channels } = this.#parts
    const request = { clusterId: this.#parts.controller.image.clusterId, nodeId, nodeEpoch }
    const witnesses = [...this.#peers.values()].filter((peer) => peer.watch !== undefined && !peer.isSuspect)
    const candidates = witnesses.map(({ node }) => node)
    const ids = { controllerId: this.#parts.nodeId, suspectId: nodeId }
    const confirmations = selectWitnesses(this.#parts.controller.image, ids, candidates).map(async (node) => {
      const { response } = await channels.call(node, ControllerService.probeNode, request, { timeoutMs: WITNESS_TIMEOUT_MS })
      if (!response.refused) throw new TidemarkError('UNAVAILABLE', `node ${node.nodeId} cannot confirm that node ${nodeId} has crashed`)
      return node.nodeId
    })
    // A witness that is unreachable, or whose version lacks the method, confirms nothing.
    return Promise.any(confirmations).catch(() => undefined)
  }
}

function newPeer(node: NodeMetadata): Peer {
  return { node, watch: undefined, hasAccepted: false, isSuspect: false, isConfirming: false, guardedUntilMs: Number.NEGATIVE_INFINITY }
}

function stopWatching(peer: Peer): void {
  peer.watch?.abort()
  peer.watch = undefined
  peer.isSuspect = false
}
