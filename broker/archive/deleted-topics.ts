/**
 * Purges the objects of topics that were deleted or have left the archive. The first pass writes a marker with the time, and a pass after
 * `archive.kept` deletes the objects. A topic that is unknown because the metadata was rolled back is kept (`diverged.ts`).
 */
import { isReleased } from '../../controller/metadata/archives.ts'
import { topicById } from '../../controller/metadata/lookup.ts'
import { removedVersion } from '../../controller/metadata/removed-topics.ts'
import { RestorePoint } from '../../protocol/gen/tidemark/v1/archive_records.ts'
import { isUuid } from '../../protocol/naming/ids.ts'
import { Catalog } from './catalog.ts'
import { wasSkipped } from './diverged.ts'
import { ifCorrupt, readDocument } from './documents.ts'
import { deletionFolder, divergedFolder, isRestoreManifest, pointKey, topicFolder, topicsFolder } from './layout.ts'
import { listPoints } from './points/series.ts'
import type { ArchiveServices } from './services.ts'
import type { ObjectInfo, ObjectStore } from './store/object-store.ts'

/** A restore writes its manifests before it creates the topic. They are kept for at least this long. */
const RESTORE_GRACE_MS = 3_600_000

export async function purgeDeletedTopics(services: ArchiveServices): Promise<void> {
  const { node, stores } = services
  const { clusterId } = node.view.image
  const store = await stores.at()
  const topicIds = (await store.listFolders(topicsFolder(clusterId), stores.signal)).filter(isUuid)
  const listed = await Array.fromAsync(store.list(deletionFolder(clusterId), stores.signal))
  const markers = new Map(listed.map((marker) => [marker.key, marker]))
  // A topic may have been created since this node last received metadata.
  await node.catchUp.requireSync()
  for (const topicId of topicIds.filter((id) => isAbandoned(services, id))) {
    const key = deletionFolder(clusterId) + topicId
    const marker = markers.get(key)
    markers.delete(key)
    if (marker === undefined) await keepUnlessDeleted(services, store, topicId)
    if (marker === undefined || !(await purgeIfDue(services, store, topicId, marker)))
      await store.put(key, [Buffer.from(new Date(node.time.atMost()).toISOString())], stores.signal)
  }
  for (const key of markers.keys()) await store.delete(key, stores.signal)
}

function isAbandoned(services: ArchiveServices, topicId: string): boolean {
  const topic = topicById(services.node.view.image, topicId)
  return topic === undefined || (!topic.config.isArchived && (topic.archives?.values().every(isReleased) ?? true))
}

/** Keeps a topic whose last manifest is not followed by a deletion in this cluster's metadata. */
async function keepUnlessDeleted({ node, stores, diverged }: ArchiveServices, store: ObjectStore, topicId: string): Promise<void> {
  const catalog = new Catalog(store, node.view.image.clusterId, node.view.image, stores.signal)
  const topic = await catalog.describeFromManifests(topicId).catch(ifCorrupt)
  if (topic === undefined || topic.metadataVersion === 0) return
  // A restore may have created the topic meanwhile.
  await node.catchUp.requireSync()
  const { image } = node.view
  const { name, metadataVersion } = topic
  const isDeleted = removedVersion(image.removedTopics, name) >= metadataVersion && !wasSkipped(image, metadataVersion)
  if (isDeleted || image.topicNamesById.has(topicId)) return
  const restore = `tidemark archive restore ${name} --topic-id ${topicId}`
  await diverged.add(topicId, `Topic ${name}, which the cluster neither has nor has deleted. To restore it: ${restore}`)
}

/** Returns false if the marker is invalid or older than an object, so that the period must start again. */
async function purgeIfDue(services: ArchiveServices, store: ObjectStore, topicId: string, marker: ObjectInfo): Promise<boolean> {
  const { node, stores } = services
  const markedMs = Date.parse(String(await store.get(marker.key, undefined, stores.signal)))
  if (Number.isNaN(markedMs)) return false
  const ageMs = (node.time.atLeast() ?? 0) - markedMs
  if (ageMs < node.config.archive.keptMs) return true
  if ((await store.get(divergedFolder(node.view.image.clusterId) + topicId, undefined, stores.signal)) !== undefined) return true
  if (await isInPoint(services, store, topicId, markedMs)) return true
  const objects = await Array.fromAsync(store.list(topicFolder(node.view.image.clusterId, topicId), stores.signal))
  if (objects.some(({ modifiedMs }) => modifiedMs > marker.modifiedMs)) return false
  const manifests = objects.filter(({ key }) => key.includes('/manifests/'))
  if (manifests.length > 0 && manifests.every(({ key }) => isRestoreManifest(key)) && ageMs < RESTORE_GRACE_MS) return true
  await node.catchUp.requireSync()
  if (!isAbandoned(services, topicId) || services.isLender(topicId)) return true
  // Manifests first, so that a restore never finds one whose objects are gone.
  for (const { key } of new Set([...manifests, ...objects])) await store.delete(key, stores.signal)
  await store.delete(marker.key, stores.signal)
  return true
}

/** Whether a restore point still has the topic. Of the points before the marker, all but the last have expired. */
async function isInPoint({ node, stores }: ArchiveServices, store: ObjectStore, topicId: string, markedMs: number): Promise<boolean> {
  const { clusterId } = node.view.image
  const name = (await listPoints(store, clusterId, stores.signal)).findLast(({ timeMs }) => timeMs <= markedMs)
  const point = name && (await readDocument(store, pointKey(clusterId, name), RestorePoint, stores.signal).catch(ifCorrupt))
  return point?.partitions.some((partition) => partition.topicId === topicId) === true
}
