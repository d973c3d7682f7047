/** The parked (long-polling) heartbeats of one group, at most one per member. */
import type { Timers } from '../../runtime/runtime.ts'
import type { Member } from './group-state.ts'

interface Parked {
  readonly memberEpoch: number
  readonly wake: () => void
}

export interface ParkOptions {
  readonly waitMs: number
  readonly timers: Timers
  readonly signal: AbortSignal
}

export class ParkedHeartbeats {
  readonly #parked = new Map<string, Parked>()

  /**
   * Parks a heartbeat. Resolves when the member's epoch changes, the member is removed or sends another heartbeat, `waitMs` has passed, or
   * `signal` aborts.
   */
  park(memberId: string, memberEpoch: number, options: ParkOptions): Promise<void> {
    this.wake(memberId)
    const { waitMs, timers, signal } = options
    if (signal.aborted) return Promise.resolve()
    return new Promise((resolve) => {
      const timer = timers.after(waitMs, () => wake())
      const wake = (): void => {
        if (this.#parked.get(memberId) === parked) this.#parked.delete(memberId)
        timer.cancel()
        signal.removeEventListener('abort', wake)
        resolve()
      }
      const parked = { memberEpoch, wake }
      this.#parked.set(memberId, parked)
      signal.addEventListener('abort', wake, { once: true })
    })
  }

  wake(memberId: string): void {
    this.#parked.get(memberId)?.wake()
  }

  /** Wakes the heartbeats of members that were removed or have a new epoch. */
  wakeChanged(members: ReadonlyMap<string, Member>, changedIds: Iterable<string>): void {
    for (const memberId of changedIds) if (members.get(memberId)?.epoch !== this.#parked.get(memberId)?.memberEpoch) this.wake(memberId)
  }

  wakeAll(): void {
    for (const { wake } of this.#parked.values()) wake()
  }
}
