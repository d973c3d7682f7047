/** Routes, and the calls between the nodes that run them. */
import { audited, type ChangeDescriber } from '../access/audit/audited.ts'
import { group, topic } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import type { MethodTable } from '../records/method.ts'
import { listRoutes } from '../routes/operations/list-routes.ts'
import { reportRoutes } from '../routes/operations/reports.ts'
import { createRoute, deleteRoute, pauseRoute, resumeRoute, updateRoute } from '../routes/operations/routes.ts'
import { clearAtCoordinator, commitAtCoordinator } from '../routes/position-store.ts'
import { coded, same } from './coded.ts'

export const ROUTE_METHODS: MethodTable<Broker, 'Routes' | 'RouteCoordinator'> = {
  // In the `Routes` methods, the topic permission `read` refers to the source, and `write` to the target.
  'Routes/CreateRoute': {
    permissions: [group('read'), topic('read'), topic('write')],
    run: coded(same, createRoute, (created) => ({ created })),
  },
  'Routes/UpdateRoute': { permissions: [group('read'), topic('read'), topic('write')], run: updateRoute },
  'Routes/ListRoutes': { permissions: [group('describe'), topic('describe')], run: coded(nameOf, listRoutes, (routes) => ({ routes })) },
  'Routes/PauseRoute': {
    permissions: [group('read'), topic('read')],
    run: coded(nameOf, audited(pauseRoute, routeAction('pause')), emptyResponse),
  },
  'Routes/ResumeRoute': {
    permissions: [group('read'), topic('read'), topic('write')],
    run: coded(nameOf, audited(resumeRoute, routeAction('resume')), emptyResponse),
  },
  'Routes/DeleteRoute': { permissions: [group('read'), topic('read')], run: coded(nameOf, deleteRoute, emptyResponse) },
  'RouteCoordinator/CommitRoutePositions': { run: (_, broker, request) => commitAtCoordinator(broker, request) },
  'RouteCoordinator/ClearRoutePositions': { run: (_, broker, { name }) => clearAtCoordinator(broker, name) },
  'RouteCoordinator/ReportRoutes': { run: (_, broker, request) => reportRoutes(broker, request) },
}

function routeAction(action: 'pause' | 'resume'): ChangeDescriber<string, unknown> {
  return { requested: (name) => ({ action, type: 'route', name }) }
}

function nameOf({ name }: { readonly name: string }): string {
  return name
}

function emptyResponse(): Record<string, never> {
  return {}
}
