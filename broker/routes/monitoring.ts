/** The metrics and health warnings of the routes that this node runs. The lag of a route is that of its group. */
import type { Access } from '../access/access.ts'
import type { NodeServices } from '../membership/services.ts'
import { blockedValue, labelled, type Metrics, type Scrape, unlessEmpty } from '../telemetry/metrics.ts'
import { blockedProblem, type HealthReason, type ResourceType, resourceWarnings } from '../telemetry/warnings.ts'
import { mayDescribe } from './permissions.ts'
import type { Routes, RouteStatus } from './routes.ts'

export type RouteMonitoringDeps = Pick<NodeServices, 'runtime'> & { readonly routes: Routes }

export const METRICS: Metrics<RouteMonitoringDeps> = [
  labelled(
    shownRoutes,
    ['route', 'source', 'target'],
    [
      { name: 'tidemark_route_copied_total', help: 'Records that a route copied', type: 'counter', read: ({ status }) => status.copied },
      {
        name: 'tidemark_route_filtered_total',
        help: "Records that did not match a route's filter",
        type: 'counter',
        read: ({ status }) => status.filtered,
      },
      {
        name: 'tidemark_route_lost_total',
        help: 'Offsets that were deleted from the source before a route read them',
        type: 'counter',
        read: ({ status }) => status.lost,
      },
      {
        name: 'tidemark_route_blocked',
        help: 'Whether an error blocks a route: 1 or 0',
        note: 'This includes an error in one of the partitions that this node copies.',
        read: ({ status }) => blockedValue(status),
      },
    ],
  ),
]

function shownRoutes({ routes }: RouteMonitoringDeps, { isShown }: Scrape) {
  const shown = routes.statuses.filter(({ route }) => isShown(route.source) && isShown(route.target))
  return unlessEmpty(
    shown.map((status) => ({ route: status.route.name, source: status.route.source, target: status.route.target, status })),
  )
}

/** How long a node warns after it has found that records were lost. */
const LOST_WARNING_MS = 3_600_000

const ROUTES: ResourceType<RouteStatus> = {
  plural: 'routes',
  command: 'tidemark route list',
  subjectOf: ({ route }) => `route ${route.name}`,
  mayDescribe: (access, { route }) => mayDescribe(access, route),
}

export function healthWarnings(access: Access, { routes, runtime: { clock } }: RouteMonitoringDeps): HealthReason[] {
  return resourceWarnings(access, ROUTES, routes.statuses, {
    ROUTE_BLOCKED: blockedProblem,
    ROUTE_RECORDS_LOST: ({ route, lost, lostAtMs }) =>
      clock.monotonic() - lostAtMs < LOST_WARNING_MS ? `has missed ${lost} offsets that were deleted from ${route.source}` : undefined,
    ROUTE_TABLE_MISMATCH: ({ tableHazard }) => tableHazard && `cannot keep its target equal to its source: ${tableHazard}`,
  })
}
