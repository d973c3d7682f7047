/** The parts of delayed delivery that depend on every node being upgraded. The stored data stays readable for older nodes. */
import { allNodesSupport, checkAllNodesSupport } from '../../controller/metadata/feature-levels.ts'
import type { MetadataImage } from '../../controller/metadata/image.ts'

/**
 * Whether the shard for a delayed record is chosen by its topic. This requires all nodes to be upgraded: an older node chooses the shard by
 * producer id, and rejects a forwarded request unless it leads that shard.
 */
export function isPlacedByTopic(image: MetadataImage): boolean {
  return allNodesSupport(image, 'delayed-admin')
}

/** Throws `UPGRADE_REQUIRED` if any node runs a version that cannot count, list or cancel delayed records. */
export function checkDelayedAdminSupported(image: MetadataImage): void {
  checkAllNodesSupport(image, 'delayed-admin')
}
