/**
 * The reference model of routes. It derives what a route must write from the history of its source, and compares that with the history of
 * its target. Every hop is checked, so the checks of a chain add up to an end-to-end check.
 */
import { isDeepStrictEqual } from 'node:util'
import type { Entry, Offsets, Outcome, Phase, RouteOutcome, RouteSample, TopicOutcome } from './outcome.ts'
import { expiredMs, keyConditions, matches, splitKeys, supersededMs, tableOf } from './reference.ts'
import { describeEntry, differences, type Verdict } from './verdict.ts'

export const ORIGIN = 'tidemark-route-origin'

/** What a route writes for one source record. */
type Action = 'value' | 'tombstone' | 'nothing'

export function checkRoutes(outcome: Outcome, verdict: Verdict): void {
  for (const routes of Map.groupBy(outcome.routes, ({ from, to }) => `${from} ${to}`).values()) {
    const hop = new Hop(outcome, routes, verdict)
    verdict.compare('copies', () => hop.checkCopies())
    for (const route of routes) {
      hop.checkReports(route)
      verdict.compare('route tables', () => hop.checkTable(route))
    }
  }
}

/** Whether a health warning says that the topic's writers use different partitioners. */
export function hasPartitionerWarning({ healthWarnings }: Outcome, topic: string): boolean {
  return [...healthWarnings].some((message) => message.includes(topic) && message.includes('partitioner'))
}

/** The routes from one topic to another. There is usually one; the copies of two cannot be told apart. */
class Hop {
  readonly #outcome: Outcome
  readonly #routes: readonly RouteOutcome[]
  readonly #verdict: Verdict
  readonly #source: TopicOutcome
  readonly #target: TopicOutcome
  readonly #name: string
  readonly #isBetweenTables: boolean
  /** The records that these routes have written. */
  readonly #copies: readonly Entry[]

  constructor(outcome: Outcome, routes: readonly RouteOutcome[], verdict: Verdict) {
    const { from, to } = routes[0] as RouteOutcome
    this.#outcome = outcome
    this.#routes = routes
    this.#verdict = verdict
    this.#source = outcome.topics.get(from) as TopicOutcome
    this.#target = outcome.topics.get(to) as TopicOutcome
    this.#name = routes.map(({ name }) => name).join(' and ')
    this.#isBetweenTables = this.#source.compaction !== 'none' && this.#target.compaction !== 'none'
    this.#copies = this.#target.history.filter(({ headers }) => headers[ORIGIN]?.startsWith(`${from}/`))
  }

  /** Each source record has exactly the copies that the model allows. Only a reported loss excuses a missing tombstone. */
  checkCopies(): 'exact' | 'excused' | 'empty' {
    const { name: from, history } = this.#source
    const unexplained = Map.groupBy(this.#copies, ({ headers }) => headers[ORIGIN])
    /** The latest copy of each key from each source partition. */
    const latest = new Map<string, Entry>()
    let isExcused = false
    for (const entry of history) {
      const [origin, slot] = [`${from}/${entry.partition}/${entry.offset}`, `${entry.partition} ${entry.key}`]
      const copies = unexplained.get(origin) ?? []
      unexplained.delete(origin)
      const isLive = this.#isLive(latest.get(slot), entry)
      isExcused = this.#checkRecord(entry, copies, isLive) || isExcused
      for (const copy of copies) latest.set(slot, copy)
    }
    for (const origin of unexplained.keys()) this.#fail('copy-unexpected', `has copied ${origin}, which is not a committed record`)
    if (this.#routes.length === 1) this.#checkOrder()
    return isExcused ? 'excused' : this.#copies.length > 0 ? 'exact' : 'empty'
  }

  /** Whether `copy` is a value that a single route has certainly not deleted when it reads `entry`, the next record of the key. */
  #isLive(copy: Entry | undefined, entry: Entry): boolean {
    if (copy === undefined || copy.value === null || this.#routes.length > 1) return false
    const readMs = passedMs(this.#routes[0] as RouteOutcome, entry)
    const later = this.#target.history.filter(
      ({ key, partition, offset, visibleMs }) =>
        key === copy.key && partition === copy.partition && offset > copy.offset && visibleMs <= readMs,
    )
    // The route's only record of a key is its copy, which compaction removes once another writer has replaced it.
    if (this.#target.compaction === 'eager' && later.some((other) => !this.#copies.includes(other))) return false
    const isFromOtherPartition = (other: Entry): boolean => this.#copies.includes(other) && !this.#isFrom(entry.partition, other)
    return !later.some((other) => other.value === null && isFromOtherPartition(other))
  }

  #isFrom(sourcePartition: number, { headers }: Entry): boolean {
    return headers[ORIGIN]?.startsWith(`${this.#source.name}/${sourcePartition}/`) === true
  }

  /** Returns whether a loss excuses the record. */
  #checkRecord(entry: Entry, copies: readonly Entry[], isLive: boolean): boolean {
    const record = describeEntry(this.#source.name, entry)
    // A tombstone that removes a key from a filtered table does not have the headers of the record that caused it.
    const originals = this.#isBetweenTables ? [entry, { ...entry, value: null, headers: {} }] : [entry]
    if (!copies.every((copy) => originals.some((original) => isCopyOf(original, copy)))) this.#fail('copy-altered', `has changed ${record}`)
    const written = copies.map(({ value }): Action => (value === null ? 'tombstone' : 'value'))
    const allowed = this.#routes.map((route) => this.#allowedActions(route, entry, isLive))
    this.#verdict.count(allowed.every(({ size }) => size === 1) ? 'records with one allowed result' : 'records with several')
    if (canProduce(allowed, written)) return false
    const mayBeLost = this.#routes.map((route) => this.#mayHaveExpired(route, entry))
    const withLosses = allowed.map((actions, at) => (mayBeLost[at] ? new Set([...actions, 'nothing' as const]) : actions))
    if (canProduce(withLosses, written)) {
      if (this.#routes.some((route) => lastOf(route).lost > 0)) return true
      // A tombstone that expires before the route has copied anything from its partition has nothing to delete in the target.
      const firstCopy = this.#copies.find((copy) => this.#isFrom(entry.partition, copy))
      const hadBegun = this.#routes.length === 1 && firstCopy !== undefined && firstCopy.visibleMs < expiredMs(this.#source, entry)
      if (isLive || hadBegun) this.#fail('loss-unreported', `has missed ${record}, which may have expired, and has lost = 0`)
      return false
    }
    const expected = allowed.map((actions) => [...actions].join(' or ')).join(', and ')
    this.#fail(kindOf(allowed, written), `has written ${written.join(' and ') || 'nothing'} for ${record}, expected ${expected}`)
    return false
  }

  #allowedActions(route: RouteOutcome, entry: Entry, isLive: boolean): Set<Action> {
    const isBefore = (offsets: Offsets | undefined): boolean => offsets === undefined || entry.offset < (offsets[entry.partition] ?? 0)
    const phases = route.phases.filter(({ earliestStart }, at) => !isBefore(earliestStart) && isBefore(route.phases[at + 1]?.latestStart))
    const actions = new Set(phases.flatMap((phase) => this.#actionsInPhase(route, phase, entry, isLive)))
    if (isBefore(route.phases[0]?.latestStart) || supersededMs(this.#source, entry) <= passedMs(route, entry)) actions.add('nothing')
    return actions
  }

  #actionsInPhase(route: RouteOutcome, { filter, hasDuplicate }: Phase, entry: Entry, isLive: boolean): Action[] {
    const onKey = keyConditions(filter)
    const maintainsTable = this.#isBetweenTables && !hasDuplicate && onKey.length < filter.length
    if (!maintainsTable) return [matches(filter, entry) ? (entry.value === null ? 'tombstone' : 'value') : 'nothing']
    if (matches(filter, entry)) return [entry.value === null ? 'tombstone' : 'value']
    if (isLive && matches(onKey, entry)) return ['tombstone']
    // A redundant tombstone is allowed, but must not reveal a key that has never matched. An aborted attempt may have copied a later
    // record of the key, or this one under an earlier filter.
    const mayPrecede = (other: Entry): boolean => other.visibleMs <= passedMs(route, entry)
    const versions = this.#source.history.filter((other) => other.key === entry.key && other.value !== null && mayPrecede(other))
    return versions.some((other) => route.phases.some((phase) => matches(phase.filter, other))) ? ['tombstone', 'nothing'] : ['nothing']
  }

  #checkOrder(): void {
    const previous = new Map<string, number>()
    for (const copy of this.#copies) {
      const [, partition, offset] = (copy.headers[ORIGIN] as string).split('/')
      const path = `${partition} ${copy.partition}`
      if (Number(offset) < (previous.get(path) ?? 0)) this.#fail('copy-order', `has reordered ${describeEntry(this.#target.name, copy)}`)
      previous.set(path, Number(offset))
    }
  }

  /** A route has warnings if and only if there is a cause, never reports a loss without one, and counts its copies. */
  checkReports(route: RouteOutcome): void {
    const [cause] = this.#causes(route, 'certain')
    if (cause !== undefined && !hasTableWarning(route)) this.#fail('warning-missing', `has no warning (${cause})`, route)
    for (const warning of new Set(route.samples.flatMap(({ warnings }) => warnings)))
      if (this.#causes(route, 'possible').length === 0) this.#fail('warning-without-cause', `warns: ${warning}`, route)
    const lost = Math.max(...route.samples.map((sample) => sample.lost))
    if (lost > 0 && !this.#source.history.some((entry) => this.#mayHaveExpired(route, entry)))
      this.#fail('loss-without-cause', `has lost = ${lost}, but no unread tombstone can have expired`, route)
    const { copied } = lastOf(route)
    const values = this.#copies.filter(({ value }) => value !== null)
    const least = this.#isBetweenTables ? values.length : this.#copies.length
    if (this.#routes.length === 1 && (copied < least || copied > this.#copies.length))
      this.#fail('copy-count', `has copied = ${copied}, but has written ${this.#copies.length} records`)
  }

  /** The table of the target equals the filtered table of the source, for the keys that have no other writer in the target. */
  checkTable(route: RouteOutcome): 'exact' | 'excused' | 'empty' {
    const [source, target] = [this.#source, this.#target]
    const shared = new Set(target.history.filter((entry) => !this.#copies.includes(entry)).map(({ key }) => key))
    const keys = source.history.map(({ key }) => key).filter((key) => !shared.has(key))
    if (!this.#isBetweenTables || keys.length === 0) return 'empty'
    const wrong = differences(keys, tableOf(source.history, route.phases.at(-1)?.filter), tableOf(target.history))
    if (wrong.length === 0) return this.#copies.length > 0 ? 'exact' : 'empty'
    // The other checks fail if one of these reports has no cause.
    const isMixed = splitKeys(source.history).length > 0
    if (hasTableWarning(route)) return 'excused'
    if (isMixed && hasPartitionerWarning(this.#outcome, source.name)) return 'excused'
    const [cause = isMixed ? 'partitioners' : undefined] = this.#causes(route, 'possible')
    this.#fail(
      cause === undefined ? 'target-differs' : `target-differs-${cause}`,
      `has no warning, but in ${target.name} ${wrong.join('; ')}`,
      route,
    )
    return 'exact'
  }

  /** The reasons why a route cannot ensure that the tables are equal. */
  #causes({ phases, samples }: RouteOutcome, certainty: 'certain' | 'possible'): string[] {
    const first = phases[0] as Phase
    const isUpdate = (phase: Phase): boolean => !isDeepStrictEqual(phase.filter, first.filter)
    const causes = {
      growth: this.#source.hasGrown || this.#target.hasGrown,
      duplicate: this.#routes.length > 1,
      start:
        certainty === 'possible'
          ? first.latestStart.some((offset) => offset > 0)
          : this.#source.history.some(({ partition, offset }) => offset < (first.earliestStart[partition] ?? 0)),
      update: phases.some(isUpdate),
      loss: (certainty === 'possible' ? samples : samples.slice(-1)).some(({ lost }) => lost > 0),
    }
    return Object.entries(causes).flatMap(([cause, applies]) => (this.#isBetweenTables && applies ? [cause] : []))
  }

  /** Whether the record is a tombstone that compaction may have removed at or beyond the route's position. */
  #mayHaveExpired(route: RouteOutcome, entry: Entry): boolean {
    const start = route.phases[0]?.earliestStart[entry.partition] ?? 0
    return entry.offset >= start && expiredMs(this.#source, entry) <= passedMs(route, entry)
  }

  #fail(kind: string, message: string, route?: RouteOutcome): void {
    this.#verdict.fail(kind, `${route?.name ?? this.#name} ${message}`)
  }
}

function lastOf({ samples }: RouteOutcome): RouteSample {
  return samples.at(-1) as RouteSample
}

function hasTableWarning(route: RouteOutcome): boolean {
  return lastOf(route).warnings.length > 0
}

/** A time by which the route had committed a position beyond the record. */
function passedMs({ samples }: RouteOutcome, { partition, offset }: Entry): number {
  return samples.find(({ positions }) => (positions[partition] ?? 0) > offset)?.atMs ?? Number.MAX_VALUE
}

function isCopyOf(original: Entry, copy: Entry): boolean {
  const contentOf = ({ key, value, timestampMs, headers }: Entry): unknown => [key, value, timestampMs, { ...headers, [ORIGIN]: '' }]
  return isDeepStrictEqual(contentOf(copy), contentOf(original))
}

/** Whether one allowed action of each route gives exactly the records `written`. */
function canProduce([first, ...others]: readonly ReadonlySet<Action>[], written: readonly Action[]): boolean {
  if (first === undefined) return written.length === 0
  if (first.has('nothing') && canProduce(others, written)) return true
  return written.some((action, at) => first.has(action) && canProduce(others, written.toSpliced(at, 1)))
}

function kindOf(allowed: readonly ReadonlySet<Action>[], written: readonly Action[]): string {
  const required = allowed.filter((actions) => !actions.has('nothing'))
  if (written.length < required.length) return required.some((actions) => actions.has('value')) ? 'copy-missing' : 'tombstone-missing'
  return written.includes('value') ? 'copy-unexpected' : 'tombstone-unexpected'
}
