/** Route definitions in the cluster metadata. Pure. */
import { type MetadataRecord, StoredRoute } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { findPath, type Hop } from '../../protocol/jobs/route-paths.ts'
import type { RequestOf } from '../requests/requests.ts'
import { linksByTarget } from './dead-letter-targets.ts'
import type { Decision } from './decision.ts'
import type { MetadataImage } from './image.ts'
import { checkResourceName, isApplied, refusal, sortedByName } from './named-resources.ts'

export type { StoredRoute } from '../../protocol/gen/tidemark/v1/metadata.ts'

/** Maximum number of routes. Each can have a transaction in progress on every node. */
export const ROUTES_MAX = 1000

/** Creates, updates or deletes a route. Throws `INVALID_UPDATE_VERSION` if its current state is not `before`. */
export function alterRoute(image: MetadataImage, request: RequestOf<'alterRoute'>): Decision<Record<string, never>> {
  const { name, before, after } = request
  if (isApplied('route', StoredRoute, image.routes, request)) return { records: [], response: {} }
  if (before === undefined && after !== undefined) checkNewRoute(image, after)
  return { records: [routeRecord(name, after)], response: {} }
}

/** Throws if the route cannot be added. A `ROUTE_LOOP` error describes each hop of the cycle with `describe`. */
export function checkNewRoute(
  image: MetadataImage,
  { name, source, target }: Pick<StoredRoute, 'name' | 'source' | 'target'>,
  describe: (hop: Hop) => string = describeHop,
): void {
  const { routes } = image
  checkResourceName(image, 'route', name)
  if (routes.size >= ROUTES_MAX) throw refusal('LIMIT_EXCEEDED', `the cluster has reached its limit of ${ROUTES_MAX} routes`)
  const path = findPath(linksByTarget(image), target, source)
  if (path === undefined) return
  const cycle = [describeHop({ from: source, to: target, route: name }), ...path.map(describe)]
  throw refusal('ROUTE_LOOP', `route ${name} would close a loop: ${cycle.join(', ')}`)
}

export function describeHop({ from, to, route }: Hop): string {
  return `${route === undefined ? 'dead letters' : `route ${route}`} (${from} -> ${to})`
}

export function routeRecord(name: string, route: StoredRoute | undefined): MetadataRecord {
  return { record: { $case: 'route', value: { name, route } } }
}

/** Returns all routes as snapshot records, sorted by name. */
export function routeRecords(routes: MetadataImage['routes']): MetadataRecord[] {
  return sortedByName(routes).map(([name, route]) => routeRecord(name, route))
}
