/**
 * The time of the cluster, as this node knows it. The active controller works it out from the clocks of all nodes
 * (`controller/node-clocks.ts`), and sends it with each answer to a heartbeat. In between, and while no controller answers, this node
 * counts on by its monotonic clock.
 *
 * The time of a cluster never really jumps. If it seems to, clocks are wrong now or were wrong before, such as those of all virtual
 * machines on one host. A time that has jumped ahead must not delete records for their age. So it counts only after it has lasted for a
 * while.
 */
import type { ClusterTime as ToldTime } from '../../controller/requests.ts'
import type { Clock, Runtime } from '../../runtime/runtime.ts'
import type { SharedTime } from '../../runtime/shared-time.ts'

/** A larger difference is a wrong clock, and not a heartbeat that was held up on its way. */
const DIFFERENCE_MAX_MS = 30_000

/** The controller's time lags by the transit time of heartbeats. A local clock that is ahead by no more than this is taken as correct. */
const TRANSIT_MAX_MS = 1000

/** A jump ahead that nobody has corrected after this time is believed. */
const JUMP_LASTS_MS = 3_600_000

/** What is wrong with the clock of this node, or with those of the cluster. */
export interface ClockTrouble {
  readonly kind: 'ahead' | 'behind' | 'undecided'
  readonly differenceMs: number
  readonly ownMs: number
  /** The time by the other clocks. If they disagree, the earliest time it can be. */
  readonly clusterMs: number
}

export class ClusterTime implements SharedTime {
  readonly #clock: Clock
  readonly #log: Runtime['log']
  #told: { readonly time: ToldTime; readonly atMs: number } | undefined
  /** The believed time minus the monotonic clock. */
  #believedAheadMs: number | undefined
  /** Since when (monotonic) the controller tells a later time than can have passed. */
  #jumpedAtMs: number | undefined

  constructor({ clock, log }: Pick<Runtime, 'clock' | 'log'>) {
    this.#clock = clock
    this.#log = log
  }

  /**
   * Takes the time from the answer to a heartbeat. Undefined: the controller does not know the time, or is of an older version. The last
   * time it told still holds.
   */
  told(time: ToldTime | undefined): void {
    if (time === undefined) return
    const atMs = this.#clock.monotonic()
    this.#told = { time, atMs }
    const jumpMs = time.atLeastMs - (this.atLeast() ?? time.atLeastMs)
    if (jumpMs > DIFFERENCE_MAX_MS) {
      if (this.#jumpedAtMs === undefined) this.#log.warn('clock.jumped', { aheadMs: jumpMs, countsInMs: JUMP_LASTS_MS })
      this.#jumpedAtMs ??= atMs
      if (atMs - this.#jumpedAtMs < JUMP_LASTS_MS) return
    }
    this.#jumpedAtMs = undefined
    this.#believedAheadMs = time.atLeastMs - atMs
  }

  get isShared(): boolean {
    return (this.#told?.time.clockCount ?? 0) > 1
  }

  atLeast(): number | undefined {
    return this.#believedAheadMs === undefined ? undefined : Math.floor(this.#clock.monotonic() + this.#believedAheadMs)
  }

  atMost(): number {
    const ownMs = this.#clock.now()
    if (this.#told === undefined) return ownMs
    const clusterMs = this.#since(this.#told.time.atMostMs, this.#told.atMs)
    return ownMs > clusterMs && ownMs - clusterMs <= TRANSIT_MAX_MS ? ownMs : clusterMs
  }

  get trouble(): ClockTrouble | undefined {
    if (this.#told === undefined || !this.isShared) return undefined
    const { time, atMs } = this.#told
    const [ownMs, atLeastMs, atMostMs] = [this.#clock.now(), this.#since(time.atLeastMs, atMs), this.#since(time.atMostMs, atMs)]
    if (ownMs - atMostMs > DIFFERENCE_MAX_MS) return { kind: 'ahead', differenceMs: ownMs - atMostMs, ownMs, clusterMs: atMostMs }
    if (atLeastMs - ownMs > DIFFERENCE_MAX_MS) return { kind: 'behind', differenceMs: atLeastMs - ownMs, ownMs, clusterMs: atLeastMs }
    if (atMostMs - atLeastMs <= DIFFERENCE_MAX_MS) return undefined
    return { kind: 'undecided', differenceMs: atMostMs - atLeastMs, ownMs, clusterMs: atLeastMs }
  }

  #since(ms: number, atMs: number): number {
    return Math.floor(ms + this.#clock.monotonic() - atMs)
  }
}
