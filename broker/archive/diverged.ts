/**
 * Keeps what a cluster had archived before its metadata was rolled back, if the cluster cannot continue it. Each such topic or metadata
 * snapshot has an entry in the `diverged/` folder. The entry prevents the purge and raises a health warning until an operator deletes it.
 */
import { createHash } from 'node:crypto'
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { AHEAD } from '../../controller/quorum/recover-quorum.ts'
import { Manifest } from '../../protocol/gen/tidemark/v1/archive_records.ts'
import { encodeUuid } from '../../protocol/naming/ids.ts'
import { mapConcurrently } from '../../runtime/concurrently.ts'
import { encodeDocument } from './documents.ts'
import { divergedFolder, isRecordsKey, manifestFolder, partitionFolder } from './layout.ts'
import { emptyManifest } from './manifest.ts'
import { ManifestIndex } from './manifest-index.ts'
import type { ManifestWriter } from './manifest-writer.ts'
import type { ArchiveServices } from './services.ts'
import { type ObjectStore, STORE_CONCURRENCY } from './store/object-store.ts'

/** The longest interval between two listings while there are entries. */
const REFRESH_MS = 60_000

/** Whether a metadata version is among those that the last quorum recovery has skipped, which only the lost controllers have used. */
export function wasSkipped({ removedTopics }: MetadataImage, version: number): boolean {
  // Recovery forgets all deletions, up to the version with which it continues.
  const distance = removedTopics.forgottenVersion - version
  return distance > AHEAD / 2 && distance < AHEAD
}

export function listDiverged(store: ObjectStore, clusterId: string, signal: AbortSignal): Promise<string[]> {
  const folder = divergedFolder(clusterId)
  return Array.fromAsync(store.list(folder, signal), ({ key }) => key.slice(folder.length))
}

/** A node's view of the entries. */
export class DivergedEntries {
  readonly #services: Pick<ArchiveServices, 'node' | 'stores'>
  #count = 0
  #refreshAtMs = 0

  constructor(services: Pick<ArchiveServices, 'node' | 'stores'>) {
    this.#services = services
  }

  get count(): number {
    return this.#count
  }

  /** `name` is a topic id or the name of a snapshot. By default the entry contains its description. */
  async add(name: string, description: string, content: Buffer = Buffer.from(`${description}\n`)): Promise<void> {
    const { node, stores } = this.#services
    const key = divergedFolder(node.view.image.clusterId) + name
    await (await stores.at()).put(key, [content], stores.signal)
    node.runtime.log.warn('archive.diverged', { key, description })
    this.#refreshAtMs = 0
  }

  /** Makes no request once the folder has been found empty. Ignores errors of the store, which the uploads report. */
  async refreshIfDue(): Promise<void> {
    const { node, stores } = this.#services
    const nowMs = node.runtime.clock.monotonic()
    if (nowMs < this.#refreshAtMs) return
    this.#refreshAtMs = Number.POSITIVE_INFINITY
    const list = async (): Promise<string[]> => listDiverged(await stores.at(), node.view.image.clusterId, stores.signal)
    const names = await list().catch(() => undefined)
    this.#count = names?.length ?? this.#count
    if (names?.length !== 0) this.#refreshAtMs = nowMs + Math.min(REFRESH_MS, node.config.archive.everyMs)
  }
}

/** Copies the records of a manifest, starting at `from`, to a topic with another id. It can be restored like a deleted topic. */
export async function keepPartition(writer: ManifestWriter, stored: Manifest, name: string, from: number): Promise<void> {
  const { services, partition, signal } = writer
  const { topicId, folder, keys } = await findTarget(writer, name)
  const restore = `tidemark archive restore ${partition.topic} --topic-id ${topicId} --include-deleted --as NEW_NAME`
  await services.diverged.add(topicId, `Records of topic ${partition.topic} that the cluster no longer has. To read them: ${restore}`)
  await copyPartition(services.stores, stored, from, { folder, name, keys }, signal)
}

/** Copies the records from `from` on, and writes a manifest for them. `keys` are the objects that the folder already has. */
export async function copyPartition(
  stores: ArchiveServices['stores'],
  stored: Manifest,
  from: number,
  { folder, name, keys }: { readonly folder: string; readonly name: string; readonly keys?: ReadonlySet<string> },
  signal: AbortSignal,
): Promise<void> {
  const store = await stores.at()
  const extents = await Array.fromAsync(new ManifestIndex(stored, stores).objects(from))
  // A missing object stays listed, so that its offsets are reported and not skipped.
  const objects = await mapConcurrently(extents, STORE_CONCURRENCY, async (object) => {
    const key = folder + object.key.slice(object.key.lastIndexOf('/') + 1)
    if (!keys?.has(key) && isRecordsKey(object.key)) await store.copy(await stores.at(object.url), object.key, key, signal)
    return { ...object, key, url: '' }
  })
  const { endOffset, epochs, hasTransactions } = stored
  const topic = stored.topic && { ...stored.topic, metadataVersion: 0 }
  const offsets = { startOffset: Math.max(from, stored.startOffset), endOffset }
  const kept = { ...emptyManifest(Math.max(from, stored.purgedOffset)), ...offsets, topic, epochs, hasTransactions, objects }
  await store.put(manifestFolder(folder) + name, encodeDocument(Manifest, kept), signal)
}

/** The leaders of a topic's partitions derive the same id. A partition that diverges again takes the next one. */
async function findTarget({ services: { node, stores }, partition, signal }: ManifestWriter, name: string) {
  const store = await stores.at()
  for (let generation = 0; ; generation++) {
    const topicId = encodeUuid(createHash('sha256').update(`${partition.topicId} ${generation}`).digest().subarray(0, 16))
    const folder = partitionFolder(node.view.image.clusterId, topicId, partition.partition)
    const keys = new Set(await Array.fromAsync(store.list(folder, signal), ({ key }) => key))
    const manifests = manifestFolder(folder)
    if (keys.values().every((key) => !key.startsWith(manifests) || key === manifests + name)) return { topicId, folder, keys }
  }
}
