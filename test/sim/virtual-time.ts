/**
 * The virtual clock that all processes of a simulation share. It advances only when a test calls `step` or `advance`.
 *
 * Events run in order of their due time, and events with the same due time in the order in which they were scheduled. All promise callbacks
 * that an event triggers run before the next event, so a run is deterministic.
 */
import type { Clock, Timer, Timers } from '../../runtime/runtime.ts'

interface Entry {
  readonly atMs: number
  readonly order: number
  run: (() => void) | undefined
}

/** The initial time of the clock: a realistic Unix timestamp, in January 2027. */
const BEGIN_MS = 1_800_000_000_000

const SWEEP_SIZE_MIN = 256

export class VirtualTime implements Clock, Timers {
  nowMs = BEGIN_MS
  /** The scheduled events, as a binary min-heap by due time. Cancelled events remain in it for a while, with `run` cleared. */
  #heap: Entry[] = []
  /** The size at which the cancelled events are removed. Most are long timeouts, which would make the heap many times deeper. */
  #sweepSize = SWEEP_SIZE_MIN
  #order = 0
  #eventCount = 0

  /** Events run so far. */
  get eventCount(): number {
    return this.#eventCount
  }

  /** Virtual milliseconds since the simulation started. */
  get elapsedMs(): number {
    return this.nowMs - BEGIN_MS
  }

  now(): number {
    return Math.floor(this.nowMs)
  }

  monotonic(): number {
    return this.nowMs
  }

  after(delayMs: number, run: () => void): Timer {
    const entry: Entry = { atMs: this.nowMs + Math.max(0, delayMs), order: this.#order++, run }
    this.#push(entry)
    return {
      cancel: () => {
        entry.run = undefined
      },
    }
  }

  every(periodMs: number, run: () => void): Timer {
    let timer: Timer
    const again = (): void => {
      timer = this.after(periodMs, again)
      run()
    }
    timer = this.after(periodMs, again)
    return { cancel: () => timer.cancel() }
  }

  nextTurn(run: () => void): void {
    this.after(0, run)
  }

  /** Runs the next event that is due by `untilMs`, and the promise callbacks that it triggers. Returns false if there is no such event. */
  async step(untilMs: number): Promise<boolean> {
    for (;;) {
      const next = this.#heap[0]
      if (next === undefined || next.atMs > untilMs) return false
      this.#pop()
      const { run } = next
      if (run === undefined) continue
      this.nowMs = Math.max(this.nowMs, next.atMs)
      this.#eventCount++
      run()
      await settle()
      return true
    }
  }

  /** Advances the clock by `ms`, running the events that become due. */
  async advance(ms: number): Promise<void> {
    const untilMs = this.nowMs + ms
    await turn()
    while (await this.step(untilMs)) continue
    this.nowMs = untilMs
  }

  #push(entry: Entry): void {
    if (this.#heap.length >= this.#sweepSize) {
      // A sorted array is a valid heap.
      this.#heap = this.#heap.filter(({ run }) => run !== undefined).sort((a, b) => a.atMs - b.atMs || a.order - b.order)
      this.#sweepSize = Math.max(SWEEP_SIZE_MIN, 3 * this.#heap.length)
    }
    const heap = this.#heap
    let at = heap.push(entry) - 1
    while (at > 0) {
      const parent = (at - 1) >> 1
      if (!isBefore(entry, heap[parent] as Entry)) break
      heap[at] = heap[parent] as Entry
      at = parent
    }
    heap[at] = entry
  }

  #pop(): void {
    const heap = this.#heap
    const last = heap.pop() as Entry
    if (heap.length === 0) return
    let at = 0
    for (;;) {
      let child = 2 * at + 1
      if (child >= heap.length) break
      if (child + 1 < heap.length && isBefore(heap[child + 1] as Entry, heap[child] as Entry)) child++
      if (!isBefore(heap[child] as Entry, last)) break
      heap[at] = heap[child] as Entry
      at = child
    }
    heap[at] = last
  }
}

function isBefore(a: Entry, b: Entry): boolean {
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.order < b.order)
}

/**
 * Waits until all pending promise callbacks have run. It uses `nextTick`, because a full event loop turn would cost more than most
 * simulated events do.
 */
function settle(): Promise<void> {
  return new Promise<void>((resolve) => process.nextTick(resolve))
}

/** Yields to the real event loop, which `nextTick` alone would starve. */
function turn(): Promise<void> {
  return new Promise<void>((resolve) => setImmediate(resolve))
}
