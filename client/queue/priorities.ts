/**
 * Shares the slots of one `concurrency` among the work sessions of several queues, in strict order or by weight.
 *
 * The queue is chosen when a slot is free, not when a job is leased, so prefetched jobs have no advantage. A queue whose node probably has
 * jobs takes part in the choice, and the slot then stays free until the node has responded.
 */
import type { Timer, Timers } from '../../runtime/runtime.ts'
import type { DispatchedSession, Dispatcher } from './dispatcher.ts'
import type { Lease } from './lease.ts'
import type { WorkSettings } from './settings.ts'
import type { Worker } from './worker.ts'

/** After this long without a free slot, the queues stop prefetching, so that their jobs go to other workers. */
const SATURATED_MS = 300

interface Lane extends DispatchedSession {
  /** What each start adds to `pass`: the inverse of the weight, or 0 in strict order. */
  readonly stride: number
  /** The lane with the lowest pass is next (stride scheduling). Among equals, the first one is. */
  pass: number
  waiting: Lease[]
  readonly running: Set<Promise<void>>
}

export class PrioritySlots {
  readonly #lanes: Lane[] = []
  readonly #timers: Timers
  /** The workers of all lanes, if they share their limits. */
  readonly #sharing: Worker[] | undefined
  /** Set while no job can start. */
  #saturation: Timer | undefined
  #freeCount: number
  /** The pass of the last start. An idle lane does not fall behind it, and therefore saves up no turns. */
  #pass = 0
  /** The lane for whose next job the free slots are reserved. */
  #awaited: Lane | undefined
  /** The number of sessions that are running a suspect job alone, or waiting to do so. */
  #aloneCount = 0
  #lastAlone: Promise<void> = Promise.resolve()

  constructor({ concurrency, limits }: WorkSettings, timers: Timers) {
    this.#timers = timers
    this.#sharing = limits.sharedBy && []
    this.#freeCount = concurrency
  }

  /** Adds a queue. Without weights, it has a lower priority than the earlier ones. */
  addLane(session: DispatchedSession, weight: number | undefined): Dispatcher {
    const lane: Lane = { ...session, stride: weight === undefined ? 0 : 1 / weight, pass: 0, waiting: [], running: new Set() }
    this.#lanes.push(lane)
    this.#sharing?.push(lane.worker)
    lane.worker.pausesWith = this.#sharing
    return {
      capacity: () => this.#capacityOf(lane),
      add: (lease) => {
        lane.waiting.push(lease)
        this.#dispatch()
      },
      clear: () => void (lane.waiting = []),
      idle: async () => {
        await Promise.all(lane.running)
      },
      alone: (run) => (this.#lastAlone = this.#runAlone(this.#lastAlone, run)),
      onOutlook: () => this.#dispatch(),
    }
  }

  #capacityOf(lane: Lane): number {
    lane.waiting = lane.waiting.filter(({ state }) => state === 'waiting')
    const isOutranked = lane.stride === 0 && this.#awaited !== undefined && this.#lanes.indexOf(this.#awaited) < this.#lanes.indexOf(lane)
    return (isOutranked || this.#aloneCount > 0 ? 0 : this.#freeCount) - lane.waiting.length
  }

  async #runAlone(previous: Promise<void>, run: () => Promise<void>): Promise<void> {
    this.#aloneCount++
    for (const { worker } of this.#lanes) worker.releaseWaiting()
    await previous
    await Promise.all(this.#lanes.map(({ running, confirmed }) => Promise.all(running).then(confirmed)))
    await run()
    this.#aloneCount--
    this.#scheduleAll()
  }

  #dispatch(): void {
    const before = this.#awaited
    this.#awaited = undefined
    while (this.#freeCount > 0 && this.#aloneCount === 0) {
      this.#setSaturated(false)
      const lane = this.#nextLane()
      const lease = lane?.waiting.shift()
      if (lane === undefined || lease === undefined) {
        this.#awaited = lane
        break
      }
      if (lease.state === 'waiting') this.#start(lane, lease)
    }
    if (this.#freeCount === 0 || this.#aloneCount > 0) this.#saturation ??= this.#timers.after(SATURATED_MS, () => this.#setSaturated(true))
    if (this.#awaited !== before) this.#scheduleAll()
  }

  #setSaturated(isSaturated: boolean): void {
    for (const { worker } of this.#lanes) worker.setSaturated(isSaturated)
    if (isSaturated) return
    this.#saturation?.cancel()
    this.#saturation = undefined
  }

  #nextLane(): Lane | undefined {
    let next: Lane | undefined
    for (const lane of this.#lanes) {
      lane.pass = Math.max(lane.pass, this.#pass)
      if ((next === undefined || lane.pass < next.pass) && (lane.waiting.length > 0 || lane.worker.expectsJobs)) next = lane
    }
    return next
  }

  #start(lane: Lane, lease: Lease): void {
    this.#freeCount--
    this.#pass = lane.pass
    lane.pass += lane.stride
    const handled = lane.handle([lease]).then(() => {
      lane.running.delete(handled)
      this.#freeCount++
      this.#dispatch()
      this.#scheduleAll()
    })
    lane.running.add(handled)
    this.#scheduleAll()
  }

  #scheduleAll(): void {
    for (const { worker } of this.#lanes) worker.schedule()
  }
}
