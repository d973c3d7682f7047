/**
 * This node's view of cluster time. The active controller derives the time from the clocks of all nodes (`controller/node-clocks.ts`) and
 * includes it in each heartbeat response. Between responses, and while no controller is reachable, the node extrapolates with its monotonic
 * clock.
 *
 * A jump in cluster time means that several clocks are or were wrong together, as with virtual machines on one host. A forward jump must
 * not trigger time-based retention, so it is accepted only after it has persisted for a while.
 */
import type { ClusterTime as ControllerTime } from '../../controller/requests.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Clock, Runtime } from '../../runtime/runtime.ts'
import type { SharedTime } from '../../runtime/shared-time.ts'

/** Two clocks that differ by more than this are considered skewed. A smaller difference could be caused by a delayed heartbeat. */
const DIFFERENCE_MAX_MS = 30_000

/**
 * The allowance for heartbeat transit time, by which the time from the controller lags. If the local clock is ahead by no more than this,
 * the local clock is used.
 */
const TRANSIT_MAX_MS = 1000

/**
 * A heartbeat that was delayed by a network fault or a stalled process reports a time in the past. A local clock that agreed with the cluster
 * time before is therefore still used until the reports have disagreed with it for this long.
 */
const DISAGREEMENT_ACCEPTED_AFTER_MS = 30_000

/** A forward jump in cluster time is accepted once it has persisted for this long. */
const JUMP_ACCEPTED_AFTER_MS = 3_600_000

/** Clock skew between this node and the cluster, or among the nodes if `kind` is `undecided`. */
export interface ClockSkew {
  readonly kind: 'ahead' | 'behind' | 'undecided'
  readonly differenceMs: number
  readonly ownMs: number
  /** The time according to the other nodes' clocks. If those clocks disagree, this is the lower bound of cluster time. */
  readonly clusterMs: number
}

export class ClusterTime implements SharedTime {
  readonly #clock: Clock
  readonly #log: Runtime['log']
  #lastReport: { readonly time: ControllerTime; readonly atMs: number } | undefined
  /** The offset to add to the monotonic clock to get the accepted cluster time. Undefined until the controller first reports a time. */
  #acceptedOffsetMs: number | undefined
  /** The monotonic time at which the controller first reported a forward jump that has not been accepted yet. */
  #jumpedAtMs: number | undefined
  /** The offset of the local clock from the monotonic clock when a report last agreed with it, and since when the reports have disagreed. */
  #confirmed: { readonly offsetMs: number; disagreedAtMs?: number } | undefined

  constructor({ clock, log }: Pick<Runtime, 'clock' | 'log'>) {
    this.#clock = clock
    this.#log = log
  }

  /**
   * Applies the time from a heartbeat response. `time` is undefined if the controller has no time yet or runs an older version; the
   * previous report then stays in effect.
   */
  update(time: ControllerTime | undefined): void {
    if (time === undefined) return
    const atMs = this.#clock.monotonic()
    this.#lastReport = { time, atMs }
    this.#compareLocalClock(time, atMs)
    const jumpMs = time.atLeastMs - (this.atLeast() ?? time.atLeastMs)
    if (jumpMs > DIFFERENCE_MAX_MS) {
      if (this.#jumpedAtMs === undefined) this.#log.warn('clock.jumped', { aheadMs: jumpMs, countsInMs: JUMP_ACCEPTED_AFTER_MS })
      this.#jumpedAtMs ??= atMs
      if (atMs - this.#jumpedAtMs < JUMP_ACCEPTED_AFTER_MS) return
    }
    this.#jumpedAtMs = undefined
    this.#acceptedOffsetMs = time.atLeastMs - atMs
  }

  get isShared(): boolean {
    return (this.#lastReport?.time.clockCount ?? 0) > 1
  }

  atLeast(): number | undefined {
    return this.#acceptedOffsetMs === undefined ? undefined : Math.floor(this.#clock.monotonic() + this.#acceptedOffsetMs)
  }

  atMost(): number {
    const ownMs = this.#clock.now()
    if (this.#lastReport === undefined) return ownMs
    const clusterMs = this.#extrapolate(this.#lastReport.time.atMostMs, this.#lastReport.atMs)
    const aheadMs = ownMs - clusterMs
    if (aheadMs <= TRANSIT_MAX_MS) return Math.max(ownMs, clusterMs)
    return aheadMs <= DIFFERENCE_MAX_MS && this.#isConfirmed(ownMs) ? ownMs : clusterMs
  }

  get skew(): ClockSkew | undefined {
    if (this.#lastReport === undefined || !this.isShared) return undefined
    const { time, atMs } = this.#lastReport
    const [ownMs, atLeastMs, atMostMs] = [
      this.#clock.now(),
      this.#extrapolate(time.atLeastMs, atMs),
      this.#extrapolate(time.atMostMs, atMs),
    ]
    if (ownMs - atMostMs > DIFFERENCE_MAX_MS) return { kind: 'ahead', differenceMs: ownMs - atMostMs, ownMs, clusterMs: atMostMs }
    if (atLeastMs - ownMs > DIFFERENCE_MAX_MS) return { kind: 'behind', differenceMs: atLeastMs - ownMs, ownMs, clusterMs: atLeastMs }
    if (atMostMs - atLeastMs <= DIFFERENCE_MAX_MS) return undefined
    return { kind: 'undecided', differenceMs: atMostMs - atLeastMs, ownMs, clusterMs: atLeastMs }
  }

  /** Throws a retriable error while no majority of the clocks agrees. A due time that is computed from the wrong one cannot be corrected. */
  checkDecided(): void {
    if (this.skew?.kind !== 'undecided') return
    const message =
      'cannot compute a due time, because the node clocks disagree; synchronize them with NTP, or start the nodes that are down'
    throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', message, { outcome: 'failed' })
  }

  #compareLocalClock({ atMostMs }: ControllerTime, atMs: number): void {
    const ownMs = this.#clock.now()
    if (Math.abs(ownMs - atMostMs) <= TRANSIT_MAX_MS) this.#confirmed = { offsetMs: ownMs - atMs }
    else if (this.#confirmed !== undefined) {
      this.#confirmed.disagreedAtMs ??= atMs
      if (atMs - this.#confirmed.disagreedAtMs >= DISAGREEMENT_ACCEPTED_AFTER_MS) this.#confirmed = undefined
    }
  }

  /** Whether a recent report agreed with the local clock, and that clock has not jumped since. */
  #isConfirmed(ownMs: number): boolean {
    return this.#confirmed !== undefined && Math.abs(ownMs - this.#clock.monotonic() - this.#confirmed.offsetMs) <= TRANSIT_MAX_MS
  }

  #extrapolate(ms: number, atMs: number): number {
    return Math.floor(ms + this.#clock.monotonic() - atMs)
  }
}
