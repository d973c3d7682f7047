/**
 * The memory that the large frames of one connection hold in a `ReceiveBudget`.
 *
 * A frame is read into a buffer of its final size, so all of it is reserved before it is read. A sender that then stalls is evicted when
 * other connections need the memory.
 */
import type { TidemarkError } from '../../protocol/errors.ts'
import { type ReceiveBudget, ReceiveShare } from './receive-budget.ts'

export interface ReservationEvents {
  /** The memory that `tryReserve` could not reserve is now reserved. */
  admitted(): void
  /** The sender has stalled. The connection must be closed. */
  evicted(error: TidemarkError): void
}

export class FrameReservations {
  readonly #budget: ReceiveBudget
  readonly #events: ReservationEvents
  /** Frames that have arrived and are not released yet. */
  readonly #held = new Set<ReceiveShare>()
  #arriving: ReceiveShare | undefined
  #stopWaiting: (() => void) | undefined

  constructor(budget: ReceiveBudget, events: ReservationEvents) {
    this.#budget = budget
    this.#events = events
  }

  get isWaiting(): boolean {
    return this.#stopWaiting !== undefined
  }

  /** Reserves memory for the next frame. If it returns false, call it again after `admitted`. */
  tryReserve(bytes: number): boolean {
    if (this.#arriving !== undefined) return !this.isWaiting
    const share = new ReceiveShare((error) => this.#events.evicted(error))
    this.#arriving = share
    if (this.#budget.tryGrow(share, bytes, bytes)) return true
    this.#stopWaiting = this.#budget.whenGrown(share, bytes, bytes, () => {
      this.#stopWaiting = undefined
      // Deferred, because the connection that released the memory is in the middle of handling a request.
      queueMicrotask(() => this.#events.admitted())
    })
    return false
  }

  /** Credits the sender with `bytes` that the socket has delivered. */
  received(bytes: number): void {
    if (this.#arriving !== undefined && !this.isWaiting) this.#budget.credit(this.#arriving, bytes)
  }

  /** The sender does not count as stalled while the node is not reading the connection. */
  setReading(isReading: boolean): void {
    if (isReading) this.received(0)
    else if (this.#arriving !== undefined) this.#budget.exempt(this.#arriving)
  }

  /** A frame is complete. Returns its reservation for `release`; undefined for a small frame, which has none. */
  arrived(): ReceiveShare | undefined {
    const share = this.#arriving
    if (share === undefined) return undefined
    this.#arriving = undefined
    this.#budget.exempt(share)
    this.#held.add(share)
    return share
  }

  release(share: ReceiveShare | undefined): void {
    if (share !== undefined && this.#held.delete(share)) this.#budget.release(share)
  }

  /** Releases everything, because the connection has ended. */
  close(): void {
    this.#stopWaiting?.()
    this.arrived()
    for (const share of this.#held) this.release(share)
  }
}
