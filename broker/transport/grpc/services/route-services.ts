/** The `Routes` service for clients, and the `RouteCoordinator` service, which only other nodes call. */
import type { RouteCoordinatorServer } from '../../../../protocol/gen/tidemark/v1/route_coordinator.ts'
import type { RoutesServer } from '../../../../protocol/gen/tidemark/v1/routes.ts'
import { audited, type ChangeDescriber } from '../../../access/audit/audited.ts'
import type { Broker } from '../../../broker.ts'
import { listRoutes } from '../../../routes/operations/list-routes.ts'
import { reportRoutes } from '../../../routes/operations/reports.ts'
import { createRoute, deleteRoute, pauseRoute, resumeRoute, updateRoute } from '../../../routes/operations/routes.ts'
import { clearAtCoordinator, commitAtCoordinator } from '../../../routes/position-store.ts'
import { handlersFor, same, unary } from '../calls.ts'

export function createRoutesService(broker: Broker): RoutesServer {
  const handle = handlersFor(broker)
  return {
    createRoute: handle(same, createRoute, (created) => ({ created })),
    updateRoute: handle(same, updateRoute, emptyResponse),
    listRoutes: handle(nameOf, listRoutes, (routes) => ({ routes })),
    pauseRoute: handle(nameOf, audited(pauseRoute, routeAction('pause')), emptyResponse),
    resumeRoute: handle(nameOf, audited(resumeRoute, routeAction('resume')), emptyResponse),
    deleteRoute: handle(nameOf, deleteRoute, emptyResponse),
  }
}

export function createRouteCoordinatorService(broker: Broker): RouteCoordinatorServer {
  return {
    commitRoutePositions: unary((request) => commitAtCoordinator(broker, request).then(emptyResponse)),
    clearRoutePositions: unary(({ name }) => clearAtCoordinator(broker, name)),
    reportRoutes: unary((request) => reportRoutes(broker, request)),
  }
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
