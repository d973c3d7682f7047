/** The health warnings for routes that are blocked or have lost records. */
import type { Clock } from '../../runtime/runtime.ts'
import type { Access } from '../access/access.ts'
import { mayDescribe } from '../routes/permissions.ts'
import type { RouteStatus } from '../routes/routes.ts'
import type { HealthReason } from './operations/health.ts'

/** How long a node warns after it has found that records were lost. */
const LOST_WARNING_MS = 3_600_000

/** At most one warning for each code, which names one of the affected routes that the caller may describe. */
export function routeWarnings(access: Access, statuses: readonly RouteStatus[], clock: Clock): HealthReason[] {
  const warning = (code: string, problemOf: (status: RouteStatus) => string | undefined): HealthReason[] => {
    const [first, ...others] = statuses.filter((status) => problemOf(status) !== undefined && mayDescribe(access, status.route))
    if (first === undefined) return []
    const more = others.length === 0 ? '' : ` (${others.length + 1} routes have this warning)`
    return [{ code, message: `route ${first.route.name} ${problemOf(first)}${more}; see \`tidemark route list\`` }]
  }
  return [
    ...warning('ROUTE_BLOCKED', ({ error }) => (error === undefined ? undefined : `is blocked: ${error}`)),
    ...warning('ROUTE_RECORDS_LOST', ({ route, lost, lostAtMs }) =>
      clock.monotonic() - lostAtMs < LOST_WARNING_MS ? `has missed ${lost} offsets that were deleted from ${route.source}` : undefined,
    ),
    ...warning('ROUTE_TABLE_MISMATCH', ({ tableHazard }) => tableHazard && `cannot keep its target equal to its source: ${tableHazard}`),
  ]
}
