/** Parks long polls under keys. They count as parked fetches, so a revoked permission or a shutdown wakes them too. */
import { observeAbort, unobserveAbort } from '../../runtime/abort.ts'
import type { ParkingPlace, Purgatory } from '../partitions/purgatory.ts'

export class Waiters {
  readonly #purgatory: Purgatory
  readonly #places = new Map<string, ParkingPlace>()

  constructor(purgatory: Purgatory) {
    this.#purgatory = purgatory
  }

  get keyCount(): number {
    return this.#places.size
  }

  /** Resolves when one of the keys is woken, at `untilMs` (monotonic), or when `signal` aborts. Rejects with `BUSY` if too many wait. */
  wait(keys: readonly string[], untilMs: number, signal: AbortSignal): Promise<void> {
    const places = keys.map((key) => this.#places.getOrInsertComputed(key, () => ({ parked: new Set() })))
    const leave = (): void => {
      for (const key of keys) if (this.#places.get(key)?.parked.size === 0) this.#places.delete(key)
    }
    return new Promise<void>((resolve) => {
      const observer = { onAbort: () => parked.wake() }
      const parked = this.#purgatory.park(places, Number.POSITIVE_INFINITY, untilMs, () => {
        unobserveAbort(signal, observer)
        resolve()
      })
      if (signal.aborted) parked.wake()
      else observeAbort(signal, observer)
    }).finally(leave)
  }

  /** Wakes the waiters of a key, in the order of their arrival. */
  wake(key: string): void {
    for (const waiter of this.#places.get(key)?.parked ?? []) waiter.wake()
  }

  wakeAll(): void {
    for (const key of this.#places.keys()) this.wake(key)
  }
}
