/** Routes, and the calls between the nodes that run them. */
import type { ChangeDescriber } from '../access/audit/audited.ts'
import { group, topic } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import type { MethodTable } from '../records/method.ts'
import { listRoutes } from '../routes/operations/list-routes.ts'
import { reportRoutes } from '../routes/operations/reports.ts'
import { createRoute, deleteRoute, pauseRoute, resumeRoute, updateRoute } from '../routes/operations/routes.ts'
import { clearAtCoordinator, commitAtCoordinator } from '../routes/position-store.ts'

export const ROUTE_METHODS: MethodTable<Broker, 'Routes' | 'RouteCoordinator'> = {
  // In the `Routes` methods, the topic permission `read` refers to the source, and `write` to the target.
  'Routes/CreateRoute': { permissions: [group('read'), topic('read'), topic('write')], run: createRoute },
  'Routes/UpdateRoute': { permissions: [group('read'), topic('read'), topic('write')], run: updateRoute },
  'Routes/ListRoutes': { permissions: [group('describe'), topic('describe')], run: listRoutes },
  'Routes/PauseRoute': { permissions: [group('read'), topic('read')], audit: routeAction('pause'), run: pauseRoute },
  'Routes/ResumeRoute': { permissions: [group('read'), topic('read'), topic('write')], audit: routeAction('resume'), run: resumeRoute },
  'Routes/DeleteRoute': { permissions: [group('read'), topic('read')], run: deleteRoute },
  'RouteCoordinator/CommitRoutePositions': { kind: 'idempotent', run: (_, broker, request) => commitAtCoordinator(broker, request) },
  'RouteCoordinator/ClearRoutePositions': { kind: 'idempotent', run: (_, broker, { name }) => clearAtCoordinator(broker, name) },
  'RouteCoordinator/ReportRoutes': { kind: 'read', run: (_, broker, request) => reportRoutes(broker, request) },
}

function routeAction(action: 'pause' | 'resume'): ChangeDescriber<{ readonly name: string }, unknown> {
  return { requested: ({ name }) => ({ action, type: 'route', name }) }
}
