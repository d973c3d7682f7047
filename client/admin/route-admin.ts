/** Administration of routes, which copy matching records from one topic to another. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { RouteDescription as WireDescription } from '../../protocol/gen/tidemark/v1/routes.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkCall, checkChoice, checkKnown, type KnownOptions } from '../known-options.ts'
import { nameOf, type TopicName } from '../topic.ts'
import type { AdminCall } from './admin-call.ts'
import { change } from './changes.ts'
import { withJson } from '../json-form.ts'
import { checkNames } from '../arguments.ts'

/** The options of `admin.routes.create`. */
export interface CreateRouteOptions extends AdminCall {
  /** The source topic. */
  readonly from: TopicName
  /** The target topic. */
  readonly to: TopicName
  /** Copies only records that match these conditions, such as `value.level=error`. Default: all records are copied. */
  readonly filter?: string | readonly string[]
  /**
   * `latest` copies the records that are produced from now on. `earliest` also copies the existing records. Default: `earliest` between two
   * compacted topics, and otherwise `latest`.
   */
  readonly start?: 'latest' | 'earliest' | undefined
}

/** The options of `admin.routes.update`. */
export interface UpdateRouteOptions extends AdminCall {
  /** Replaces the filter for the records that the route has not read yet. An empty array removes the filter. */
  readonly filter?: string | readonly string[]
  /** Makes the caller the owner, whose permissions the route uses. */
  readonly takeOwnership?: boolean
}

/** The progress of a route, in total or in one partition of its source. */
export interface RouteProgress {
  /** The number of source records that have not been processed yet. Undefined while a leader or the coordinator is unavailable. */
  readonly lag: number | undefined
  /** The number of records that were copied. */
  readonly copied: number
  /** The number of records that did not match the filter. */
  readonly filtered: number
  /** The number of offsets that were deleted from the source, for example by retention, before the route read them. */
  readonly lost: number
  /** The error that blocks copying. Undefined if there is none. */
  readonly error: string | undefined
}

/** The progress of a route in one partition of its source topic. */
export interface RoutePartition extends RouteProgress {
  readonly partition: number
  /** The next offset to read. */
  readonly offset: bigint
}

/** The settings and progress of a route. */
export interface RouteDescription extends RouteProgress {
  readonly name: string
  readonly from: string
  readonly to: string
  readonly filter: readonly string[]
  /** The principal whose permissions the route uses, such as `User:app`. */
  readonly owner: string
  /** `blocked` means that the route or one of its partitions has an `error`. It continues by itself when the cause is removed. */
  readonly state: 'running' | 'paused' | 'blocked'
  readonly partitions: readonly RoutePartition[]
  /** Problems that do not block the route, such as the reasons why a compacted target can differ from its source. */
  readonly warnings: readonly string[]
}

const KNOWN_CREATE: KnownOptions<CreateRouteOptions> = { from: true, to: true, filter: true, start: true, signal: true }
const KNOWN_UPDATE: KnownOptions<UpdateRouteOptions> = { filter: true, takeOwnership: true, signal: true }

/** Administration of routes: `tidemark.admin.routes`. Methods that refer to an existing route throw `UNKNOWN_ROUTE` if there is none. */
export class RouteAdmin {
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /**
   * Creates a route. If an identical route exists, nothing changes and `created` is false, so an application can call this at every
   * startup. Throws `ROUTE_ALREADY_EXISTS` if a different route has this name, or `ROUTE_LOOP` if records could return to the source.
   */
  async create(name: string, options: CreateRouteOptions): Promise<{ readonly created: boolean }> {
    checkNames({ name })
    checkKnown(options, KNOWN_CREATE, 'a route')
    const { from, to, filter, start, signal } = options
    if (start !== undefined) checkChoice(start, ['latest', 'earliest'], 'start')
    if (from === undefined || to === undefined) throw new TidemarkError('USAGE', `route ${name} needs the options from and to`)
    const position = { fromStart: start === 'earliest', fromEnd: start === 'latest' }
    const route = { name, source: nameOf(from), target: nameOf(to), filter: await conditionsOf(filter), ...position }
    const { created } = await change(this.#client, 'createRoute', route, { signal })
    return { created }
  }

  /** Changes the filter or the owner of a route. */
  async update(name: string, options: UpdateRouteOptions): Promise<void> {
    checkNames({ name })
    checkKnown(options, KNOWN_UPDATE, 'a route update')
    const { takeOwnership = false, signal } = options
    const filter = options.filter === undefined ? undefined : { conditions: await conditionsOf(options.filter) }
    await change(this.#client, 'updateRoute', { name, filter, takeOwnership }, { signal })
  }

  /** Lists the routes, sorted by name. */
  async list(options: AdminCall = {}): Promise<RouteDescription[]> {
    checkCall(options, 'routes.list')
    const { routes } = await this.#client.call('listRoutes', { name: '' }, options)
    return routes.map(descriptionOf)
  }

  /** Returns the settings and progress of a route. */
  async describe(name: string, options: AdminCall = {}): Promise<RouteDescription> {
    checkCall(options, 'routes.describe', { name })
    const { routes } = await this.#client.call('listRoutes', { name }, options)
    const found = routes.find((route) => route.name === name)
    if (found === undefined) throw new TidemarkError('UNKNOWN_ROUTE', `no route named ${JSON.stringify(name)}`)
    return descriptionOf(found)
  }

  /** Pauses a route until `resume` is called. It keeps its position. */
  async pause(name: string, options: AdminCall = {}): Promise<void> {
    checkCall(options, 'routes.pause', { name })
    await change(this.#client, 'pauseRoute', { name }, options)
  }

  /** Resumes a paused route. */
  async resume(name: string, options: AdminCall = {}): Promise<void> {
    checkCall(options, 'routes.resume', { name })
    await change(this.#client, 'resumeRoute', { name }, options)
  }

  /** Deletes a route and its position. The copied records remain in the target topic. */
  async delete(name: string, options: AdminCall = {}): Promise<void> {
    checkCall(options, 'routes.delete', { name })
    await change(this.#client, 'deleteRoute', { name }, { ...options, notFound: 'UNKNOWN_ROUTE' })
  }
}

async function conditionsOf(filter: CreateRouteOptions['filter']): Promise<string[]> {
  const { Filter } = await import('../../protocol/records/filter.ts')
  return [...Filter.from(filter).conditions]
}

function descriptionOf(route: WireDescription): RouteDescription {
  const { name, source, target, filter, owner, paused, error, partitions, warnings } = route
  const sum = (field: 'lag' | 'copied' | 'filtered' | 'lost'): number => partitions.reduce((total, one) => total + (one[field] ?? 0), 0)
  const activeState = error === '' ? 'running' : 'blocked'
  return {
    name,
    from: source,
    to: target,
    filter,
    owner,
    state: paused ? 'paused' : activeState,
    error: error || undefined,
    lag: partitions.length > 0 && partitions.every(({ lag }) => lag !== undefined) ? sum('lag') : undefined,
    copied: sum('copied'),
    filtered: sum('filtered'),
    lost: sum('lost'),
    partitions: partitions.map((one) => withJson({ ...one, offset: BigInt(one.offset), lag: one.lag, error: one.error || undefined })),
    warnings,
  }
}
