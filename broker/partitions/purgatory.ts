/**
 * Parked fetches: requests that found too little to read, and wait until more is committed.
 *
 * A fetch is parked at each of its partitions. A partition whose high watermark moves tells its parked fetches how many bytes became
 * readable. A fetch that then has `minBytes` is completed in the same turn of the event loop. Completing means to read again: a parked
 * fetch holds no data, so that a node can have very many of them.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Clock, Timers } from '../../runtime/runtime.ts'
import { type Deadline, Deadlines } from '../limits/deadlines.ts'

/** A partition at which fetches can be parked. */
export interface ParkingPlace {
  readonly parked: Set<ParkedFetch>
}

export class ParkedFetch implements Deadline {
  readonly atMs: number
  readonly places: readonly ParkingPlace[]
  #missingBytes: number
  readonly #purgatory: Purgatory
  readonly #complete: () => void

  constructor(purgatory: Purgatory, places: readonly ParkingPlace[], missingBytes: number, atMs: number, complete: () => void) {
    this.#purgatory = purgatory
    this.places = places
    this.#missingBytes = missingBytes
    this.atMs = atMs
    this.#complete = complete
  }

  /** `bytes` more can be read from one of the partitions. */
  bytesCommitted(bytes: number): void {
    this.#missingBytes -= bytes
    if (this.#missingBytes <= 0) this.wake()
  }

  /** Completes the fetch now, whatever it still lacks: an error or a new leader must be answered at once. */
  wake(): void {
    if (this.#purgatory.remove(this)) this.#complete()
  }

  expired(): void {
    this.wake()
  }
}

export class Purgatory {
  readonly #deadlines: Deadlines
  readonly #parkedMax: number
  readonly #fetches = new Set<ParkedFetch>()

  constructor(clock: Clock, timers: Timers, parkedMax: number) {
    this.#deadlines = new Deadlines(clock, timers)
    this.#parkedMax = parkedMax
  }

  get parkedCount(): number {
    return this.#fetches.size
  }

  /** No more fetches can be parked. */
  get isFull(): boolean {
    return this.#fetches.size >= this.#parkedMax
  }

  /**
   * Parks a fetch until `missingBytes` more can be read at its places, its deadline (monotonic) has passed, or somebody wakes or removes
   * it. Throws `BUSY` when too many fetches are parked.
   */
  park(places: readonly ParkingPlace[], missingBytes: number, deadlineMs: number, complete: () => void): ParkedFetch {
    if (this.isFull) {
      throw new TidemarkError('BUSY', `${this.#fetches.size} fetches are parked, the node allows no more`, { retryAfterMs: 1000 })
    }
    const fetch = new ParkedFetch(this, places, missingBytes, deadlineMs, complete)
    this.#fetches.add(fetch)
    for (const place of places) place.parked.add(fetch)
    this.#deadlines.add(fetch)
    return fetch
  }

  /** Forgets a fetch without completing it, because its caller gave up. Returns false when it was not parked any more. */
  remove(fetch: ParkedFetch): boolean {
    if (!this.#fetches.delete(fetch)) return false
    for (const place of fetch.places) place.parked.delete(fetch)
    this.#deadlines.remove(fetch)
    return true
  }

  /** Completes all parked fetches, because the node stops. */
  wakeAll(): void {
    for (const fetch of [...this.#fetches]) fetch.wake()
  }

  close(): void {
    this.wakeAll()
    this.#deadlines.close()
  }
}
