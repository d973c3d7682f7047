/** Tracks each node's last heartbeat and applied metadata version on the active controller. Kept in memory only. */
import type { Clock } from '../../runtime/runtime.ts'
import { machinesIn } from '../metadata/machines.ts'
import type { MetadataImage } from '../metadata/image.ts'

interface Session {
  readonly nodeEpoch: number
  /** When the session was last renewed, on the monotonic clock. */
  readonly renewedAtMs: number
  /** The metadata version that the node has applied. */
  readonly metadataVersion: number
}

export class NodeSessions {
  readonly #clock: Clock
  readonly #timeoutMs: number
  readonly #sessions = new Map<number, Session>()

  constructor(clock: Clock, timeoutMs: number) {
    this.#clock = clock
    this.#timeoutMs = timeoutMs
  }

  /**
   * Restarts every node's session when this node becomes the active controller. The previous quorum leader gets only half the session
   * timeout: either it was already unresponsive during the election, or it transferred leadership and will send a heartbeat promptly.
   */
  restart(image: MetadataImage, lastLeaderId: number): void {
    this.#sessions.clear()
    for (const { nodeId, nodeEpoch } of image.nodes.values()) {
      const elapsedMs = nodeId === lastLeaderId ? this.#timeoutMs / 2 : 0
      this.#sessions.set(nodeId, { nodeEpoch, renewedAtMs: this.#clock.monotonic() - elapsedMs, metadataVersion: 0 })
    }
  }

  renew(nodeId: number, nodeEpoch: number, metadataVersion: number): void {
    this.#sessions.set(nodeId, { nodeEpoch, renewedAtMs: this.#clock.monotonic(), metadataVersion })
  }

  isAlive(nodeId: number): boolean {
    const session = this.#sessions.get(nodeId)
    return session !== undefined && this.#clock.monotonic() - session.renewedAtMs <= this.#timeoutMs
  }

  /** Returns the unfenced nodes whose sessions have expired. */
  expired(image: MetadataImage): number[] {
    return [...image.nodes.values()].filter(({ nodeId, fenced }) => !fenced && !this.isAlive(nodeId)).map(({ nodeId }) => nodeId)
  }

  /**
   * Whether every other node that is not fenced has applied the metadata up to `version`. Nodes of the same machine that are shutting down
   * are not awaited: they may have exited already, and are fenced only when their sessions expire.
   */
  othersReached(image: MetadataImage, nodeId: number, version: number): boolean {
    const machineOf = machinesIn(image)
    return [...image.nodes.values()]
      .filter((node) => !node.shuttingDown || machineOf(node.nodeId) !== machineOf(nodeId))
      .every((node) => node.nodeId === nodeId || node.fenced || (this.#sessions.get(node.nodeId)?.metadataVersion ?? 0) >= version)
  }
}
