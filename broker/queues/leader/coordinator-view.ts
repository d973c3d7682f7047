/** The partition leader's cached view of a queue: the coordinator's last response in the current leader epoch. */
import type { Clock } from '../../../runtime/runtime.ts'
import type { Partition } from '../../partitions/partition.ts'
import type { ScannedRange } from '../state/intake.ts'
import type { LeaderInfo, QueueStatus } from '../state/round.ts'

export class CoordinatorView {
  readonly #partition: Partition
  readonly #clock: Clock
  #leaderEpoch = -1
  #status: QueueStatus | undefined
  #staleAtMs = Number.POSITIVE_INFINITY
  /** True if the coordinator turned none of the last scanned records into jobs, because the queue has too many unfinished jobs. */
  #isAtLimit = false
  /** True if a transaction has ended or a permit has become free since the last round was started. */
  #isOutdated = false
  /** True if the filter has blocked the last rescan, which is not repeated before `staleAtMs`. */
  #isRescanBlocked = false

  constructor(partition: Partition, clock: Clock) {
    this.#partition = partition
    this.#clock = clock
  }

  /** The queue status from the coordinator's last response. Undefined until the first response in this leader epoch. */
  get status(): QueueStatus | undefined {
    return this.#status
  }

  /** The monotonic time at which jobs may become available without any worker request, for example because a lease or backoff expires. */
  get staleAtMs(): number {
    return this.#staleAtMs
  }

  /**
   * Whether this view belongs to the partition's current leader epoch and has not been invalidated. If false, call `beginEpoch` before the
   * next coordinator request.
   */
  get isCurrentEpoch(): boolean {
    return this.#partition.leaderEpoch === this.#leaderEpoch
  }

  /**
   * Whether the coordinator has accepted this leader epoch and reconciled the queue state with this node's log. Until then, the coordinator
   * leases no jobs.
   */
  get isLeaderAccepted(): boolean {
    const epoch = this.#status?.leaderEpoch
    return this.#status !== undefined && (epoch === undefined || epoch === this.#leaderEpoch)
  }

  /** Whether the partition is waiting for a permit under `limits.concurrency`, so that a round would lease nothing. */
  get lacksPermits(): boolean {
    return this.#status?.permitWaitMs !== undefined && this.isCurrentEpoch && !this.#isOutdated && this.#clock.monotonic() < this.#staleAtMs
  }

  /** An upper bound on the jobs that are ready or not scanned yet. Expired leases and backoffs can add more. */
  get knownJobsMax(): number {
    if (this.#status === undefined) return Number.POSITIVE_INFINITY
    return this.#status.readyCount + Math.max(0, this.#partition.stableOffset - this.#status.nextOffset)
  }

  /** Whether a request to the coordinator could lease any jobs now. */
  mayHaveJobs(isPaused: boolean): boolean {
    // Send the first coordinator request even if the group is paused, because it creates the queue. A new group that starts at the latest
    // offset would otherwise miss the records written during the pause.
    if (this.#status === undefined || !this.isCurrentEpoch) return true
    if (isPaused) return false
    if (!this.isLeaderAccepted || this.#isOutdated) return true
    if (this.#clock.monotonic() >= this.#staleAtMs) return true
    if (this.#isRescanBlocked) return this.#status.hasMore && this.#status.isRechecking !== true
    if (this.#status.hasMore) return true
    if (this.#status.isFull) return false
    return this.#status.rescanOffset !== undefined || (!this.#isAtLimit && this.#status.nextOffset < this.#partition.stableOffset)
  }

  leaderInfo(): LeaderInfo {
    const storedEpoch = this.#status?.leaderEpoch
    if (storedEpoch === undefined || this.isLeaderAccepted) return { epoch: this.#leaderEpoch }
    return { epoch: this.#leaderEpoch, inherited: { epoch: storedEpoch, upTo: this.#partition.records.epochEnd(storedEpoch).endOffset } }
  }

  invalidate(): void {
    this.#leaderEpoch = -1
  }

  /** Records that the coordinator may have jobs that `status` does not show. The response to a round in progress may not show them either. */
  markOutdated(): void {
    this.#isOutdated = true
  }

  /** Moves past the jobs that were delivered under an advance lease. */
  skipTo(nextOffset: number): void {
    this.#status &&= { ...this.#status, nextOffset }
  }

  /** Records the response to a deferred round, which must be repeated. */
  deferred(status: QueueStatus): void {
    this.#status = status
    this.markOutdated()
  }

  beginRound(): void {
    this.#isOutdated = false
  }

  beginEpoch(): void {
    this.#leaderEpoch = this.#partition.leaderEpoch
    this.#status = undefined
  }

  /** `stalledUntilMs` is set if the leader has cut the scan short, and must not scan further until then. */
  update(status: QueueStatus, scanned: ScannedRange, stalledUntilMs?: number, isRescanBlocked = false): void {
    this.#isRescanBlocked = isRescanBlocked
    // Infer the limit on unfinished jobs only if the coordinator had already accepted this leader. Before that, a lack of progress may only
    // mean that the scan started at too high an offset.
    this.#isAtLimit = this.isLeaderAccepted && scanned.jobs.length > 0 && status.nextOffset <= scanned.from
    this.#status = status
    this.#staleAtMs = this.#clock.monotonic() + (status.permitWaitMs ?? status.nextChangeMs ?? Number.POSITIVE_INFINITY)
    if (stalledUntilMs === undefined) return
    this.#isAtLimit = true
    this.#staleAtMs = Math.min(this.#staleAtMs, stalledUntilMs)
  }
}
