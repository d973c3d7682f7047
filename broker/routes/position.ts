/**
 * A route's position in one partition of its source. Pure.
 *
 * The position is a committed offset of the route's group. The offset's metadata holds the route's id and counters, so the counters are
 * committed atomically with the copies.
 */
import type { StoredRoute } from '../../controller/metadata/routes.ts'
import type { RouteOffset } from '../../protocol/gen/tidemark/v1/route_coordinator.ts'

export interface RouteCounts {
  readonly copied: number
  /** The number of records that did not match the filter. */
  readonly filtered: number
  /** The number of offsets that were deleted from the source before the route read them. */
  readonly lost: number
}

export interface Position extends RouteCounts {
  /** The next offset to read. */
  readonly offset: number
  /** The source's leader epoch when the route reached `offset`, or -1 if the offset was set by a creation or a reset. */
  readonly leaderEpoch: number
  /**
   * For a compacted source, the offset below which the route needs no tombstones: it has read them before a reset, or the records that they
   * delete were already gone when it started. 0 if it is not known.
   */
  readonly settledBelow: number
}

export const NO_COUNTS: RouteCounts = { copied: 0, filtered: 0, lost: 0 }

const METADATA = /^route=(\w+) copied=(\d+) filtered=(\d+) lost=(\d+)(?: settled=(\d+))?$/

export function encodePosition({ routeId }: StoredRoute, position: Position): Omit<RouteOffset, 'partition'> {
  const { offset, leaderEpoch, copied, filtered, lost, settledBelow } = position
  const settled = settledBelow === 0 ? '' : ` settled=${settledBelow}`
  return { offset, leaderEpoch, metadata: `route=${routeId} copied=${copied} filtered=${filtered} lost=${lost}${settled}` }
}

/** Whether a route has committed the offset that has this metadata. */
export function isRouteMetadata(metadata: string): boolean {
  return METADATA.test(metadata)
}

/**
 * Returns the position that a committed offset represents. Without an offset, or with one of a deleted route of the same name, returns the
 * start position. That is 0 in a partition that was added later, and in a recreated source topic.
 */
export function positionOf(
  route: StoredRoute,
  { topicId, partition }: { readonly topicId: string; readonly partition: number },
  stored: Omit<RouteOffset, 'partition'> | undefined,
): Position {
  const [, routeId = route.routeId, copied = 0, filtered = 0, lost = 0, settled = 0] = METADATA.exec(stored?.metadata ?? '') ?? []
  if (stored === undefined || routeId !== route.routeId)
    return { ...NO_COUNTS, offset: (topicId === route.sourceId && route.startOffsets[partition]) || 0, leaderEpoch: -1, settledBelow: 0 }
  const counts = { copied: Number(copied), filtered: Number(filtered), lost: Number(lost) }
  return { ...counts, offset: stored.offset, leaderEpoch: stored.leaderEpoch, settledBelow: Number(settled) }
}
