/**
 * The leader's record of one follower's replication progress.
 *
 * ```
 * probe ──accepted──> replicate        probe sends one append at a time until the logs match; replicate pipelines them
 *   ^  <──rejected───   │
 *   │                   │ the next entry is compacted
 *   └──── snapshot <────┘
 * ```
 *
 * Entries up to `match` are durable on the follower, and `next` is the next entry to send. `match < next`.
 */
import { Inflights } from './inflights.ts'

export type ProgressState = 'probe' | 'replicate' | 'snapshot'

export class Progress {
  match: number
  next: number
  state: ProgressState = 'probe'
  /** The index of the snapshot being sent, in state `snapshot`. */
  pendingSnapshot = 0
  /** Whether the follower has responded since the leader's last quorum check. */
  isRecentlyActive = false
  /** Whether the follower responded between the last two quorum checks. */
  wasRecentlyActive = false
  /**
   * Whether appends to the follower are paused, because a probe is outstanding or too many appends are in flight. Cleared when the follower
   * responds to an append or a heartbeat.
   */
  isFlowPaused = false
  readonly isLearner: boolean
  readonly inflights: Inflights

  constructor(match: number, next: number, isLearner: boolean, inflights: Inflights) {
    this.match = match
    this.next = next
    this.isLearner = isLearner
    this.inflights = inflights
  }

  get isPaused(): boolean {
    return this.state === 'snapshot' || this.isFlowPaused
  }

  becomeProbe(): void {
    const next = this.state === 'snapshot' ? Math.max(this.match + 1, this.pendingSnapshot + 1) : this.match + 1
    this.#enter('probe')
    this.next = next
  }

  becomeReplicate(): void {
    this.#enter('replicate')
    this.next = this.match + 1
  }

  becomeSnapshot(index: number): void {
    this.#enter('snapshot')
    this.pendingSnapshot = index
    this.next = index + 1
  }

  /** Records that an append with `count` entries was sent. */
  sent(count: number, bytes: number): void {
    if (this.state === 'probe') {
      this.isFlowPaused = true
      return
    }
    if (count > 0) {
      this.next += count
      this.inflights.add(this.next - 1, bytes)
    }
    this.isFlowPaused = this.inflights.isFull
  }

  /** Records an acknowledgement up to `index`. Returns false if it does not advance `match`. */
  update(index: number): boolean {
    this.next = Math.max(this.next, index + 1)
    if (index <= this.match) return false
    this.match = index
    this.isFlowPaused = false
    return true
  }

  /**
   * Handles a rejection of the append after entry `rejected`, where `hint` is the follower's suggested match index. Returns false if the
   * rejection is stale. `next` never drops below `match`.
   */
  handleRejection(rejected: number, hint: number): boolean {
    if (this.state === 'replicate') {
      if (rejected <= this.match) return false
      this.next = this.match + 1
      return true
    }
    // Only the probe after entry `next - 1` is outstanding, so any other rejection is stale.
    if (this.next - 1 !== rejected) return false
    this.next = Math.max(Math.min(rejected, hint + 1), this.match + 1)
    this.isFlowPaused = false
    return true
  }

  #enter(state: ProgressState): void {
    this.state = state
    this.pendingSnapshot = 0
    this.isFlowPaused = false
    this.inflights.reset()
  }
}
