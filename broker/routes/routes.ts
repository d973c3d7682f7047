/** Runs the routes of a node. Each node copies the source partitions that it leads, so copying moves with leadership. */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import type { StoredRoute } from '../../controller/metadata/routes.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { RoutePartitionError } from '../../protocol/gen/tidemark/v1/route_coordinator.ts'
import { waitAtMost } from '../../protocol/retry.ts'
import { groupConfigOf } from '../groups/group-config.ts'
import { Copier } from './copier.ts'
import { blockedReason } from './permissions.ts'
import { NO_COUNTS, type RouteCounts } from './position.ts'
import type { RouteServices } from './services.ts'
import { tableHazards } from './table-rules.ts'

/** This node's part of a route. The counts are those since the node started. */
export interface RouteStatus extends RouteCounts {
  readonly route: StoredRoute
  /** The error that blocks the route or one of the partitions that this node leads. Undefined while the route is paused. */
  readonly error: string | undefined
  /** When this node last found that records were lost (monotonic). */
  readonly lostAtMs: number
  /** Why a table of the target can differ from that of the source, if there is a reason. */
  readonly tableHazard: string | undefined
}

type Totals = RouteCounts & Pick<RouteStatus, 'lostAtMs'>

const NO_TOTALS: Totals = { ...NO_COUNTS, lostAtMs: Number.NEGATIVE_INFINITY }

export class Routes {
  readonly #broker: RouteServices
  /** The running copiers, by route name. */
  readonly #copiers = new Map<string, Copier>()
  /** Stopped copiers whose last transaction has not ended yet. */
  readonly #stopping = new Set<Copier>()
  /** The totals of each route, by name. They outlive a copier, which an update, a pause or a leader change ends. */
  readonly #totals = new Map<string, Totals>()
  /** The errors of the routes that this node could not start. */
  readonly #startErrors = new WeakMap<StoredRoute, string>()
  readonly #unsubscribe: () => void

  constructor(broker: RouteServices) {
    this.#broker = broker
    let { routes } = broker.view.image
    this.#unsubscribe = broker.view.subscribe(
      (image, { changedTopics, removedTopics, changedGroups, changedAccess, isArchiveProgress }) => {
        const changeCount = changedTopics.length + removedTopics.length + changedGroups.length + changedAccess.length
        if (isArchiveProgress || (image.routes === routes && changeCount === 0)) return
        routes = image.routes
        this.#reconcile(image)
      },
    )
  }

  start(): void {
    this.#reconcile(this.#broker.view.image)
  }

  get statuses(): RouteStatus[] {
    const { guard, view } = this.#broker
    return [...view.image.routes.values()].map((route) => {
      const { name } = route
      const error =
        blockedReason(guard, view.image, route) ?? this.#startErrors.get(route) ?? this.#copiers.get(name)?.errors.blocked[0]?.message
      const [tableHazard] = tableHazards(view.image, route)
      const { paused } = groupConfigOf(view.image, name)
      return { ...(this.#totals.get(name) ?? NO_TOTALS), route, tableHazard, error: paused ? undefined : error }
    })
  }

  errorsOf(name: string): RoutePartitionError[] {
    return this.#copiers.get(name)?.errors.blocked.map((error) => ({ name, ...error })) ?? []
  }

  /** Resolves when the stopped copiers of the route, or of all routes, have ended their transactions, or after `maxMs`. */
  awaitStopped(maxMs: number, name?: string): Promise<void> {
    const stopping = [...this.#stopping].filter(({ route }) => name === undefined || route.name === name)
    return waitAtMost(this.#broker.runtime.timers, maxMs, Promise.all(stopping.map(({ finished }) => finished)))
  }

  /** Graceful shutdown: ends the open transactions, which would otherwise block the consumers of the targets until they time out. */
  finish(graceMs: number): Promise<void> {
    this.close()
    return this.awaitStopped(graceMs)
  }

  close(): void {
    this.#unsubscribe()
    for (const copier of this.#copiers.values()) this.#stop(copier)
  }

  #reconcile(image: MetadataImage): void {
    const { nodeId } = this.#broker.config
    const isWanted = ({ name, source }: StoredRoute): boolean =>
      !groupConfigOf(image, name).paused && image.topics.get(source)?.partitions.some(({ leader }) => leader === nodeId) === true
    for (const name of this.#totals.keys()) if (!image.routes.has(name)) this.#totals.delete(name)
    for (const [name, copier] of this.#copiers) {
      if (image.routes.get(name) === copier.route && isWanted(copier.route)) copier.wake()
      else this.#stop(copier)
    }
    for (const route of image.routes.values()) if (!this.#copiers.has(route.name) && isWanted(route)) this.#start(route)
  }

  #start(route: StoredRoute): void {
    try {
      this.#copiers.set(route.name, new Copier(this.#broker, route, (counts) => this.#count(route.name, counts)))
    } catch (error) {
      // A newer version may have accepted a filter that this version cannot parse.
      this.#startErrors.set(route, `node ${this.#broker.config.nodeId} cannot start it: ${TidemarkError.from(error).message}`)
      this.#broker.runtime.log.error('route.not-started', { route: route.name, error: TidemarkError.from(error) })
    }
  }

  #stop(copier: Copier): void {
    this.#copiers.delete(copier.route.name)
    this.#stopping.add(copier)
    copier.stop()
    void copier.finished.then(() => this.#stopping.delete(copier))
  }

  #count(name: string, { copied, filtered, lost }: RouteCounts): void {
    const totals = this.#totals.get(name) ?? NO_TOTALS
    const lostAtMs = lost > 0 ? this.#broker.runtime.clock.monotonic() : totals.lostAtMs
    this.#totals.set(name, { copied: totals.copied + copied, filtered: totals.filtered + filtered, lost: totals.lost + lost, lostAtMs })
  }
}
