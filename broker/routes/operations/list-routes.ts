/** Lists routes with their positions, lag and errors. */
import type { StoredRoute } from '../../../controller/metadata/routes.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { RouteOffset } from '../../../protocol/gen/tidemark/v1/route_coordinator.ts'
import type { ListRoutesRequest, ListRoutesResponse, RoutePartition } from '../../../protocol/gen/tidemark/v1/routes.ts'
import { countOffsets } from '../../../protocol/records/offset-gaps.ts'
import type { Access } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { checkIndirect } from '../../access/topic-visibility.ts'
import { groupConfigOf } from '../../groups/group-config.ts'
import type { LogPosition } from '../../records/log-position.ts'
import { lookUpPositions } from '../../records/log-positions.ts'
import { blockedReason, mayDescribe } from '../permissions.ts'
import { type Position, positionOf } from '../position.ts'
import { tableWarnings } from '../table-rules.ts'
import { collectReports, type ReportDeps } from './reports.ts'
import { topicAlias, unknownRoute } from './routes.ts'

interface PartitionPosition {
  readonly route: StoredRoute
  readonly partition: number
  readonly position: Position
}

/** Returns the route `name` or, if `name` is empty, all routes that the caller may describe, sorted by name. */
export async function listRoutes({ access }: RequestContext, broker: ReportDeps, { name }: ListRoutesRequest): Promise<ListRoutesResponse> {
  broker.checkServing()
  if (name !== '') access.check('describe', 'group', name)
  await broker.catchUp.sync()
  const routes = select(access, broker, name)
  if (routes.length === 0) return { routes: [] }
  const reports = await collectReports(broker, name)
  const offsets = new Map(reports.flatMap(({ coordinated }) => coordinated.map((one) => [one.name, one.offsets] as const)))
  const errors = new Map(reports.flatMap((report) => report.errors.map((one) => [`${one.partition} ${one.name}`, one.message] as const)))
  const positions = routes.flatMap((route) => positionsOf(broker, route, offsets.get(route.name)))
  const logs = await lookUpPositions(
    broker,
    positions.map(({ route, partition, position: { offset } }) => ({ topic: route.source, partition, target: { kind: 'offset', offset } })),
  )
  const byRoute = Map.groupBy(positions.entries(), ([, { route }]) => route)
  const { image } = broker.view
  const described = routes.map((route) => {
    const { source, target, filter, owner } = route
    const partitions = (byRoute.get(route) ?? []).map(([at, { partition, position }]) => ({
      ...progressOf(position, logs[at]),
      partition,
      error: errors.get(`${partition} ${route.name}`) ?? '',
    }))
    const unavailable = offsets.has(route.name) ? '' : `the coordinator of group ${route.name} is unavailable`
    const error = blockedReason(broker.guard, image, route) ?? partitions.find((one) => one.error !== '')?.error ?? unavailable
    const lost = partitions.reduce((sum, partition) => sum + partition.lost, 0)
    const warnings = tableWarnings(image, route, lost)
    const { paused } = groupConfigOf(image, route.name)
    return { name: route.name, source, target, filter, owner, paused, error, partitions, warnings }
  })
  return { routes: described }
}

function select(access: Access, { view: { image } }: ReportDeps, name: string): StoredRoute[] {
  if (name === '')
    return [...image.routes.values()].filter((route) => mayDescribe(access, route)).sort((a, b) => (a.name < b.name ? -1 : 1))
  const route = image.routes.get(name)
  if (route === undefined) throw unknownRoute(name)
  for (const side of ['source', 'target'] as const) checkIndirect(access, 'describe', route[side], topicAlias(side, name))
  return [route]
}

function positionsOf({ view }: ReportDeps, route: StoredRoute, offsets: readonly RouteOffset[] | undefined): PartitionPosition[] {
  const source = view.image.topics.get(route.source)
  if (source === undefined || offsets === undefined) return []
  const stored = new Map(offsets.map((offset) => [offset.partition, offset]))
  const { topicId, partitions } = source
  return partitions.map((_, partition) => ({
    route,
    partition,
    position: positionOf(route, { topicId, partition }, stored.get(partition)),
  }))
}

function progressOf(position: Position, log: LogPosition | TidemarkError | undefined): Omit<RoutePartition, 'partition' | 'error'> {
  const { offset, copied, filtered, lost } = position
  if (log === undefined || TidemarkError.is(log)) return { offset, lag: undefined, copied, filtered, lost }
  // A paused or blocked route has not counted the records that were deleted since it stopped.
  const from = Math.max(offset, log.logStartOffset)
  const lag = log.recordCount ?? countOffsets(log.gaps, from, log.stableOffset)
  return { offset, lag, copied, filtered, lost: lost + countOffsets(log.gaps, offset, from) }
}
