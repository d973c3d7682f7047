/**
 * Judges replicas whose log begins later than that of their leader.
 *
 * If an earlier leader had just applied retention, and not every replica had heard of it, they lack nothing that still has to be kept. Any
 * other missing records they have to fetch again, or they would lead without them. A node of an older version may have deleted such records
 * by a wrong clock.
 */
import type { PartitionLog } from '../../../log/partition-log.ts'

/** The leader's log. */
type LeaderLog = Pick<PartitionLog, 'logStartOffset' | 'isOutdatedBelow'>

export class ReplicaStarts {
  /** By retention, everything below this offset may be deleted. */
  #outdatedBelow = 0
  /** A replica that begins at this offset or later lacks records that have to be kept. */
  #tooLateFrom: number = Number.POSITIVE_INFINITY
  #isLooking = false

  /** A replica that begins at this offset or earlier lacks nothing. */
  soundUpTo({ logStartOffset }: LeaderLog): number {
    return Math.max(logStartOffset, this.#outdatedBelow)
  }

  /** Whether a replica that begins at `offset` is known to lack records. If that is not known yet, it is looked up for the next call. */
  isTooLate(log: LeaderLog, offset: number): boolean {
    if (offset <= this.soundUpTo(log)) return false
    if (offset >= this.#tooLateFrom) return true
    if (!this.#isLooking) void this.#look(log, offset)
    return false
  }

  async #look(log: LeaderLog, offset: number): Promise<void> {
    this.#isLooking = true
    try {
      const isOutdated = await log.isOutdatedBelow(offset)
      if (isOutdated === true) this.#outdatedBelow = Math.max(this.#outdatedBelow, offset)
      if (isOutdated === false) this.#tooLateFrom = Math.min(this.#tooLateFrom, offset)
    } catch {
      // The log has reported its trouble itself, or is closed.
    }
    this.#isLooking = false
  }
}
