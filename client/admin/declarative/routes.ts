/** Reads and plans the `routes` section. */
import { validateGroupId } from '../../../protocol/naming/names.ts'
import { findPath, routesByTarget } from '../../../protocol/jobs/route-paths.ts'
import { change } from '../changes.ts'
import { RouteAdmin, type RouteDescription } from '../route-admin.ts'
import { PushAdmin } from '../webhook-admin.ts'
import type { Field } from './field.ts'
import { difference, filterDifference, pausedDifference, type Planner, type Stage, type Step } from './planner.ts'

export interface DesiredRoute {
  readonly field: Field
  readonly name: string
  readonly from: string
  readonly to: string
  readonly filter: readonly string[] | undefined
  readonly start: 'latest' | 'earliest' | undefined
  readonly paused: boolean | undefined
}

const SYNONYMS = { source: 'from', target: 'to', fromStart: 'start' }

export function readRoutes(section: Field, webhooks: Field): DesiredRoute[] {
  return section.entries().flatMap(([name, field]) => {
    field.name(name, validateGroupId)
    if (webhooks.get(name).isSet) field.fail('a webhook has the same name; routes and webhooks share the names of groups')
    if (!field.hasFields(['from', 'to', 'filter', 'start', 'paused'], SYNONYMS)) return []
    const [from, to] = ['from', 'to'].map((key) => field.get(key).required().topic())
    const settings = {
      filter: field.get('filter').filter(),
      start: field.get('start').choice(['latest', 'earliest']),
      paused: field.get('paused').boolean(),
    }
    return from === undefined || to === undefined ? [] : [{ field, name, from, to, ...settings }]
  })
}

export async function planRoutes(planner: Planner, desired: readonly DesiredRoute[]): Promise<Stage[]> {
  if (desired.length === 0) return []
  const { client, call } = planner
  const current = new Map((await new RouteAdmin(client).list(call)).map((route) => [route.name, route]))
  const added = desired.filter(({ name }) => !current.has(name))
  const webhooks = new Set(added.length === 0 ? [] : (await new PushAdmin(client).list(call)).map(({ name }) => name))
  const linked = routesByTarget(Array.from(current.values(), ({ name, from, to }) => ({ name, source: from, target: to })))
  for (const route of added) {
    const { field, name, from, to } = route
    for (const key of ['from', 'to'] as const) planner.requireTopic(field.get(key), route[key])
    if (webhooks.has(name)) field.fail('a webhook in the cluster has the same name')
    if (findPath(linked, to, from) === undefined) linked.set(to, [...(linked.get(to) ?? []), { name, source: from, target: to }])
    else field.get('to').fail(`the route would close a loop: records of ${to} already reach ${from}`)
  }
  return [desired.flatMap((route) => stepOf(planner, route, current.get(route.name)) ?? [])]
}

function stepOf(planner: Planner, desired: DesiredRoute, current: RouteDescription | undefined): Step | undefined {
  const { client, call } = planner
  const { field, name, from, to, filter = [], start, paused } = desired
  for (const key of ['from', 'to'] as const) {
    if (current === undefined || current[key] === desired[key]) continue
    field.get(key).fail(`the route copies ${key} ${current[key]}, which cannot be changed: use a new name, or delete the route first`)
  }
  const isPruned = current !== undefined && planner.prunesFilter('route', name, current.filter, desired.filter)
  const warnings = isPruned ? [planner.requireConfirmation(field, `copies every new record of ${from} to ${to} and its consumers`)] : []
  for (const warning of current?.warnings ?? []) planner.warn(field, warning)
  planner.listPause('route', name, current?.state === 'paused', paused)
  const filtering = filterDifference(current?.filter, isPruned ? [] : desired.filter)
  const pausing = pausedDifference(current && { paused: current.state === 'paused' }, paused)
  const created = [
    ...difference('from', undefined, from),
    ...difference('to', undefined, to),
    ...difference('start', undefined, desired.start),
  ]
  const fields = [...(current === undefined ? created : []), ...filtering, ...pausing]
  if (fields.length === 0) return undefined
  const admin = new RouteAdmin(client)
  const creation = {
    name,
    source: from,
    target: to,
    filter: [...filter],
    fromStart: start === 'earliest',
    fromEnd: start === 'latest',
    paused,
  }
  return {
    changes: [{ action: current ? 'update' : 'create', kind: 'route', name, fields, warnings }],
    async run() {
      if (current === undefined) await change(client, 'createRoute', creation, call)
      if (pausing.length > 0 && paused === true) await admin.pause(name, call)
      if (current !== undefined && filtering.length > 0) await admin.update(name, { filter, ...call })
      if (pausing.length > 0 && paused === false) await admin.resume(name, call)
    },
  }
}
