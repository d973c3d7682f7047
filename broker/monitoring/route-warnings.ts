/** The health warnings for routes that are blocked or have lost records. */
import type { Clock } from '../../runtime/runtime.ts'
import type { Access } from '../access/access.ts'
import { mayDescribe } from '../routes/permissions.ts'
import type { RouteStatus } from '../routes/routes.ts'
import type { HealthReason } from './operations/health.ts'
import { blockedProblem, type ResourceType, resourceWarnings } from '../telemetry/warnings.ts'

/** How long a node warns after it has found that records were lost. */
const LOST_WARNING_MS = 3_600_000

const ROUTES: ResourceType<RouteStatus> = {
  plural: 'routes',
  command: 'tidemark route list',
  subjectOf: ({ route }) => `route ${route.name}`,
  mayDescribe: (access, { route }) => mayDescribe(access, route),
}

export function routeWarnings(access: Access, statuses: readonly RouteStatus[], clock: Clock): HealthReason[] {
  return resourceWarnings(access, ROUTES, statuses, {
    ROUTE_BLOCKED: blockedProblem,
    ROUTE_RECORDS_LOST: ({ route, lost, lostAtMs }) =>
      clock.monotonic() - lostAtMs < LOST_WARNING_MS ? `has missed ${lost} offsets that were deleted from ${route.source}` : undefined,
    ROUTE_TABLE_MISMATCH: ({ tableHazard }) => tableHazard && `cannot keep its target equal to its source: ${tableHazard}`,
  })
}
