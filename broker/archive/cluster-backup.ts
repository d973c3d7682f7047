/**
 * The work that one node does for the whole cluster: it copies the metadata to the store, and purges deleted topics. That node is the
 * available broker with the lowest id. It is harmless if two nodes briefly do the work at once.
 */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { responsibleNode } from '../../controller/metadata/lookup.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataArchiveStatus } from '../../protocol/gen/tidemark/v1/archive.ts'
import { MetadataSnapshot } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { purgeDeletedTopics } from './deleted-topics.ts'
import { wasSkipped } from './diverged.ts'
import { encodeDocument, ifCorrupt, readDocument } from './documents.ts'
import { isSnapshotKey, snapshotFolder, snapshotKey } from './layout.ts'
import { snapshotDocument } from './metadata-documents.ts'
import { type ArchiveServices, sweepPeriodMs } from './services.ts'
import type { ObjectStore } from './store/object-store.ts'

/** Changed metadata is written at least this often, or every `archive.every` if that is shorter. */
const SNAPSHOT_PERIOD_MS = 60_000

/** The interval between attempts while the store fails. */
const RETRY_MS = 5000

/** Older snapshots are deleted. The spare ones replace a corrupt newest one. */
const SNAPSHOTS_KEPT = 3

export class ClusterBackup {
  readonly #services: ArchiveServices
  /** The metadata version of the last change, not counting the commits of the archive itself. */
  contentVersion: number
  #written: { readonly contentVersion: number; readonly atMs: number } | undefined
  #snapshotAtMs = 0
  #purgeAtMs = 0
  #snapshotError: TidemarkError | undefined
  #purgeError: TidemarkError | undefined

  constructor(services: ArchiveServices) {
    this.#services = services
    this.contentVersion = services.node.view.image.version
  }

  /** Undefined unless this node does the work. */
  get status(): MetadataArchiveStatus | undefined {
    if (!this.isResponsible) return undefined
    return { archivedMs: this.#written?.atMs ?? 0, pending: this.#written?.contentVersion !== this.contentVersion }
  }

  get error(): TidemarkError | undefined {
    return this.isResponsible ? (this.#snapshotError ?? this.#purgeError) : undefined
  }

  /** Returns the error if writing the snapshot has failed. */
  async runIfDue(): Promise<TidemarkError | undefined> {
    const { runtime, config } = this.#services.node
    const nowMs = runtime.clock.monotonic()
    if (!this.isResponsible || nowMs < this.#snapshotAtMs) return undefined
    try {
      await this.#writeSnapshot()
      this.#snapshotError = undefined
    } catch (error) {
      this.#snapshotError = TidemarkError.from(error)
    }
    this.#snapshotAtMs = nowMs + Math.min(config.archive.everyMs, this.#snapshotError === undefined ? SNAPSHOT_PERIOD_MS : RETRY_MS)
    // Purging a large topic takes long, and must not delay the snapshots.
    if (this.#snapshotError === undefined && nowMs >= this.#purgeAtMs) void this.#purge()
    return this.#snapshotError
  }

  get isResponsible(): boolean {
    const { view, config } = this.#services.node
    return this.#services.isActive() && responsibleNode(view.image) === config.nodeId
  }

  async #writeSnapshot(): Promise<void> {
    const { node, stores } = this.#services
    if (this.contentVersion === this.#written?.contentVersion) return
    const store = await stores.at()
    const replaced = this.#written === undefined ? await this.#keepDiverged(store) : []
    const { image } = node.view
    const [contentVersion, key] = [this.contentVersion, snapshotKey(image.clusterId, image.version)]
    await store.put(key, await snapshotDocument(node.runtime.timers, image), stores.signal)
    for (const other of replaced) if (other > key) await store.delete(other, stores.signal)
    this.#written = { contentVersion, atMs: node.time.now() }
    for (const old of (await this.#listSnapshots(store)).slice(0, -SNAPSHOTS_KEPT)) await store.delete(old, stores.signal)
  }

  async #listSnapshots(store: ObjectStore): Promise<string[]> {
    const { node, stores } = this.#services
    const keys = await Array.fromAsync(store.list(snapshotFolder(node.view.image.clusterId), stores.signal), ({ key }) => key)
    return keys.filter(isSnapshotKey).sort()
  }

  /** Keeps a copy of the newest snapshot if the metadata was rolled back after it, and then returns the keys of all snapshots. */
  async #keepDiverged(store: ObjectStore): Promise<string[]> {
    const { node, stores, diverged } = this.#services
    const keys = await this.#listSnapshots(store)
    for (const key of keys.toReversed()) {
      const snapshot = await readDocument(store, key, MetadataSnapshot, stores.signal).catch(ifCorrupt)
      if (snapshot === undefined) continue
      await node.catchUp.requireSync()
      if (isAncestor(snapshot, node.view.image)) break
      const content = Buffer.concat(encodeDocument(MetadataSnapshot, snapshot))
      await diverged.add(key.slice(key.lastIndexOf('/') + 1), 'The users, ACLs and settings before the metadata was rolled back', content)
      return keys
    }
    return []
  }

  async #purge(): Promise<void> {
    const { runtime, config } = this.#services.node
    this.#purgeAtMs = Number.POSITIVE_INFINITY
    this.#purgeError = await purgeDeletedTopics(this.#services).then(() => undefined, TidemarkError.from)
    this.#purgeAtMs = runtime.clock.monotonic() + (this.#purgeError === undefined ? sweepPeriodMs(config) : 0)
  }
}

/** A rollback restarts the nodes. A snapshot of the same history has every registration that is not later than its version. */
function isAncestor({ version, records }: MetadataSnapshot, image: MetadataImage): boolean {
  const incarnations = new Set(records.flatMap(({ record }) => (record?.$case === 'registerNode' ? [record.value.incarnationId] : [])))
  const hasNodes = image.nodes.values().every(({ nodeEpoch, incarnationId }) => nodeEpoch > version || incarnations.has(incarnationId))
  return version <= image.version && hasNodes && !wasSkipped(image, version)
}
