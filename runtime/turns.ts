/** Spreads long computations over turns of the event loop, so that they do not delay heartbeats and other requests. */
import type { Runtime, Timers } from './runtime.ts'

export type Turns = Pick<Timers, 'nextTurn'>

/** Suits work of up to some tens of microseconds per item. */
const ITEMS_PER_TURN = 1000

/** How long work may run before it yields. */
export const SLICE_MS = 20

/** Resolves after the I/O events that are already pending. */
export function nextTurn(timers: Turns): Promise<void> {
  return new Promise((resolve) => timers.nextTurn(resolve))
}

/** Visits the items in order, `perTurn` of them in each turn. The first ones are visited at once. */
export async function forEachInTurns<Item>(
  timers: Turns,
  items: Iterable<Item>,
  visit: (item: Item, at: number) => unknown,
  perTurn: number = ITEMS_PER_TURN,
): Promise<void> {
  let at = 0
  for (const item of items) {
    if (at > 0 && at % perTurn === 0) await nextTurn(timers)
    visit(item, at++)
  }
}

/** Like `forEachInTurns`, and returns the results. */
export async function mapInTurns<Item, Result>(
  timers: Turns,
  items: Iterable<Item>,
  map: (item: Item, at: number) => Result,
  perTurn?: number,
): Promise<Result[]> {
  const results: Result[] = []
  await forEachInTurns(timers, items, (item, at) => results.push(map(item, at)), perTurn)
  return results
}

/** Splits the items into arrays of at most `size`. */
export function* chunksOf<Item>(items: Iterable<Item>, size: number = ITEMS_PER_TURN): Generator<Item[]> {
  let chunk: Item[] = []
  for (const item of items) {
    if (chunk.push(item) < size) continue
    yield chunk
    chunk = []
  }
  if (chunk.length > 0) yield chunk
}

/**
 * Shares each turn among the work of many callers. Work runs at once while the current slice has time left, and otherwise in the order of
 * arrival in later turns.
 */
export class TimeSlices {
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>
  readonly #sliceMs: number
  readonly #workMsMin: number
  readonly #waiting = new Set<() => void>()
  /** The time that work has taken in this turn. While it is above 0, the next turn is scheduled. */
  #usedMs = 0

  /** Only the synchronous part of the work is timed. `perTurn` also limits work that spends its time in microtasks. */
  constructor(runtime: Pick<Runtime, 'clock' | 'timers'>, sliceMs: number = SLICE_MS, perTurn: number = Number.POSITIVE_INFINITY) {
    this.#runtime = runtime
    this.#sliceMs = sliceMs
    this.#workMsMin = sliceMs / perTurn
  }

  run<Result>(work: () => Promise<Result>): Promise<Result> {
    return new Promise((resolve) => this.call(() => resolve(new Promise<Result>((started) => started(work())))))
  }

  /** Like `run`, for work that has no result and does not throw. */
  call(work: () => void): void {
    if (this.#usedMs < this.#sliceMs && this.#waiting.size === 0) this.#timed(work)
    else this.#waiting.add(() => this.#timed(work))
  }

  #timed(work: () => void): void {
    const { clock, timers } = this.#runtime
    const startedMs = clock.monotonic()
    work()
    const tookMs = Math.max(this.#workMsMin, clock.monotonic() - startedMs)
    if (this.#usedMs === 0 && tookMs > 0) timers.nextTurn(() => this.#beginTurn())
    this.#usedMs += tookMs
  }

  #beginTurn(): void {
    this.#usedMs = 0
    for (const start of this.#waiting) {
      if (this.#usedMs >= this.#sliceMs) return
      this.#waiting.delete(start)
      start()
    }
  }
}
