/**
 * Tracks the memory that one connection has reserved for large request frames, in the budget that all connections share (`ReceiveBudget`).
 *
 * A frame is read into a buffer of its final size, so its full size is reserved before it is read. If the sender then stalls while other
 * connections need the memory, it is evicted: it loses the reservation and is disconnected.
 */
import type { TidemarkError } from '../../protocol/errors.ts'
import { type ReceiveBudget, ReceiveShare } from './receive-budget.ts'

export interface ReservationEvents {
  /** Called when the memory that `tryReserve` could not reserve at once has been reserved. */
  admitted(): void
  /** Called when the sender has stalled and lost its reservation. The connection must be closed. */
  evicted(error: TidemarkError): void
}

export class FrameReservations {
  readonly #budget: ReceiveBudget
  readonly #events: ReservationEvents
  /** The reservations of frames that have arrived completely and are not released yet. */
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

  /**
   * Reserves memory for the next frame. Returns false if the frame must wait for memory; call this method again after the `admitted` event.
   */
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

  /** Records that `bytes` of the current frame have arrived, which postpones the sender's eviction for stalling. */
  received(bytes: number): void {
    if (this.#arriving !== undefined && !this.isWaiting) this.#budget.credit(this.#arriving, bytes)
  }

  /** Records whether the node is reading the connection. While it is not, the sender does not count as stalled. */
  setReading(isReading: boolean): void {
    if (isReading) this.received(0)
    else if (this.#arriving !== undefined) this.#budget.exempt(this.#arriving)
  }

  /**
   * Marks the current frame as complete. Returns its reservation, to be passed to `release`, or undefined for a small frame, which has
   * none.
   */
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

  /** Releases all reservations. Call it when the connection has closed. */
  close(): void {
    this.#stopWaiting?.()
    this.arrived()
    for (const share of this.#held) this.release(share)
  }
}
