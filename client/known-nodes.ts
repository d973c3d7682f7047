/**
 * Chooses the node for requests that any node can serve, from the bootstrap addresses and the discovered nodes. The client stays with one
 * node until it fails or appears to be partitioned from the cluster, and then switches to the next.
 */
import type { NodeDescription } from '../protocol/gen/tidemark/v1/cluster.ts'
import { formatAddress } from '../protocol/naming/addresses.ts'

/**
 * How long a node may return no new metadata before the client switches to another, in case the node is cut off from the cluster. A
 * failover usually completes sooner, so it does not cause a switch.
 */
const NO_PROGRESS_MAX_MS = 10_000
/**
 * The maximum time that one response counts towards `NO_PROGRESS_MAX_MS`. With this cap, a client that polls an idle cluster every ten
 * seconds switches nodes only about once a minute.
 */
const NO_PROGRESS_STEP_MAX_MS = 2000
/** How long an unresponsive node gets no requests that another node can forward. */
const AVOID_MS = 60_000

export class KnownNodes {
  readonly bootstrap: readonly string[]
  #discovered: readonly string[]
  readonly #addresses = new Map<number, string>()
  #preferred: string
  #avoided: { readonly address: string; readonly untilMs: number } | undefined
  /** Monotonic time of the last response. */
  #lastResponseMs = 0
  /** How long the preferred node has returned no new metadata. */
  #noProgressMs = 0

  /** `bootstrap` must contain at least one address. The first one is the initially preferred node. */
  constructor(bootstrap: readonly string[]) {
    this.bootstrap = bootstrap
    this.#discovered = bootstrap
    this.#preferred = bootstrap[0] as string
  }

  get preferred(): string {
    return this.#preferred
  }

  /** The addresses of the cluster's nodes. Until `learnAll`, the bootstrap addresses stand in for them. */
  get discovered(): readonly string[] {
    return this.#discovered
  }

  /** Records that requests to `address` were abandoned, and switches to a node that has just responded. */
  abandoned(address: string, responsive: string, nowMs: number): void {
    this.#avoided = { address, untilMs: nowMs + AVOID_MS }
    this.#preferred = responsive
    this.#noProgressMs = 0
  }

  /** The address for a request that a node serves best but any node can forward. Undefined if it is unknown or was just abandoned. */
  shortcutTo(nodeId: number, nowMs: number): string | undefined {
    const address = this.addressOf(nodeId)
    return this.#avoided !== undefined && this.#avoided.address === address && nowMs < this.#avoided.untilMs ? undefined : address
  }

  /** The advertised address of a discovered node. */
  addressOf(nodeId: number): string | undefined {
    return this.#addresses.get(nodeId)
  }

  /** Records that a request to `address` failed. If that is the preferred node, switches to the next one. */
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
    if (nodes.length === 0) return
    this.#discovered = addressesOf(nodes)
    this.#addresses.clear()
    this.#learnIds(nodes)
  }

  /**
   * Adds nodes to the discovered list without removing any. The list stays short because every client first replaces it with `learnAll`.
   */
  learn(nodes: readonly NodeDescription[]): void {
    const fresh = addressesOf(nodes).filter((address) => !this.#discovered.includes(address))
    if (fresh.length > 0) this.#discovered = [...this.#discovered, ...fresh].slice(-KNOWN_MAX)
    this.#learnIds(nodes)
  }

  #learnIds(nodes: readonly NodeDescription[]): void {
    if (this.#addresses.size > KNOWN_MAX) this.#addresses.clear()
    for (const { nodeId, host, port } of nodes) if (host !== '') this.#addresses.set(nodeId, formatAddress(host, port))
  }
}

/** The maximum number of discovered addresses. It exceeds the size of a cluster, because the list can also contain former addresses. */
const KNOWN_MAX = 256

function addressesOf(nodes: readonly NodeDescription[]): string[] {
  return nodes.filter(({ host }) => host !== '').map(({ host, port }) => formatAddress(host, port))
}
