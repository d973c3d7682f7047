/**
 * Leases messages ahead of the clients that take them quickly, so that a delivery does not wait for a commit.
 *
 * The coordinator treats reserved messages as undecided: a request that must know whether they are ready waits until this node has
 * reported on them. A reservation is therefore short. See "Reservations" in `docs/internals/exchanges.md`.
 */
import { RESERVATION_MS } from '../../queues/exchange-workers.ts'
import type { Runtime, Timer } from '../../../runtime/runtime.ts'
import { WORK_MESSAGES_MAX } from '../stores/store.ts'
import type { Lease, Leases, Taken } from './leases.ts'

/** A reservation is sized to be used up in this time. An unused message costs a write. */
const PLANNED_MS = RESERVATION_MS / 2
/** How many messages the clients must have taken quickly before any are reserved. */
const QUICK_MESSAGES_MIN = 16
/** How much larger than the last batch the next one may be. */
const GROWTH_MAX = 4

export interface ReservationParts {
  readonly runtime: Pick<Runtime, 'clock' | 'timers'>
  readonly leases: Leases
  /** False while the queue must not deliver from memory. */
  readonly isAllowed: () => boolean
}

export class Reservation {
  readonly #parts: ReservationParts
  /** The messages that no client has seen, in the order of delivery. */
  #unused: Taken[] = []
  /** The leases of the current reservation, until it is reported. */
  #leases: Lease[] = []
  #timer: Timer | undefined
  #releasing: Promise<unknown> | undefined
  #requesting: Promise<unknown> | undefined
  /** Changes with each `end`, which also applies to the response of a pending request. */
  #generation = 0
  /** When the last batch arrived (monotonic), and how many of its messages the clients have taken. */
  #arrivedMs = 0
  #takenCount = 0
  #quickCount = 0
  /** The size of the next batch. */
  #plannedCount = 0

  constructor(parts: ReservationParts) {
    this.#parts = parts
  }

  /** Takes messages from memory. If there are none, reports on the reservation, and the next request can share that commit. */
  takeReserved(max: number): Taken[] {
    const { runtime, isAllowed } = this.#parts
    // After a stall, the timer may not have run yet.
    const isUsable = this.#unused.length > 0 && runtime.clock.monotonic() - this.#arrivedMs < RESERVATION_MS && isAllowed()
    if (!isUsable) {
      this.#plan()
      this.#report()
      return []
    }
    const taken = this.#unused.splice(0, max)
    this.#takenCount += taken.length
    return taken
  }

  /** Takes messages from memory, or else as `Leases.take` does. */
  async take(max: number, waitMs = 0, isWanted?: () => boolean): Promise<Taken[]> {
    // A second request would pass over the messages that the first one reserves.
    while (this.#requesting !== undefined) await this.#requesting
    const reserved = this.takeReserved(max)
    if (reserved.length > 0) return reserved
    const request = this.#request(max, waitMs, isWanted)
    this.#requesting = Promise.allSettled([request]).then(() => (this.#requesting = undefined))
    return request
  }

  /** Resolves when the unused messages are ready again. Never rejects. */
  async end(): Promise<void> {
    this.#generation++
    this.#takenCount = this.#quickCount = this.#plannedCount = 0
    this.#report()
    await this.#releasing
  }

  async #request(max: number, waitMs: number, isWanted: (() => boolean) | undefined): Promise<Taken[]> {
    const { runtime, leases, isAllowed } = this.#parts
    // The released messages must precede the others.
    while (this.#releasing !== undefined) await this.#releasing
    const generation = this.#generation
    const reserve = isAllowed() ? Math.max(0, this.#plannedCount - max) : undefined
    this.#plannedCount = 0
    const batch = await leases.take(max, waitMs, isWanted, reserve)
    const [wanted, extra] = [batch.filter(({ lease }) => !lease.isReserved), batch.filter(({ lease }) => lease.isReserved)]
    this.#takenCount += wanted.length
    this.#arrivedMs = runtime.clock.monotonic()
    if (extra.length === 0) return wanted
    this.#unused = extra
    this.#leases = extra.map(({ lease }) => lease)
    this.#timer = runtime.timers.after(RESERVATION_MS, () => this.#report())
    if (generation !== this.#generation) this.#report()
    return wanted.length > 0 ? wanted : this.takeReserved(max)
  }

  /** Sizes the next batch by the time that the clients have needed for the last one. */
  #plan(): void {
    const count = this.#takenCount
    if (count === 0) return
    const plannedCount = (count * PLANNED_MS) / (this.#parts.runtime.clock.monotonic() - this.#arrivedMs)
    this.#takenCount = 0
    this.#quickCount = plannedCount > 1 ? this.#quickCount + count : 0
    if (this.#quickCount >= QUICK_MESSAGES_MIN)
      this.#plannedCount = Math.floor(Math.min(plannedCount, GROWTH_MAX * count, WORK_MESSAGES_MAX))
  }

  /** Releases the unused messages, and turns those that clients hold into ordinary leases. */
  #report(): void {
    if (this.#leases.length === 0) return
    const { leases } = this.#parts
    const [unused, all] = [this.#unused.splice(0), this.#leases.splice(0)]
    this.#timer?.cancel()
    this.#timer = undefined
    const releases = new Set(unused.map(({ lease }) => leases.settle(lease, 'release')))
    for (const lease of all) if (lease.isReserved) void leases.settle(lease, 'extend')
    leases.flush()
    if (releases.size === 0) return
    const releasing = Promise.all([this.#releasing, ...releases]).then(() => {
      if (this.#releasing === releasing) this.#releasing = undefined
    })
    this.#releasing = releasing
  }
}
