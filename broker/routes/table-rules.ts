/** The rules for a route between two compacted topics, where a table of the target should equal the filtered table of the source. Pure. */
import type { MetadataImage, TopicMetadata } from '../../controller/metadata/image.ts'
import type { StoredRoute } from '../../controller/metadata/routes.ts'
import { isCompacted } from '../../protocol/topic-config.ts'

type Image = Pick<MetadataImage, 'routes' | 'topics'>

function tablesOf({ topics }: Image, route: StoredRoute): readonly [source: TopicMetadata, target: TopicMetadata] | undefined {
  const [source, target] = [topics.get(route.source), topics.get(route.target)]
  return source && target && isCompacted(source.config) && isCompacted(target.config) ? [source, target] : undefined
}

function hasTwin({ routes }: Image, { name, source, target }: StoredRoute): boolean {
  return routes.values().some((other) => other.source === source && other.target === target && other.name !== name)
}

/**
 * Whether the route deletes the keys that no longer match. Conditions on the key need no help, because tombstones match them too. With a
 * second route between the same topics, each would delete the keys that the other has copied.
 */
export function deletesUnmatchedKeys(image: Image, route: StoredRoute): boolean {
  return route.filter.some((condition) => !condition.startsWith('key=')) && tablesOf(image, route) !== undefined && !hasTwin(image, route)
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
  if (hasTwin(image, route))
    hazards.push(
      `another route also copies from the compacted topic ${source.name} to ${target.name}, so their writes to a key are not ordered, and keys that stop matching remain; combine the filters in one route`,
    )
  return hazards
}

/** Like `tableHazards`, and also the consequence of the route's own settings, which may be intended. */
export function tableWarnings(image: Image, route: StoredRoute): string[] {
  const hazards = tableHazards(image, route)
  if (!route.isPartial || tablesOf(image, route) === undefined) return hazards
  const partial = `the route has not applied its current filter to the earlier records of the compacted topic ${route.source}, so ${route.target} reflects only the keys that have changed since; to copy all keys, create the route again with --from-start`
  return [...hazards, partial]
}
