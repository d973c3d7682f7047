/**
 * Purges the objects of topics that were deleted or have left the archive. The first pass writes a marker with the time, and a pass after
 * `archive.kept` deletes the objects.
 */
import { topicById } from '../../controller/metadata/lookup.ts'
import { isUuid } from '../../protocol/ids.ts'
import { deletionFolder, isRestoreManifest, topicFolder, topicsFolder } from './layout.ts'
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
    if (marker === undefined || !(await purgeIfDue(services, store, topicId, marker)))
      await store.put(key, [Buffer.from(new Date(node.time.atMost()).toISOString())], stores.signal)
  }
  for (const key of markers.keys()) await store.delete(key, stores.signal)
}

function isAbandoned(services: ArchiveServices, topicId: string): boolean {
  const topic = topicById(services.node.view.image, topicId)
  return topic === undefined || (!topic.config.isArchived && topic.archives === undefined)
}

/** Returns false if the marker is invalid or older than an object, so that the period must start again. */
async function purgeIfDue(services: ArchiveServices, store: ObjectStore, topicId: string, marker: ObjectInfo): Promise<boolean> {
  const { node, stores } = services
  const markedMs = Date.parse(String(await store.get(marker.key, undefined, stores.signal)))
  if (Number.isNaN(markedMs)) return false
  const ageMs = (node.time.atLeast() ?? 0) - markedMs
  if (ageMs < node.config.archive.keptMs) return true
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
