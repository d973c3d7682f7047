/**
 * Computes cluster time: the median of the clocks that nodes report in their heartbeats. The controller's own clock has no extra weight.
 *
 * Each clock is stored as an offset from this node's monotonic clock, so it stays usable after its node stops sending heartbeats.
 */
import type { Clock } from '../../runtime/runtime.ts'
import { machineCount, onePerMachine } from '../metadata/machines.ts'
import type { MetadataImage } from '../metadata/image.ts'
import type { ClusterTime } from '../requests/requests.ts'

/** Two clocks that differ by more than this are considered skewed. A smaller difference could be caused by a delayed heartbeat. */
export const DIFFERENCE_MAX_MS = 30_000

export class NodeClocks {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #agreedTime: (() => number | undefined) | undefined
  readonly #offsetsMs = new Map<number, number>()

  /** `agreedTime` returns the cluster time that this node has last received, advanced to the present, if the clocks agreed on it. */
  constructor(clock: Pick<Clock, 'monotonic'>, agreedTime?: () => number | undefined) {
    this.#clock = clock
    this.#agreedTime = agreedTime
  }

  /** Discards all clocks when this node becomes the active controller. */
  restart(): void {
    this.#offsetsMs.clear()
  }

  /** Records the wall clock time from a node's heartbeat. */
  recordClock(nodeId: number, clockMs: number | undefined): void {
    if (clockMs !== undefined) this.#offsetsMs.set(nodeId, clockMs - this.#clock.monotonic())
  }

  /**
   * Returns the cluster time. Undefined until a majority of machines have reported their clocks, so that one wrong clock cannot determine it.
   */
  time({ nodes }: Pick<MetadataImage, 'nodes'>): ClusterTime | undefined {
    // The nodes of a machine share a clock, which counts once.
    const all = [...nodes.values()]
    const known = onePerMachine(all.filter(({ nodeId }) => this.#offsetsMs.has(nodeId)))
      .flatMap(({ nodeId }) => this.#offsetsMs.get(nodeId) ?? [])
      .sort((a, b) => a - b)
    if (known.length * 2 <= machineCount(all)) return undefined
    // With an even number of clocks, the two middle values give the lower and upper bound.
    const at = (index: number): number => Math.max(0, Math.round(this.#clock.monotonic() + (known[index] as number)))
    const middle = (known.length - 1) / 2
    const bounds = { atLeastMs: at(Math.floor(middle)), atMostMs: at(Math.ceil(middle)), clockCount: known.length }
    // If they disagree, as when one of three clocks is wrong and another node is down, the previous cluster time breaks the tie.
    const agreedMs = bounds.atMostMs - bounds.atLeastMs > DIFFERENCE_MAX_MS ? this.#agreedTime?.() : undefined
    if (agreedMs === undefined) return bounds
    const nearerMs = agreedMs - bounds.atLeastMs <= bounds.atMostMs - agreedMs ? bounds.atLeastMs : bounds.atMostMs
    return Math.abs(nearerMs - agreedMs) > DIFFERENCE_MAX_MS ? bounds : { ...bounds, atLeastMs: nearerMs, atMostMs: nearerMs }
  }
}
