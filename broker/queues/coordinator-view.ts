/** The partition leader's cached view of a queue: the coordinator's last response in the current leader epoch. */
import type { Clock } from '../../runtime/runtime.ts'
import type { Partition } from '../partitions/partition.ts'
import type { ScannedRange } from './intake.ts'
import type { LeaderInfo, QueueStatus } from './round.ts'

export class CoordinatorView {
  readonly #partition: Partition
  readonly #clock: Clock
  #leaderEpoch = -1
  #status: QueueStatus | undefined
  #staleAtMs = Number.POSITIVE_INFINITY
  /** The coordinator admitted none of the last scanned records, because the queue has too many unfinished jobs. */
  #isAtLimit = false

  constructor(partition: Partition, clock: Clock) {
    this.#partition = partition
    this.#clock = clock
  }

  /** Undefined until the first round of the epoch has completed. */
  get status(): QueueStatus | undefined {
    return this.#status
  }

  /** When (monotonic) jobs may become available without a request, for example because a lease or backoff expires. */
  get staleAtMs(): number {
    return this.#staleAtMs
  }

  /** False if the leader epoch has changed or the view was invalidated. The next round must then call `beginEpoch`. */
  get isCurrentEpoch(): boolean {
    return this.#partition.leaderEpoch === this.#leaderEpoch
  }

  /** Whether the coordinator has accepted this leader epoch and reconciled its state with this log. Until then it leases no jobs. */
  get isLeaderAccepted(): boolean {
    const epoch = this.#status?.leaderEpoch
    return this.#status !== undefined && (epoch === undefined || epoch === this.#leaderEpoch)
  }

  /** If false, a round would lease no jobs. */
  mayHaveJobs(isPaused: boolean): boolean {
    // The first round runs even for a paused group. A new group that starts at the latest offset would otherwise miss the records written
    // during the pause.
    if (this.#status === undefined || !this.isCurrentEpoch) return true
    if (isPaused) return false
    if (!this.isLeaderAccepted) return true
    if (this.#status.hasMore || this.#clock.monotonic() >= this.#staleAtMs) return true
    if (this.#status.isFull) return false
    return this.#status.rescanOffset !== undefined || (!this.#isAtLimit && this.#status.nextOffset < this.#partition.highWatermark)
  }

  leaderInfo(): LeaderInfo {
    const storedEpoch = this.#status?.leaderEpoch
    if (storedEpoch === undefined || this.isLeaderAccepted) return { epoch: this.#leaderEpoch }
    return { epoch: this.#leaderEpoch, inherited: { epoch: storedEpoch, upTo: this.#partition.log.epochEnd(storedEpoch).endOffset } }
  }

  invalidate(): void {
    this.#leaderEpoch = -1
  }

  beginEpoch(): void {
    this.#leaderEpoch = this.#partition.leaderEpoch
    this.#status = undefined
  }

  update(status: QueueStatus, scanned: ScannedRange): void {
    // A leader that was not accepted yet may have scanned from too high an offset, which says nothing about the limit.
    this.#isAtLimit = this.isLeaderAccepted && scanned.jobs.length > 0 && status.nextOffset <= scanned.from
    this.#status = status
    this.#staleAtMs = this.#clock.monotonic() + (status.nextChangeMs ?? Number.POSITIVE_INFINITY)
  }
}
