/**
 * Chooses the node for requests that any node can serve, from the bootstrap addresses and the discovered nodes. The client stays with one
 * node until it fails or appears to be partitioned from the cluster, and then switches to the next.
 */
import type { NodeDescription } from '../protocol/gen/tidemark/v1/cluster.ts'
import { formatAddress } from '../protocol/addresses.ts'

/**
 * A node that returns no new metadata for this long may be partitioned. Failover usually completes sooner, so it does not cause a switch.
 */
const NO_PROGRESS_MAX_MS = 10_000
/**
 * Caps how much each response adds to that time. A client that polls an idle cluster every ten seconds then switches nodes only about once
 * a minute.
 */
const NO_PROGRESS_STEP_MAX_MS = 2000

export class KnownNodes {
  readonly bootstrap: readonly string[]
  #discovered: readonly string[] = []
  #preferred: string
  /** Monotonic time of the last response. */
  #lastResponseMs = 0
  /** How long the preferred node has returned no new metadata. */
  #noProgressMs = 0

  /** `bootstrap` has at least one address. */
  constructor(bootstrap: readonly string[]) {
    this.bootstrap = bootstrap
    this.#preferred = bootstrap[0] as string
  }

  get preferred(): string {
    return this.#preferred
  }

  /** Switches to the next node if `address` is the preferred one. */
  failed(address: string): void {
    if (address !== this.#preferred) return
    this.#noProgressMs = 0
    const all = [...new Set([...this.bootstrap, ...this.#discovered])]
    this.#preferred = all[(all.indexOf(address) + 1) % all.length] as string
  }

  /** Records a response from the preferred node, and switches nodes if its metadata has not advanced for too long. */
  onResponse(hasNewMetadata: boolean, nowMs: number): void {
    this.#noProgressMs = hasNewMetadata ? 0 : this.#noProgressMs + Math.min(nowMs - this.#lastResponseMs, NO_PROGRESS_STEP_MAX_MS)
    this.#lastResponseMs = nowMs
    if (this.#noProgressMs >= NO_PROGRESS_MAX_MS) this.failed(this.#preferred)
  }

  /** Replaces the discovered nodes. An empty list is ignored. */
  learnAll(nodes: readonly NodeDescription[]): void {
    if (nodes.length > 0) this.#discovered = addressesOf(nodes)
  }

  /** Adds discovered nodes. Every client calls `learnAll` first, which keeps the list short. */
  learn(nodes: readonly NodeDescription[]): void {
    const fresh = addressesOf(nodes).filter((address) => !this.#discovered.includes(address))
    if (fresh.length > 0) this.#discovered = [...this.#discovered, ...fresh].slice(-KNOWN_MAX)
  }
}

/** Larger than a cluster, because the list can also contain former addresses. */
const KNOWN_MAX = 256

function addressesOf(nodes: readonly NodeDescription[]): string[] {
  return nodes.filter(({ host }) => host !== '').map(({ host, port }) => formatAddress(host, port))
}
