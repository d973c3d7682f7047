/** Warns before partitions are added to a table that a route copies. `broker/routes/table-rules.ts` warns afterwards. */
import type { RouteDescription } from './route-admin.ts'

export type RouteEnds = Pick<RouteDescription, 'name' | 'from' | 'to'>

/** `isCompacted` returns undefined for a topic that the caller may not describe, which may be a table too. */
export function growthWarnings(topic: string, routes: readonly RouteEnds[], isCompacted: (topic: string) => boolean | undefined): string[] {
  if (isCompacted(topic) !== true) return []
  return routes
    .filter(({ from, to }) => (from === topic || to === topic) && isCompacted(from) !== false && isCompacted(to) !== false)
    .map(({ name, from, to }) =>
      from === topic
        ? `route ${name} copies this table: with more partitions, a key's old value can overwrite its current one in ${to}; write the current values to a new topic, and route from that`
        : `route ${name} copies the table ${from} to this topic: with more partitions, a deleted key can remain in its former partition; create the route again with a new target`,
    )
}
