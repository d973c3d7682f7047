/** Route administration: create, update, pause, resume and delete. `../copier.ts` copies the records. */
import { isDeepStrictEqual } from 'node:util'
import { checkNewRoute, describeHop, type StoredRoute } from '../../../controller/metadata/routes.ts'
import { enableFeature } from '../../../controller/requests/enable-feature.ts'
import type { CreateRouteRequest, CreateRouteResponse, UpdateRouteRequest } from '../../../protocol/gen/tidemark/v1/routes.ts'
import type { Hop } from '../../../protocol/jobs/route-paths.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { Filter, hasComparison } from '../../../protocol/records/filter.ts'
import { isInternalTopic } from '../../../protocol/naming/internal-topics.ts'
import { validateGroupId, validateTopicName } from '../../../protocol/naming/names.ts'
import { type Access, authorize } from '../../access/access.ts'
import { ownerOf } from '../../access/owner-access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { checkIndirect } from '../../access/topic-visibility.ts'
import { groupConfigOf, setPaused } from '../../groups/group-config.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { retryOnConflict } from '../../membership/retry-on-conflict.ts'
import { lookUpPositions } from '../../records/log-positions.ts'
import { TopicWriter } from '../../records/topic-writer.ts'
import { checkGroupUnused, type GroupNameDeps } from '../group-names.ts'
import { mayDescribe, routePermissions } from '../permissions.ts'
import { clearPositions } from '../position-store.ts'
import { tablesOf, twinsOf } from '../table-rules.ts'
import { awaitApplied, type ReportDeps } from './reports.ts'

export type RouteOperationDeps = ReportDeps & GroupNameDeps

type Named = Pick<StoredRoute, 'name'>

const ROUTE_ID_BYTES = 8

/** Creates a route, and resolves when it is durable. Succeeds if an identical route exists. */
export async function createRoute(
  context: RequestContext,
  broker: RouteOperationDeps,
  request: CreateRouteRequest,
): Promise<CreateRouteResponse> {
  const { name, source, target, filter, fromStart, fromEnd } = request
  const { access } = context
  broker.checkServing()
  authorize(access, routePermissions(request))
  validateGroupId(name)
  for (const topic of [source, target]) {
    validateTopicName(topic)
    if (isInternalTopic(topic)) throw invalidRequest(`cannot create a route from or to the internal topic ${topic}`)
  }
  Filter.from(filter)
  if (fromStart && fromEnd) throw invalidRequest('from_start and from_end cannot be combined')
  const created = await retryOnConflict(async () => {
    await broker.catchUp.requireSync()
    const { image } = broker.view
    const existing = image.routes.get(name)
    if (existing !== undefined) {
      await checkIdentical(context, broker, existing, request)
      return false
    }
    // The controller repeats this check atomically. Its error would name routes that the caller may not describe.
    checkNewRoute(image, request, (hop) => (isVisible(access, broker, hop) ? describeHop(hop) : 'a route that you may not describe'))
    const logs = await sourceLogsOf(context, broker, source)
    if (hasComparison(filter)) await enableFeature(broker, 'comparisons', context.signal)
    await claimName(broker, name)
    // Like a producer, the route creates its target if `auto_create_topics` allows it.
    await TopicWriter.open(context, broker, target, () => Promise.resolve([]))
    const start = startOf(logs, fromStart || (!fromEnd && tablesOf(broker.view.image, request) !== undefined))
    const routeId = broker.runtime.random.bytes(ROUTE_ID_BYTES).toString('hex')
    const after = { name, routeId, source, target, filter, ...start, ...ownerOf(context) }
    if (request.paused === true) await setPaused(broker, name, true)
    await broker.controller.send('alterRoute', { name, before: undefined, after }, context).catch(recheckLoop)
    return true
  })
  await awaitApplied(broker, name)
  return { created }
}

/** Throws unless the existing route does what the request asks for. */
async function checkIdentical(
  context: RequestContext,
  broker: RouteOperationDeps,
  existing: StoredRoute,
  { name, source, target, filter, fromStart }: CreateRouteRequest,
): Promise<void> {
  if (existing.source !== source || existing.target !== target || !isDeepStrictEqual(existing.filter, filter))
    throw invalidRequest(`route ${name} already exists with different settings`, 'ROUTE_ALREADY_EXISTS')
  if (!fromStart || existing.isPartial !== true || broker.view.image.topics.get(source)?.topicId !== existing.sourceId) return
  // A changed filter makes a route partial too, so compare its start with the records that the source still has.
  const { ranges } = await sourceLogsOf(context, broker, source)
  if (ranges.some(({ logStartOffset }, partition) => logStartOffset < (existing.startOffsets[partition] ?? 0)))
    throw invalidRequest(
      `route ${name} already exists, and has skipped the records that ${source} had at its creation: to copy them, pause the route and reset its group`,
      'ROUTE_ALREADY_EXISTS',
    )
}

/** Turns a loop that a concurrent request has caused into a conflict, so that the next attempt reports it with the caller's permissions. */
function recheckLoop(error: unknown): never {
  if (TidemarkError.from(error).code !== 'ROUTE_LOOP') throw error
  throw invalidRequest('a concurrent request has created a route', 'INVALID_UPDATE_VERSION')
}

function isVisible(access: Access, { view }: RouteOperationDeps, { from, to, route: name }: Hop): boolean {
  const route = name === undefined ? undefined : view.image.routes.get(name)
  return route === undefined ? [from, to].every((topic) => access.allows('describe', 'topic', topic)) : mayDescribe(access, route)
}

interface SourceLogs extends Pick<StoredRoute, 'sourceId'> {
  readonly ranges: readonly { readonly logStartOffset: number; readonly stableOffset: number }[]
}

async function sourceLogsOf(context: RequestContext, broker: RouteOperationDeps, topic: string): Promise<SourceLogs> {
  return broker.router.retry(context, broker.router.failoverMs, async () => {
    const source = broker.view.image.topics.get(topic)
    if (source === undefined) throw invalidRequest(`no topic named ${JSON.stringify(topic)}`, 'UNKNOWN_TOPIC')
    const logs = await lookUpPositions(
      broker,
      source.partitions.map((_, partition) => ({ topic, partition, target: { kind: 'latest' } })),
    )
    const ranges = logs.map((log) => {
      if (TidemarkError.is(log)) throw log
      return log
    })
    return { sourceId: source.topicId, ranges }
  })
}

/** The offsets at which a new route starts. */
function startOf({ sourceId, ranges }: SourceLogs, fromStart: boolean): Pick<StoredRoute, 'sourceId' | 'startOffsets' | 'isPartial'> {
  const startOffsets = ranges.map((log) => (fromStart ? log.logStartOffset : log.stableOffset))
  const skipsRecords = !fromStart && ranges.some((log) => log.stableOffset > log.logStartOffset)
  return { sourceId, startOffsets, ...(skipsRecords && { isPartial: true }) }
}

/** Throws if a queue or a consumer group has the name. Removes what an earlier route with the name has left behind. */
async function claimName(broker: RouteOperationDeps, name: string): Promise<void> {
  await broker.groups.topic.ensure()
  await checkGroupUnused(broker, 'route', name)
  const { image } = broker.view
  if (groupConfigOf(image, name).paused && !image.routes.has(name)) await setPaused(broker, name, false)
}

export async function updateRoute(context: RequestContext, broker: RouteOperationDeps, request: UpdateRouteRequest): Promise<void> {
  const { name, filter, takeOwnership } = request
  await retryOnConflict(async () => {
    const before = await authorizedRoute(context, broker, name, 'copy')
    Filter.from(filter?.conditions)
    const isNewFilter = filter !== undefined && !isDeepStrictEqual(filter.conditions, before.filter)
    const after = {
      ...before,
      ...(isNewFilter && { filter: filter.conditions, isPartial: true }),
      ...(takeOwnership && ownerOf(context)),
    }
    if (hasComparison(after.filter)) await enableFeature(broker, 'comparisons', context.signal)
    await broker.controller.send('alterRoute', { name, before, after }, context)
  })
  await awaitApplied(broker, name)
}

export async function pauseRoute(context: RequestContext, broker: RouteOperationDeps, { name }: Named): Promise<void> {
  await authorizedRoute(context, broker, name, 'stop')
  await setPaused(broker, name, true)
  await awaitApplied(broker, name)
}

export async function resumeRoute(context: RequestContext, broker: RouteOperationDeps, { name }: Named): Promise<void> {
  await authorizedRoute(context, broker, name, 'copy')
  await setPaused(broker, name, false)
}

export async function deleteRoute(context: RequestContext, broker: RouteOperationDeps, { name }: Named): Promise<void> {
  await retryOnConflict(async () => {
    const before = await authorizedRoute(context, broker, name, 'stop')
    // The warning about two routes ends with this one, but its copies stay in the target.
    for (const twin of twinsOf(broker.view.image, before).filter(({ isPartial }) => !isPartial))
      await broker.controller.send('alterRoute', { name: twin.name, before: twin, after: { ...twin, isPartial: true } }, context)
    await broker.controller.send('alterRoute', { name, before, after: undefined }, context)
  })
  await awaitApplied(broker, name)
  try {
    await clearPositions(broker, name)
    if (groupConfigOf(broker.view.image, name).paused) await setPaused(broker, name, false)
  } catch (error) {
    // The route is deleted. Its offsets expire like those of any unused group, and a new route with the name removes them.
    broker.runtime.log.warn('route.group-not-deleted', { route: name, error: TidemarkError.from(error).message })
  }
}

/** Returns the route if the caller may change it. A change that makes it `copy` records also requires `write` on the target. */
async function authorizedRoute(
  { access }: RequestContext,
  broker: RouteOperationDeps,
  name: string,
  effect: 'copy' | 'stop',
): Promise<StoredRoute> {
  broker.checkServing()
  access.check('read', 'group', name)
  await broker.catchUp.requireSync()
  const route = broker.view.image.routes.get(name)
  if (route === undefined) throw unknownRoute(name)
  checkIndirect(access, 'read', route.source, topicAlias('source', name))
  if (effect === 'copy') checkIndirect(access, 'write', route.target, topicAlias('target', name))
  return route
}

export function topicAlias(side: 'source' | 'target', name: string): string {
  return `the ${side} of route ${JSON.stringify(name)}`
}

export function unknownRoute(name: string): TidemarkError {
  return invalidRequest(`no route named ${JSON.stringify(name.slice(0, 300))}`, 'UNKNOWN_ROUTE')
}
