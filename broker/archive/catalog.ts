/** Finds clusters, topics and manifests in a store, without using the metadata of the cluster that wrote them. */
import { EMPTY_IMAGE, type MetadataImage } from '../../controller/metadata/image.ts'
import { topicById } from '../../controller/metadata/lookup.ts'
import { imageFromSnapshot } from '../../controller/metadata/snapshot.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Manifest, ManifestTopic } from '../../protocol/gen/tidemark/v1/archive_records.ts'
import { MetadataSnapshot } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { isUuid } from '../../protocol/naming/ids.ts'
import { mapConcurrently } from '../../runtime/concurrently.ts'
import { listDiverged } from './diverged.ts'
import { readDocument } from './documents.ts'
import {
  epochOfManifest,
  isRestoreManifest,
  isSnapshotKey,
  manifestFolder,
  partitionFolder,
  snapshotFolder,
  topicFolder,
  topicsFolder,
} from './layout.ts'
import { describeTopic } from './manifest-writer.ts'
import { readManifest } from './read-manifest.ts'
import { type ObjectStore, STORE_CONCURRENCY } from './store/object-store.ts'

/** A live cluster deletes its older manifests and snapshots, so a read starts again if the listing has changed. */
const READ_ATTEMPTS = 3

export interface ArchivedCluster {
  readonly clusterId: string
  /** When its metadata was last written, or 0 if never. */
  readonly archivedMs: number
}

/** A topic in the archive of a cluster. */
export interface ArchivedTopic extends ManifestTopic {
  readonly topicId: string
  readonly isDeleted: boolean
  /** The partitions that have objects. */
  readonly storedPartitions: ReadonlySet<number>
}

export interface NewestManifest {
  readonly manifest: Manifest
  readonly leaderEpoch: number
}

/** The clusters in a store, most recently written first. */
export async function listClusters(store: ObjectStore, signal: AbortSignal): Promise<ArchivedCluster[]> {
  const clusters = await mapConcurrently((await store.listFolders('', signal)).filter(isUuid), STORE_CONCURRENCY, async (clusterId) => {
    const snapshots = await Array.fromAsync(store.list(snapshotFolder(clusterId), signal))
    return { clusterId, archivedMs: Math.floor(Math.max(0, ...snapshots.map(({ modifiedMs }) => modifiedMs))) }
  })
  return clusters.sort((a, b) => b.archivedMs - a.archivedMs)
}

/** The highest leader epoch in which a manifest was written to a partition's folder, or -1. */
export async function newestEpoch(store: ObjectStore, folder: string, signal: AbortSignal): Promise<number> {
  const key = await newestKey(store, manifestFolder(folder), isManifestKey, signal)
  return key === undefined ? -1 : epochOfKey(key)
}

export function archivedImage(clusterId: string, snapshot: MetadataSnapshot | undefined): MetadataImage {
  try {
    return snapshot === undefined ? EMPTY_IMAGE : imageFromSnapshot(snapshot)
  } catch (error) {
    const message = `the metadata of cluster ${clusterId} was written by a newer version: ${TidemarkError.from(error).message}`
    throw new TidemarkError('UPGRADE_REQUIRED', message, { outcome: 'failed' })
  }
}

export function knownTopics(image: MetadataImage): ArchivedTopic[] {
  return [...image.topics.values()].map((topic) => ({
    ...describeTopic(image, topic),
    topicId: topic.topicId,
    isDeleted: false,
    storedPartitions: new Set<number>(),
  }))
}

/** The archive of one cluster. */
export class Catalog {
  readonly store: ObjectStore
  readonly clusterId: string
  /** The cluster's metadata. Topics that were created later are known from their manifests. */
  readonly image: MetadataImage
  readonly #signal: AbortSignal

  constructor(store: ObjectStore, clusterId: string, image: MetadataImage, signal: AbortSignal) {
    this.store = store
    this.clusterId = clusterId
    this.image = image
    this.#signal = signal
  }

  /** Reads the cluster's newest metadata snapshot. */
  static async open(store: ObjectStore, clusterId: string, signal: AbortSignal): Promise<Catalog> {
    const read = (key: string): Promise<MetadataSnapshot> => readDocument(store, key, MetadataSnapshot, signal)
    const snapshot = await readNewest(store, snapshotFolder(clusterId), isSnapshotKey, read, signal)
    return new Catalog(store, clusterId, archivedImage(clusterId, snapshot), signal)
  }

  /** All topics, the most recent first. Their partitions are not listed yet; see `withPartitions`. */
  async topics(): Promise<ArchivedTopic[]> {
    const { image, store } = this
    const known = knownTopics(image)
    const topicIds = await store.listFolders(topicsFolder(this.clusterId), this.#signal)
    const unknownIds = topicIds.filter((id) => isUuid(id) && !image.topicNamesById.has(id))
    const diverged = new Set(unknownIds.length === 0 ? [] : await listDiverged(store, this.clusterId, this.#signal))
    const described = (await mapConcurrently(unknownIds, STORE_CONCURRENCY, (id) => this.describeFromManifests(id))).flatMap(
      (topic) => topic ?? [],
    )
    // A topic that a rollback has removed from the metadata was not deleted, but yields to a known topic with the same name.
    const others = described.map((topic) =>
      diverged.has(topic.topicId) && topic.metadataVersion > 0
        ? { ...topic, isDeleted: false, metadataVersion: Math.min(topic.metadataVersion, image.version - 1) }
        : topic,
    )
    const all = [...known, ...others].sort((a, b) => b.metadataVersion - a.metadataVersion || Number(a.isDeleted) - Number(b.isDeleted))
    // If several topics have the same name, all but the newest were deleted.
    const newest = new Map(all.toReversed().map((topic) => [topic.name, topic]))
    return all.map((topic) => ({ ...topic, isDeleted: topic.isDeleted || newest.get(topic.name) !== topic }))
  }

  /** Lists the topic's stored partitions. The topic may have grown since the snapshot. */
  async withPartitions(topic: ArchivedTopic): Promise<ArchivedTopic> {
    const stored = await this.#storedPartitions(topic.topicId)
    const partitions = Math.max(topic.partitions, ...stored.map((number) => number + 1))
    return { ...topic, partitions, ...(partitions > topic.partitions && { hasGrown: true }), storedPartitions: new Set(stored) }
  }

  /** Returns undefined if the partition has no manifest. */
  async manifest(topicId: string, partition: number): Promise<NewestManifest | undefined> {
    const read = async (key: string): Promise<NewestManifest> => ({
      manifest: await readManifest(this.store, key, this.#signal),
      leaderEpoch: epochOfKey(key),
    })
    const folder = manifestFolder(partitionFolder(this.clusterId, topicId, partition))
    // A restore that has failed, or has lost against a concurrent one, leaves a manifest behind.
    const committed = folder + (topicById(this.image, topicId)?.archives?.get(partition)?.manifest ?? '')
    const valid = await readNewest(this.store, folder, (key) => isLeaderManifest(key) || key === committed, read, this.#signal)
    return valid ?? readNewest(this.store, folder, isManifestKey, read, this.#signal)
  }

  async #storedPartitions(topicId: string): Promise<number[]> {
    const names = await this.store.listFolders(topicFolder(this.clusterId, topicId), this.#signal)
    return names.filter((name) => /^\d{1,4}$/.test(name)).map(Number)
  }

  async describeFromManifests(topicId: string): Promise<ArchivedTopic | undefined> {
    let topic: ManifestTopic | undefined
    for (const partition of await this.#storedPartitions(topicId)) {
      const folder = manifestFolder(partitionFolder(this.clusterId, topicId, partition))
      const key = await newestKey(this.store, folder, isLeaderManifest, this.#signal)
      if (key !== undefined) topic = (await this.manifest(topicId, partition))?.manifest.topic
      if (topic !== undefined) break
    }
    return topic && { ...topic, topicId, isDeleted: topic.metadataVersion <= this.image.version, storedPartitions: new Set() }
  }
}

function isManifestKey(key: string): boolean {
  return epochOfKey(key) >= 0
}

/** The manifest of a restore does not prove that the topic was created. */
function isLeaderManifest(key: string): boolean {
  return isManifestKey(key) && !isRestoreManifest(key)
}

function epochOfKey(key: string): number {
  return epochOfManifest(key.slice(key.lastIndexOf('/') + 1)) ?? -1
}

async function newestKey(
  store: ObjectStore,
  folder: string,
  accepts: (key: string) => boolean,
  signal: AbortSignal,
): Promise<string | undefined> {
  let newest: string | undefined
  for await (const { key } of store.list(folder, signal)) if (accepts(key) && key > (newest ?? '')) newest = key
  return newest
}

/** Reads the object with the largest name. A corrupt one is an error, because its predecessor would silently lack the latest changes. */
async function readNewest<Value>(
  store: ObjectStore,
  folder: string,
  accepts: (key: string) => boolean,
  read: (key: string) => Promise<Value>,
  signal: AbortSignal,
): Promise<Value | undefined> {
  for (let attempt = 1; ; attempt++) {
    const key = await newestKey(store, folder, accepts, signal)
    try {
      return key === undefined ? undefined : await read(key)
    } catch (caught) {
      const { code, message } = TidemarkError.from(caught)
      if (code !== 'ARCHIVE_CORRUPT') throw caught
      if (attempt < READ_ATTEMPTS) continue
      throw new TidemarkError(code, `${message}; delete that object to restore from the previous one in its folder`, { outcome: 'failed' })
    }
  }
}
