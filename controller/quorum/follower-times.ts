/** Tracks, on the metadata log's leader, each follower's last contact time and last caught-up time. Kept in memory only. */
import type { Clock } from '../../runtime/runtime.ts'
import type { FollowerAges } from '../requests/requests.ts'

interface Contact {
  readonly atMs: number
  readonly position: number
  readonly leaderEnd: number
  readonly caughtUpAtMs: number | undefined
}

export class FollowerTimes {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #contacts = new Map<number, Contact>()

  constructor(clock: Pick<Clock, 'monotonic'>) {
    this.#clock = clock
  }

  /**
   * Records a follower's position and the leader's log end. A follower that has reached the log end recorded at its previous contact counts
   * as caught up as of that contact, even if the log has grown since.
   */
  recordContact(nodeId: number, position: number, leaderEnd: number): void {
    const atMs = this.#clock.monotonic()
    const previous = this.#contacts.get(nodeId)
    const earlierMs = previous !== undefined && position >= previous.leaderEnd ? previous.atMs : previous?.caughtUpAtMs
    this.#contacts.set(nodeId, { atMs, position, leaderEnd, caughtUpAtMs: position >= leaderEnd ? atMs : earlierMs })
  }

  /** Returns the follower's last reported log position, or undefined if there has been no contact with it. */
  positionOf(nodeId: number): number | undefined {
    return this.#contacts.get(nodeId)?.position
  }

  agesOf(nodeId: number): FollowerAges {
    const contact = this.#contacts.get(nodeId)
    const ageOf = (atMs: number | undefined) => (atMs === undefined ? undefined : Math.ceil(this.#clock.monotonic() - atMs))
    return { contactAgeMs: ageOf(contact?.atMs), caughtUpAgeMs: ageOf(contact?.caughtUpAtMs) }
  }

  /** Call this on becoming the leader: contacts of an earlier term are out of date. */
  clear(): void {
    this.#contacts.clear()
  }
}
