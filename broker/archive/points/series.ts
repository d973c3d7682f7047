/** The series of a cluster's restore points: which exist, and which are kept. A point's key has all that these decisions need. */
import { type PointName, parsePointKey, pointFolder } from '../layout.ts'
import type { ObjectStore } from '../store/object-store.ts'

/** This many of the newest points, and of the newest requested points, are not thinned. */
const RECENT_MAX = 24
const REQUESTED_MAX = 100

/** Older points are thinned to one per interval of at most this fraction of their age, and of `archive.kept`. */
const AGE_FRACTION = 1 / 4
const KEPT_FRACTION = 1 / 32

/** The points in the store, oldest first. */
export async function listPoints(store: ObjectStore, clusterId: string, signal: AbortSignal): Promise<PointName[]> {
  const points = await Array.fromAsync(store.list(pointFolder(clusterId), signal), ({ key }) => parsePointKey(key))
  return points.filter((point) => point !== undefined).sort((a, b) => a.number - b.number)
}

/**
 * Returns the points to delete. A point is the cluster's last known state until its successor, so it expires `keptMs` after that one. The
 * newest point therefore never expires.
 */
export function expiredPoints(points: readonly PointName[], nowMs: number, keptMs: number): PointName[] {
  const exempt = new Set([...points.slice(-RECENT_MAX), ...points.filter(({ isRequested }) => isRequested).slice(-REQUESTED_MAX)])
  return points.filter((point, at) => {
    const next = points[at + 1]
    if (next === undefined) return false
    if (keptMs === 0 || nowMs - next.timeMs >= keptMs) return true
    // Intervals of a power of two nest, so the last point of an interval is also the last one of its part of a longer interval.
    const intervalMs = 2 ** Math.floor(Math.log2(Math.max(1, Math.min((nowMs - point.timeMs) * AGE_FRACTION, keptMs * KEPT_FRACTION))))
    return !exempt.has(point) && Math.floor(point.timeMs / intervalMs) === Math.floor(next.timeMs / intervalMs)
  })
}

/**
 * Given the numbers of a partition's point manifests, ordered by leader epoch and then by number, returns those that must stay. A point
 * uses the last manifest at or before its own number. A manifest after the newest point may belong to one that is not finished yet, so an
 * outdated list of points is safe.
 *
 * An earlier epoch has a higher number if the cluster stopped during an attempt while a clock was ahead. The last manifest in each of the
 * two orders then stays, because the names do not show whether that attempt has finished.
 */
export function manifestsInUse(numbers: readonly number[], points: readonly PointName[]): Set<number> {
  const sorted = numbers.toSorted((a, b) => a - b)
  const newest = points.at(-1)?.number ?? -1
  const used = [sorted, numbers].flatMap((order) => points.flatMap((point) => order.findLast((number) => number <= point.number) ?? []))
  return new Set([...used, ...sorted.filter((number) => number > newest)])
}
