/** Finds the paths that records take between topics, through routes and as dead letters. */
import { deadLetterSources } from './dead-letters.ts'

export interface RouteEnds {
  /** Absent if the topics are linked by `jobs.dead.letter.topic`. */
  readonly name?: string
  readonly source: string
  readonly target: string
}

/** A path that records take between two topics. Without a route, `to` is a dead-letter topic of `from`. */
export interface Hop {
  readonly from: string
  readonly to: string
  readonly route?: string | undefined
}

/** Indexes routes by their target topic, for `findPath`. */
export function routesByTarget(routes: Iterable<RouteEnds>): Map<string, RouteEnds[]> {
  return Map.groupBy(routes, ({ target }) => target)
}

/** Returns the shortest path from one topic to another, if any. Searches backwards, because a dead-letter topic names its source. */
export function findPath(byTarget: ReadonlyMap<string, readonly RouteEnds[]>, start: string, end: string): Hop[] | undefined {
  const nextHops = new Map<string, Hop | undefined>([[end, undefined]])
  for (const to of nextHops.keys()) {
    const routed = (byTarget.get(to) ?? []).map(({ name, source }) => ({ from: source, to, route: name }))
    for (const hop of [...routed, ...deadLetterSources(to).map((from) => ({ from, to }))])
      if (!nextHops.has(hop.from)) nextHops.set(hop.from, hop)
  }
  if (!nextHops.has(start)) return undefined
  const path: Hop[] = []
  for (let hop = nextHops.get(start); hop !== undefined; hop = nextHops.get(hop.to)) path.push(hop)
  return path
}
