/** The rules for a route between two compacted topics, where a table of the target should equal the filtered table of the source. Pure. */
import type { MetadataImage, TopicMetadata } from '../../controller/metadata/image.ts'
import type { StoredRoute } from '../../controller/metadata/routes.ts'
import { isCompacted } from '../../protocol/settings/topic-config.ts'
import { isKeyCondition } from '../../protocol/records/filter.ts'

type Image = Pick<MetadataImage, 'routes' | 'topics'>

/** The topics of a route, if both are compacted. */
export function tablesOf(
  { topics }: Image,
  route: Pick<StoredRoute, 'source' | 'target'>,
): readonly [source: TopicMetadata, target: TopicMetadata] | undefined {
  const [source, target] = [topics.get(route.source), topics.get(route.target)]
  return source && target && isCompacted(source.config) && isCompacted(target.config) ? [source, target] : undefined
}

/** The other routes between the same two compacted topics. */
export function twinsOf(image: Image, route: StoredRoute): StoredRoute[] {
  if (tablesOf(image, route) === undefined) return []
  return [...image.routes.values()].filter(
    ({ name, source, target }) => source === route.source && target === route.target && name !== route.name,
  )
}

/**
 * Whether the route deletes the keys that no longer match. Conditions on the key need no help, because tombstones match them too. With a
 * second route between the same topics, each would delete the keys that the other has copied.
 */
export function deletesUnmatchedKeys(image: Image, route: StoredRoute): boolean {
  return !route.filter.every(isKeyCondition) && tablesOf(image, route) !== undefined && twinsOf(image, route).length === 0
}

/** Why the target can have wrong values or keep deleted keys, now or later. Each text includes the remedy. */
export function tableHazards(image: Image, route: StoredRoute): string[] {
  const [source, target] = tablesOf(image, route) ?? []
  if (source === undefined || target === undefined) return []
  const hazards: string[] = []
  if (source.hasGrown)
    hazards.push(
      `partitions were added to the compacted topic ${source.name}, so a key's old value can overwrite its current one in ${target.name}; write the current values to a new topic, and route from that`,
    )
  if (target.hasGrown)
    hazards.push(
      `partitions were added to the compacted topic ${target.name}, so a deleted key can remain in its former partition; create the route again with a new target`,
    )
  if (twinsOf(image, route).length > 0)
    hazards.push(
      `another route also copies from the compacted topic ${source.name} to ${target.name}, so their writes to a key are not ordered, and keys that stop matching remain; combine the filters in one route`,
    )
  return hazards
}

/** Like `tableHazards`, and also the lasting effects of the route's history, which may be intended. `lost` counts its missed offsets. */
export function tableWarnings(image: Image, route: StoredRoute, lost: number): string[] {
  if (tablesOf(image, route) === undefined) return []
  const { source, target } = route
  const warnings = tableHazards(image, route)
  if (route.isPartial)
    warnings.push(
      `the route started after existing records of the compacted topic ${source}, changed its filter or shared its target with a deleted route, so ${target} is correct only for the keys that have changed since; create the route again`,
    )
  if (lost > 0)
    warnings.push(
      `records of the compacted topic ${source} were removed before the route read them, so ${target} can have keys that were deleted; create the route again with a new target`,
    )
  return warnings
}
