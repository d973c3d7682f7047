/** The route metrics of this node. The lag of a route is that of its group. */
import type { TopicFilter } from '../access/topic-visibility.ts'
import type { RouteStatus } from './routes.ts'
import { type Family, familyLines } from '../telemetry/metrics.ts'

const FAMILIES: readonly Family<RouteStatus>[] = [
  { name: 'tidemark_route_copied_total', help: 'Records that a route copied', type: 'counter', read: ({ copied }) => copied },
  {
    name: 'tidemark_route_filtered_total',
    help: "Records that did not match a route's filter",
    type: 'counter',
    read: ({ filtered }) => filtered,
  },
  {
    name: 'tidemark_route_lost_total',
    help: 'Offsets that were deleted from the source before a route read them',
    type: 'counter',
    read: ({ lost }) => lost,
  },
  { name: 'tidemark_route_blocked', help: 'Whether an error blocks a route: 1 or 0', read: ({ error }) => Number(error !== undefined) },
]

export function renderRouteMetrics(statuses: readonly RouteStatus[], isShown: TopicFilter): string {
  const shown = statuses.filter(({ route }) => isShown(route.source) && isShown(route.target))
  if (shown.length === 0) return ''
  return `${familyLines(FAMILIES, shown, ({ route: { name, source, target } }) => ({ route: name, source, target })).join('\n')}\n`
}
