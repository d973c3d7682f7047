/**
 * The restore of a deleted topic under its own name. It keeps its id and its folder in the store, so webhook ids, offset stores and the
 * state that the coordinators have kept all stay valid.
 */
import { isRestorable } from '../../../controller/metadata/removed-topics.ts'
import type { RestorableTopic } from '../../../protocol/gen/tidemark/v1/metadata.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import type { ArchivedTopic, Catalog } from '../catalog.ts'
import { copyPartition } from '../diverged.ts'
import { manifestName, partitionFolder } from '../layout.ts'
import type { ArchiveServices } from '../services.ts'
import { STORE_CONCURRENCY } from '../store/object-store.ts'
import type { TopicRestore } from './prepare-topic.ts'

/** An undeletion must reach the coordinators before they discard the topic's state. */
const MARGIN_MS = 60_000

/** Returns undefined if the topic needs a new id. */
export function findRestorable({ node }: ArchiveServices, catalog: Catalog, { topicId }: ArchivedTopic): RestorableTopic | undefined {
  const { image } = node.view
  const isOwn = catalog.clusterId === image.clusterId
  return isOwn && isRestorable(image, topicId, node.time.atMost() + MARGIN_MS) ? image.restorableTopics.get(topicId) : undefined
}

/**
 * Copies each partition, from its entry in `offsets` on, to the id of another deleted topic. An undeletion up to an earlier time needs this,
 * because the sweep will delete the later objects in the topic's own folder.
 */
export async function keepLaterRecords(
  { stores }: ArchiveServices,
  { catalog, source, signal }: TopicRestore,
  topicId: string,
  offsets: readonly number[],
): Promise<void> {
  await mapConcurrently([...source.storedPartitions], STORE_CONCURRENCY, async (partition) => {
    const newest = await catalog.manifest(source.topicId, partition)
    if (newest === undefined) return
    const target = { folder: partitionFolder(catalog.clusterId, topicId, partition), name: manifestName(newest.leaderEpoch, 1) }
    await copyPartition(stores, stores.locate(newest.manifest, catalog.store.url), offsets[partition] ?? 0, target, signal)
  })
}
