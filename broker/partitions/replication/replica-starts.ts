/**
 * Checks whether a follower whose log starts later than the leader's is missing records that must be retained.
 *
 * A later start is harmless if retention has expired the missing records. That happens when the previous leader had just applied retention
 * and the new leader had not yet received the new log start offset. A follower that lacks any other records must refetch them, or they
 * would be lost if it became leader. A node of an older version with a wrong clock may have deleted such records.
 */
import type { PartitionLog } from '../../../log/partition-log.ts'

type LeaderLog = Pick<PartitionLog, 'logStartOffset' | 'isOutdatedBelow'>

export class ReplicaStarts {
  /** All records below this offset have expired under the retention settings. */
  #expiredBelow = 0
  /** A replica that starts at or above this offset lacks records that must be retained. */
  #tooLateFrom: number = Number.POSITIVE_INFINITY
  #isChecking = false

  /** Records that replicas need not keep the records below `offset`, because they are archived or deleted. */
  release(offset: number): void {
    this.#expiredBelow = Math.max(this.#expiredBelow, offset)
  }

  /** The highest log start offset at which a replica is known to lack no retained records. */
  logStartOffsetMax({ logStartOffset }: LeaderLog): number {
    return Math.max(logStartOffset, this.#expiredBelow)
  }

  /**
   * True if a replica whose log starts at `offset` is known to lack records that must be retained. If that is not known yet, returns false
   * and starts an asynchronous check whose result later calls use.
   */
  isTooLate(log: LeaderLog, offset: number): boolean {
    if (offset <= this.logStartOffsetMax(log)) return false
    if (offset >= this.#tooLateFrom) return true
    if (!this.#isChecking) void this.#check(log, offset)
    return false
  }

  async #check(log: LeaderLog, offset: number): Promise<void> {
    this.#isChecking = true
    try {
      const isOutdated = await log.isOutdatedBelow(offset)
      if (isOutdated === true) this.#expiredBelow = Math.max(this.#expiredBelow, offset)
      if (isOutdated === false) this.#tooLateFrom = Math.min(this.#tooLateFrom, offset)
    } catch {
      // Ignore the error: the log has already reported it, or is closed.
    }
    this.#isChecking = false
  }
}
