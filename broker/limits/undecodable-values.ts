/** Counts the records that the filters of routes, queues and webhooks skip because they cannot decode their values. */
import type { Clock } from '../../runtime/runtime.ts'

/** When more filters have a count, the one that was added first is forgotten. */
const FILTERS_MAX = 1000

/** How long a node warns after such a record. */
const RECENT_MS = 3_600_000

/** Completes the warnings about such values. */
export const UNDECODABLE = 'are not JSON objects or arrays and do not match a schema of the registry; filter such records by key or header'

/** Identifies a filter. Routes and webhooks have a group with their name. */
export interface FilterOwner {
  readonly kind: 'route' | 'queue' | 'webhook'
  readonly group: string
  readonly topic: string
}

export interface UndecodableCount extends FilterOwner {
  count: number
  /** The time of the last such record (monotonic). */
  lastAtMs: number
}

export class UndecodableValues {
  readonly #counts = new Map<string, UndecodableCount>()

  get all(): readonly UndecodableCount[] {
    return [...this.#counts.values()]
  }

  recent(nowMs: number): readonly UndecodableCount[] {
    return this.all.filter(({ lastAtMs }) => nowMs - lastAtMs < RECENT_MS)
  }

  /** Returns the `onUndecodable` callback for a filter. */
  counterOf(owner: FilterOwner, clock: Pick<Clock, 'monotonic'>): () => void {
    const key = `${owner.kind} ${owner.topic} ${owner.group}`
    return () => this.#add(key, owner, clock.monotonic())
  }

  #add(key: string, owner: FilterOwner, nowMs: number): void {
    const entry = this.#counts.get(key) ?? { ...owner, count: 0, lastAtMs: nowMs }
    entry.count++
    entry.lastAtMs = nowMs
    if (this.#counts.set(key, entry).size > FILTERS_MAX) this.#counts.delete(this.#counts.keys().next().value as string)
  }
}
