/** The parts of delayed delivery that depend on every node being upgraded. The stored data stays readable for older nodes. */
import { allNodesSupport, checkAllNodesSupport } from '../../controller/metadata/feature-levels.ts'
import type { MetadataImage } from '../../controller/metadata/image.ts'

/** An older node chooses the shard of a forwarded request by its producer id, and rejects the request unless it leads that shard. */
export function isPlacedByTopic(image: MetadataImage): boolean {
  return allNodesSupport(image, 'delayed-admin')
}

/** Throws `UPGRADE_REQUIRED` while a node cannot count, list or cancel the delayed records of its shards. */
export function checkDelayedAdminSupported(image: MetadataImage): void {
  checkAllNodesSupport(image, 'delayed-admin')
}
