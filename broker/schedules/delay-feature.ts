/** The parts of delayed delivery that depend on every node being upgraded. The stored data stays readable for older nodes. */
import { allNodesSupport, type Feature, featureLevelOf, levelOf, upgradeRequired } from '../../controller/metadata/feature-levels.ts'
import type { MetadataImage } from '../../controller/metadata/image.ts'

/** Released at the same feature level as schedule owners. */
const FEATURE: Feature = 'schedule-owners'

/** An older node chooses the shard of a forwarded request by its producer id, and rejects the request unless it leads that shard. */
export function isPlacedByTopic(image: MetadataImage): boolean {
  return allNodesSupport(image, FEATURE)
}

/** Throws `UPGRADE_REQUIRED` while a node cannot count, list or cancel the delayed records of its shards. */
export function checkDelayedAdminSupported({ nodes }: MetadataImage): void {
  const outdated = [...nodes.values()].filter((node) => featureLevelOf(node) < levelOf(FEATURE))
  if (outdated.length > 0) throw upgradeRequired('the administration of delayed records', outdated)
}
