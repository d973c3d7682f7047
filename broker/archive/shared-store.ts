/**
 * Checks that all brokers use the same store. Equal settings do not prove that, because a directory may be local to each machine. Each
 * broker therefore writes its node epoch to the store, and looks for those of the others.
 */
import type { NodeMetadata } from '../../controller/metadata/image.ts'
import { allBrokers } from '../../controller/metadata/lookup.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { mapConcurrently } from '../../runtime/concurrently.ts'
import { nodeKey } from './layout.ts'
import type { ArchiveServices } from './services.ts'
import { STORE_CONCURRENCY } from './store/object-store.ts'

/** The longest interval between checks while a broker's marker is missing. */
const RETRY_MS = 2000

/** A broker that has just started needs time to write its marker, so a missing one is reported only after this many checks. */
const QUIET_CHECKS = 5

/**
 * A late request of a node's previous process can overwrite its marker, which the other brokers would then wait for indefinitely. The node
 * therefore reads its marker again at these times after it has written it.
 */
const REREAD_AFTER_MS = [20_000, 120_000, 1_200_000]

export class SharedStore {
  readonly #services: ArchiveServices
  /** The node epoch in each broker's marker, by node id. */
  readonly #seen = new Map<number, number>()
  #failedChecks = 0
  #checkAtMs = 0
  #rereadAtMs: number[] = []
  #isChecking = false

  constructor(services: ArchiveServices) {
    this.#services = services
  }

  /** Whether every running broker can read what this node has archived. */
  get isConfirmed(): boolean {
    return this.#unconfirmed.length === 0
  }

  get error(): TidemarkError | undefined {
    const ids = this.#unconfirmed.map(({ nodeId }) => nodeId)
    if (ids.length === 0 || this.#failedChecks < QUIET_CHECKS) return undefined
    const { archive, nodeId } = this.#services.node.config
    const others = ids.length === 1 ? `node ${ids[0]} does` : `nodes ${ids.join(', ')} do`
    const message = `${others} not write to the store of node ${nodeId} (${archive.url}), so it keeps archived records on the disks; all nodes need the same bucket or a shared directory`
    return new TidemarkError('ARCHIVE_MISCONFIGURED', message)
  }

  /** Makes requests only for a while after a broker has started. Ignores errors of the store, which the uploads report. */
  async checkIfDue(): Promise<void> {
    const { runtime, config } = this.#services.node
    const dueMs = Math.max(this.#checkAtMs, this.isConfirmed ? (this.#rereadAtMs[0] ?? Number.POSITIVE_INFINITY) : 0)
    if (this.#isChecking || runtime.clock.monotonic() < dueMs) return
    this.#isChecking = true
    this.#failedChecks = await (this.isConfirmed ? this.#reread() : this.#check()).then(
      () => (this.isConfirmed ? 0 : this.#failedChecks + 1),
      () => 0,
    )
    this.#checkAtMs = runtime.clock.monotonic() + Math.min(RETRY_MS, config.archive.everyMs)
    this.#isChecking = false
  }

  get #unconfirmed(): NodeMetadata[] {
    return allBrokers(this.#services.node.view.image).filter(
      ({ nodeId, nodeEpoch, fenced }) => !fenced && this.#seen.get(nodeId) !== nodeEpoch,
    )
  }

  async #check(): Promise<void> {
    const { node, stores } = this.#services
    const { clusterId, nodes } = node.view.image
    const own = nodes.get(node.config.nodeId)
    const store = await stores.at()
    // Every check writes the marker, because the store may have lost it before the new broker has seen it.
    if (own !== undefined) await store.put(nodeKey(clusterId, own.nodeId), [Buffer.from(`${own.nodeEpoch}`)], stores.signal)
    this.#rereadAtMs = REREAD_AFTER_MS.map((ms) => node.runtime.clock.monotonic() + ms)
    await mapConcurrently(this.#unconfirmed, STORE_CONCURRENCY, ({ nodeId }) => this.#read(nodeId))
  }

  async #reread(): Promise<void> {
    await this.#read(this.#services.node.config.nodeId)
    this.#rereadAtMs.shift()
  }

  async #read(nodeId: number): Promise<void> {
    const { node, stores } = this.#services
    const marker = await (await stores.at()).get(nodeKey(node.view.image.clusterId, nodeId), undefined, stores.signal)
    if (marker !== undefined) this.#seen.set(nodeId, Number(marker.toString()))
  }
}
