/** Counts the records that the filters of routes, queues and webhooks skip because their values have no fields. */

/** When more filters have a count, the one that was added first is forgotten. */
const FILTERS_MAX = 1000

/** Identifies a filter. Routes and webhooks have a group with their name. */
export interface FilterOwner {
  readonly kind: 'route' | 'queue' | 'webhook'
  readonly group: string
  readonly topic: string
}

export interface UndecodableCount extends FilterOwner {
  count: number
}

export class UndecodableValues {
  readonly #counts = new Map<string, UndecodableCount>()

  get all(): readonly UndecodableCount[] {
    return [...this.#counts.values()]
  }

  /** Returns the `onUndecodable` callback for a filter. */
  counterOf(owner: FilterOwner): () => void {
    const key = `${owner.kind} ${owner.topic} ${owner.group}`
    return () => this.#add(key, owner)
  }

  #add(key: string, owner: FilterOwner): void {
    const entry = this.#counts.get(key) ?? { ...owner, count: 0 }
    entry.count++
    if (this.#counts.set(key, entry).size > FILTERS_MAX) this.#counts.delete(this.#counts.keys().next().value as string)
  }
}
