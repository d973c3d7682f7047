/** The route services for clients and other nodes, each loaded on its first call. */
import type { LazyService } from './lazy-service.ts'

export const ROUTES: LazyService = {
  name: 'tidemark.v1.Routes',
  calls: ['CreateRoute', 'UpdateRoute', 'ListRoutes', 'PauseRoute', 'ResumeRoute', 'DeleteRoute'],
  async load(broker) {
    const [{ RoutesService }, { createRoutesService }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/routes.ts'),
      import('./route-services.ts'),
      broker.lazyGroups.load(),
    ])
    return { definition: RoutesService, implementation: createRoutesService(broker) }
  },
}

export const ROUTE_COORDINATOR: LazyService = {
  name: 'tidemark.v1.RouteCoordinator',
  calls: ['CommitRoutePositions', 'ClearRoutePositions', 'ReportRoutes'],
  async load(broker) {
    const [{ RouteCoordinatorService }, { createRouteCoordinatorService }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/route_coordinator.ts'),
      import('./route-services.ts'),
      broker.lazyGroups.load(),
    ])
    return { definition: RouteCoordinatorService, implementation: createRouteCoordinatorService(broker) }
  },
}
