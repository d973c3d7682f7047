/**
 * Computes cluster time: the median of the clocks that nodes report in their heartbeats. The controller's own clock has no extra weight.
 *
 * Each clock is stored as an offset from this node's monotonic clock, so it stays usable after its node stops sending heartbeats.
 */
import type { Clock } from '../runtime/runtime.ts'
import { machineCount, onePerMachine } from './machines.ts'
import type { MetadataImage } from './metadata/image.ts'
import type { ClusterTime } from './requests.ts'

export class NodeClocks {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #offsetsMs = new Map<number, number>()

  constructor(clock: Pick<Clock, 'monotonic'>) {
    this.#clock = clock
  }

  /** Discards all clocks when this node becomes the active controller. */
  restart(): void {
    this.#offsetsMs.clear()
  }

  /** Records the wall clock time from a node's heartbeat. `clockMs` is undefined for nodes of older versions, which do not send it. */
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
    return { atLeastMs: at(Math.floor(middle)), atMostMs: at(Math.ceil(middle)), clockCount: known.length }
  }
}
