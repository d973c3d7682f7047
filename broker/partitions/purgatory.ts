/**
 * Parked fetches: long polls that found fewer than `minBytes` and wait for more records to be committed.
 *
 * A fetch is registered with each of its partitions. When a high watermark advances, the partition notifies its fetches of the newly
 * readable bytes, and a fetch that reaches `minBytes` completes in the same turn of the event loop. Completion reads the logs again. A
 * parked fetch holds no data, so a node can park very many.
 *
 * A fetch that can push its records stays parked instead. After its first push in an event loop turn, further commits wait for the end of
 * the turn, so that a busy node sends fewer and larger responses.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Clock, Timers } from '../../runtime/runtime.ts'
import { type Deadline, Deadlines } from '../limits/deadlines.ts'

/** A parked fetch, or a fetch session, that a partition notifies. */
export interface FetchWatcher {
  /** Called when `bytes` more have become readable. */
  bytesCommitted(bytes: number): void
  /** Called when the partition has an error to report, such as a leader change. */
  wake(): void
}

/** A partition, or a fetch session, at which fetches can be parked. */
export interface ParkingPlace {
  readonly parked: Set<FetchWatcher>
}

export class ParkedFetch implements Deadline, FetchWatcher {
  readonly atMs: number
  readonly places: readonly ParkingPlace[]
  /** Sends the new records without completing the fetch. If it returns false, the fetch is woken. */
  push: (() => boolean) | undefined
  #pushedTurn = -1
  #isPushScheduled = false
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

  /** Called when `bytes` more have become readable in one of the partitions. */
  bytesCommitted(bytes: number): void {
    this.#missingBytes -= bytes
    if (this.#missingBytes > 0) return
    if (this.push === undefined) this.wake()
    else if (!this.#isPushScheduled) this.#schedulePush()
  }

  #schedulePush(): void {
    const turn = this.#purgatory.currentTurn()
    const hasPushed = this.#pushedTurn === turn
    this.#pushedTurn = turn
    this.#isPushScheduled = true
    if (hasPushed) this.#purgatory.timers.nextTurn(() => this.#pushNow())
    // One fsync or follower report commits records in many partitions. Let them all reach the same response.
    else if (this.places.length > 1) queueMicrotask(() => this.#pushNow())
    else this.#pushNow()
  }

  #pushNow(): void {
    this.#isPushScheduled = false
    if (this.push?.() !== true) this.wake()
  }

  /** Completes the fetch regardless of `minBytes`, for example because an error or a leader change must be returned immediately. */
  wake(): void {
    if (this.#purgatory.remove(this)) this.#complete()
  }

  expired(): void {
    this.wake()
  }
}

export class Purgatory {
  readonly timers: Timers
  readonly #deadlines: Deadlines
  readonly #parkedMax: number
  readonly #fetches = new Set<ParkedFetch>()
  #turn = 0
  #isInTurn = false

  constructor(clock: Clock, timers: Timers, parkedMax: number) {
    this.timers = timers
    this.#deadlines = new Deadlines(clock, timers)
    this.#parkedMax = parkedMax
  }

  get parkedCount(): number {
    return this.#fetches.size
  }

  get isFull(): boolean {
    return this.#fetches.size >= this.#parkedMax
  }

  /** Identifies the current turn of the event loop. */
  currentTurn(): number {
    if (this.#isInTurn) return this.#turn
    this.#isInTurn = true
    this.timers.nextTurn(() => {
      this.#isInTurn = false
    })
    return ++this.#turn
  }

  /**
   * Parks a fetch until `missingBytes` more are readable in its partitions, its deadline (monotonic) passes, or it is woken or removed.
   * Throws `BUSY` if too many fetches are parked.
   */
  park(places: readonly ParkingPlace[], missingBytes: number, deadlineMs: number, complete: () => void): ParkedFetch {
    if (this.isFull) {
      throw new TidemarkError('BUSY', `the node has reached its limit of parked fetches (${this.#fetches.size})`, { retryAfterMs: 1000 })
    }
    const fetch = new ParkedFetch(this, places, missingBytes, deadlineMs, complete)
    this.#fetches.add(fetch)
    for (const place of places) place.parked.add(fetch)
    this.#deadlines.add(fetch)
    return fetch
  }

  /** Removes a fetch without completing it, as when its request is cancelled. Returns false if it was no longer parked. */
  remove(fetch: ParkedFetch): boolean {
    if (!this.#fetches.delete(fetch)) return false
    fetch.push = undefined
    for (const place of fetch.places) place.parked.delete(fetch)
    this.#deadlines.remove(fetch)
    return true
  }

  /** Wakes all parked fetches, at shutdown or when a permission or quota has changed. */
  wakeAll(): void {
    for (const fetch of [...this.#fetches]) fetch.wake()
  }

  close(): void {
    this.wakeAll()
    this.#deadlines.close()
  }
}
