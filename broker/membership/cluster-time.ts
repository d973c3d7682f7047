/**
 * This node's view of cluster time. The active controller derives the time from the clocks of all nodes (`controller/liveness/node-clocks.ts`) and
 * includes it in each heartbeat response. Between responses, and while no controller is reachable, the node extrapolates with its monotonic
 * clock.
 *
 * This is the server's only source of wall-clock time. `test/architecture/code-rules.ts` lists the files that must read the local clock.
 *
 * A jump in cluster time means that several clocks are or were wrong together, as with virtual machines on one host. A forward jump must
 * not trigger time-based retention, so it is accepted only after it has persisted for a while.
 */
import { DIFFERENCE_MAX_MS } from '../../controller/liveness/node-clocks.ts'
import type { ClusterTime as ControllerTime } from '../../controller/requests/requests.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { sleep } from '../../protocol/retry.ts'
import type { Clock, Runtime } from '../../runtime/runtime.ts'
import type { SharedTime } from '../../runtime/shared-time.ts'

/**
 * The allowance for heartbeat transit time, by which the time from the controller lags. If the local clock is ahead by no more than this,
 * the local clock is used.
 */
const TRANSIT_MAX_MS = 1000
/** Readings of synchronized clocks differ by up to this, because they are whole milliseconds. */
const ROUNDING_MS = 2

/**
 * A heartbeat that was delayed by a network fault or a stalled process reports a time in the past. A local clock that agreed with the cluster
 * time before is therefore still used until the reports have disagreed with it for this long.
 */
const DISAGREEMENT_ACCEPTED_AFTER_MS = 30_000

/** `steady()` advances at this rate while it is ahead of the reports, so that it eventually follows clocks that were set back. */
const STEADY_RATE = 0.99

/** A forward jump in cluster time is accepted once it has persisted for this long. */
const JUMP_ACCEPTED_AFTER_MS = 3_600_000

/** How long work waits for the first cluster time before it uses the local clock. The time normally arrives within two heartbeats. */
const FIRST_REPORT_WAIT_MS = 3000
const FIRST_REPORT_POLL_MS = 20

/** Cluster time counts as missing once the controller has responded without it for this long. */
const MISSING_AFTER_MS = 5000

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
  readonly #timers: Runtime['timers']
  readonly #log: Runtime['log']
  /** The monotonic time of the first heartbeat response. */
  #firstResponseAtMs: number | undefined
  #lastReport: { readonly time: ControllerTime; readonly atMs: number } | undefined
  /** The offset to add to the monotonic clock to get the accepted cluster time. Undefined until the controller first reports a time. */
  #acceptedOffsetMs: number | undefined
  /** The offset of the time from which a forward jump is measured. It is above the accepted time only while the clocks disagree. */
  #jumpBaseOffsetMs: number | undefined
  /** The monotonic time at which the controller first reported a forward jump that has not been accepted yet. */
  #jumpedAtMs: number | undefined
  /** The offset of the local clock from the monotonic clock when a report last agreed with it, and since when the reports have disagreed. */
  #confirmed: { readonly offsetMs: number; disagreedAtMs?: number } | undefined
  /** The value of `steady()` at the last accepted report, and the monotonic time of that. */
  #lastSteady: { readonly ms: number; readonly atMs: number } | undefined

  constructor({ clock, timers, log }: Pick<Runtime, 'clock' | 'timers' | 'log'>) {
    this.#clock = clock
    this.#timers = timers
    this.#log = log
  }

  /**
   * Applies the time from a heartbeat response. `time` is undefined if the controller has no time yet; the previous report then stays
   * in effect.
   */
  update(time: ControllerTime | undefined): void {
    const atMs = this.#clock.monotonic()
    this.#firstResponseAtMs ??= atMs
    if (time === undefined) return
    this.#lastReport = { time, atMs }
    this.#compareLocalClock(time, atMs)
    const baseOffsetMs = this.#jumpBaseOffsetMs ?? time.atMostMs - atMs
    const jumpMs = Math.round(time.atLeastMs - atMs - baseOffsetMs)
    if (jumpMs > DIFFERENCE_MAX_MS) {
      if (this.#jumpedAtMs === undefined) this.#log.warn('clock.jumped', { aheadMs: jumpMs, countsInMs: JUMP_ACCEPTED_AFTER_MS })
      this.#jumpedAtMs ??= atMs
      if (atMs - this.#jumpedAtMs < JUMP_ACCEPTED_AFTER_MS) return
    }
    this.#jumpedAtMs = undefined
    this.#acceptedOffsetMs = time.atLeastMs - atMs
    // A slow clock lowers the bound until a majority outvotes it. The return to the previous time is not a jump.
    this.#jumpBaseOffsetMs = isUndecided(time) ? Math.max(baseOffsetMs, this.#acceptedOffsetMs) : this.#acceptedOffsetMs
    this.#lastSteady = { ms: this.steady(), atMs }
  }

  get isShared(): boolean {
    return (this.#lastReport?.time.clockCount ?? 0) > 1
  }

  /** True if the controller responds, but has too few clocks to compute the cluster time. */
  get isMissing(): boolean {
    const nowMs = this.#clock.monotonic()
    return this.#lastReport === undefined && nowMs - (this.#firstResponseAtMs ?? nowMs) >= MISSING_AFTER_MS
  }

  /**
   * Resolves when the cluster time is known, or a few seconds after `sinceMs` (monotonic). By default that is the first heartbeat response,
   * so that requests are delayed only at startup in a cluster that stays without a time.
   */
  async whenKnown(sinceMs = this.#firstResponseAtMs ?? this.#clock.monotonic()): Promise<void> {
    while (this.#lastReport === undefined && this.#clock.monotonic() - sinceMs < FIRST_REPORT_WAIT_MS)
      await sleep(FIRST_REPORT_POLL_MS, this.#timers)
  }

  /**
   * The best estimate of the current time: the local clock, clamped to the bounds. If no majority of the clocks agrees, it is the lower
   * bound, so that nothing becomes due early.
   */
  now(): number {
    const estimateMs = this.skew?.clusterMs ?? this.#clock.now()
    return Math.min(Math.max(estimateMs, this.atLeast() ?? estimateMs), this.atMost())
  }

  /**
   * How far `now()` can be behind the other nodes. If it does not come from the local clock, it lags by the transit time of the heartbeats.
   * A delay starts this much later, so that another node does not end it early.
   */
  get lagMaxMs(): number {
    const differenceMs = Math.abs(this.#clock.now() - this.now())
    return differenceMs <= ROUNDING_MS ? 0 : Math.min(differenceMs, TRANSIT_MAX_MS)
  }

  /** The current time if the clocks of several machines have agreed on it, and otherwise undefined. */
  agreed(): number | undefined {
    return this.#lastReport === undefined || !this.isShared || isUndecided(this.#lastReport.time) ? undefined : this.now()
  }

  atLeast(): number | undefined {
    return this.#acceptedOffsetMs === undefined ? undefined : Math.floor(this.#clock.monotonic() + this.#acceptedOffsetMs)
  }

  /**
   * The lower bound, except that a delayed heartbeat does not set it back. Use it to start a clock that then runs on its own, which would
   * keep the error. It is the local clock while the cluster time is unknown.
   */
  steady(): number {
    const atLeastMs = this.atLeast() ?? this.now()
    if (this.#lastSteady === undefined) return atLeastMs
    const earlierMs = this.#lastSteady.ms + (this.#clock.monotonic() - this.#lastSteady.atMs) * STEADY_RATE
    return Math.max(atLeastMs, Math.min(Math.floor(earlierMs), this.atMost()))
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
    if (!isUndecided(time)) return undefined
    return { kind: 'undecided', differenceMs: atMostMs - atLeastMs, ownMs, clusterMs: atLeastMs }
  }

  /** Throws a retriable error while no majority of the clocks agrees. A due time that is computed from the wrong one cannot be corrected. */
  checkDecided(): void {
    if (this.#lastReport === undefined || !isUndecided(this.#lastReport.time)) return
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

function isUndecided({ atLeastMs, atMostMs }: ControllerTime): boolean {
  return atMostMs - atLeastMs > DIFFERENCE_MAX_MS
}
