/**
 * Linearizable reads using Raft's ReadIndex protocol. The leader records its commit index and sends a heartbeat. A response from a majority
 * proves that it was still the leader at the time of the read, without relying on clocks.
 */
import { voteResult } from './quorum.ts'

export interface ReadRequest {
  /** The requesting node. */
  readonly from: number
  readonly context: string
  readonly index: number
}

/** Maximum number of pending reads, including those from other nodes. */
const MAX_WAITING = 10_000

export class ReadRequests {
  /** The pending reads, oldest first. */
  #waiting: { readonly request: ReadRequest; readonly round: string; readonly acks: Map<number, boolean> }[] = []
  /** The number of requests so far. It is never reset. */
  #count = 0

  get count(): number {
    return this.#waiting.length
  }

  get isFull(): boolean {
    return this.#waiting.length >= MAX_WAITING
  }

  /**
   * The round id of the newest pending read, which the next heartbeats carry. Confirming that read also confirms all earlier ones.
   *
   * Round ids come from the leader's own counter rather than from the request's context. A node may reuse a context after a restart, and
   * heartbeat responses for the first request must not confirm the second.
   */
  get lastRound(): string {
    return this.#waiting.at(-1)?.round ?? ''
  }

  add(request: ReadRequest, self: number): void {
    this.#waiting.push({ request, round: String(++this.#count), acks: new Map([[self, true]]) })
  }

  /** Records node `from`'s heartbeat response for `round`. Returns the requests that are now confirmed. */
  acknowledge(from: number, round: string, voters: readonly number[]): readonly ReadRequest[] {
    const at = this.#waiting.findIndex((waiting) => waiting.round === round)
    const found = this.#waiting[at]
    if (found === undefined) return []
    found.acks.set(from, true)
    if (voteResult(voters, found.acks) !== 'won') return []
    return this.#waiting.splice(0, at + 1).map(({ request }) => request)
  }

  reset(): void {
    this.#waiting = []
  }
}
