/** The state and totals of a route, derived from its description. */
import type { RouteDescription } from '../../protocol/gen/tidemark/v1/routes.ts'
import { numberOf } from '../parts/format.ts'
import type { Json } from './call.ts'

/** A route between two topics. `Route` in `parts/route.ts` is a page address of the console. */
export type TopicRoute = Json<RouteDescription>

export function stateOf({ paused, error }: TopicRoute): 'running' | 'paused' | 'blocked' {
  if (paused) return 'paused'
  return error === '' ? 'running' : 'blocked'
}

export function totalOf({ partitions }: TopicRoute, field: 'lag' | 'copied' | 'filtered' | 'lost'): number {
  return partitions.reduce((sum, partition) => sum + numberOf(partition[field] ?? 0), 0)
}

/** The route's lag in records, or undefined if the lag of a partition is unknown. */
export function lagOf(route: TopicRoute): number | undefined {
  return route.partitions.length > 0 && route.partitions.every(({ lag }) => lag !== undefined) ? totalOf(route, 'lag') : undefined
}
