/**
 * The in-memory index behind `limits.perKey`: the number of leased jobs of each key, and the ready jobs that wait for a lease of their key
 * to end. Those are *parked* outside the queue's heap of ready jobs, so a key at its limit does not slow down the search for other jobs. Pure.
 */
import { TimeQueue } from '../state/time-queue.ts'

interface KeyedJob {
  readonly key: number
  readonly state: string
}

export class KeyLimits {
  readonly perKey: number
  readonly #leasedCounts = new Map<number, number>()
  readonly #parked = new Map<number, { readonly offsets: Set<number>; readonly order: TimeQueue }>()

  constructor(perKey: number) {
    this.perKey = perKey
  }

  /** Returns a function that accepts as many jobs of each key as may be leased now. Jobs without a key are always accepted. */
  selector(): (key: number) => boolean {
    const counts = new Map<number, number>()
    return (key) => {
      if (key === 0) return true
      const count = counts.get(key) ?? this.#leasedCounts.get(key) ?? 0
      counts.set(key, count + 1)
      return count < this.perKey
    }
  }

  park(key: number, offset: number): void {
    const parked = this.#parked.get(key) ?? { offsets: new Set(), order: new TimeQueue() }
    this.#parked.set(key, parked)
    if (!parked.offsets.has(offset)) parked.order.add(offset, offset)
    parked.offsets.add(offset)
  }

  /** Records the change of a job. Returns the offset of a parked job that may be deliverable now, and is no longer parked. */
  changed(offset: number, previous: KeyedJob | undefined, after: KeyedJob | undefined): number | undefined {
    this.#count(previous, -1)
    this.#count(after, 1)
    const parked = previous && this.#parked.get(previous.key)
    if (previous === undefined || parked === undefined) return undefined
    parked.offsets.delete(offset)
    const keepsSlot = after?.state === 'leased' && after.key === previous.key
    const next = keepsSlot ? undefined : parked.order.first((one) => parked.offsets.has(one))?.offset
    if (next !== undefined) parked.offsets.delete(next)
    if (parked.offsets.size === 0) this.#parked.delete(previous.key)
    return next
  }

  #count(job: KeyedJob | undefined, by: number): void {
    if (job?.state !== 'leased' || job.key === 0) return
    const count = (this.#leasedCounts.get(job.key) ?? 0) + by
    if (count === 0) this.#leasedCounts.delete(job.key)
    else this.#leasedCounts.set(job.key, count)
  }
}
