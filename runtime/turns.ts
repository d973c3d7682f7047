/** Spreads long computations over turns of the event loop, so that they do not delay heartbeats and other requests. */
import type { Timers } from './runtime.ts'

export type Turns = Pick<Timers, 'nextTurn'>

/** Suits work of up to some tens of microseconds per item. */
const ITEMS_PER_TURN = 1000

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

/** Starts at most `perTurn` tasks in each turn, in the order of arrival. It suits tasks whose time is spent in microtasks. */
export class TurnQuota {
  readonly #timers: Turns
  readonly #perTurn: number
  readonly #waiting: (() => void)[] = []
  /** While it is above 0, the next turn is scheduled. */
  #startedCount = 0

  constructor(timers: Turns, perTurn: number) {
    this.#timers = timers
    this.#perTurn = perTurn
  }

  /** `task` must not throw synchronously. */
  run<Result>(task: () => Promise<Result>): Promise<Result> {
    if (this.#startedCount >= this.#perTurn) return new Promise((resolve) => this.#waiting.push(() => resolve(this.run(task))))
    if (this.#startedCount++ === 0) this.#timers.nextTurn(() => this.#beginTurn())
    return task()
  }

  #beginTurn(): void {
    this.#startedCount = 0
    for (const start of this.#waiting.splice(0, this.#perTurn)) start()
  }
}
