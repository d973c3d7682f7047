/**
 * Divides the ready messages of one queue among the nodes that have AMQP or STOMP consumers, in proportion to their consumers.
 *
 * A node has no request pending between a response and its next request. If it has credit left, the others wait for it briefly instead of
 * taking its share. They do not wait if the backlog is large enough for all.
 */
import type { Clock, Timers } from '../../runtime/runtime.ts'
import { waitAtMost } from '../../protocol/retry.ts'

/** How long after a response the node's next request is expected. */
const RETURN_MS = 50

export interface Poll {
  readonly worker: string
  readonly max: number
}

export class ConsumerShares {
  readonly #runtime: { readonly clock: Clock; readonly timers: Timers }
  readonly #consumerCountOf: (worker: string) => number
  /** The expected requests, by worker, oldest first. */
  readonly #expected = new Map<string, Poll & { readonly untilMs: number }>()
  #onArrival: (() => void) | undefined

  constructor(runtime: { readonly clock: Clock; readonly timers: Timers }, consumerCountOf: (worker: string) => number) {
    this.#runtime = runtime
    this.#consumerCountOf = consumerCountOf
  }

  arrived(worker: string): void {
    this.#expected.delete(worker)
    this.#onArrival?.()
  }

  answered({ worker, max }: Poll, leasedCount: number): void {
    this.#forgetLate()
    if (leasedCount < max) this.#expected.set(worker, { worker, max, untilMs: this.#runtime.clock.monotonic() + RETURN_MS })
  }

  /** Returns undefined if the polls may divide `count` messages now. Otherwise, call it again when the promise resolves. */
  gather(pending: () => readonly Poll[], count: number): Promise<void> | undefined {
    const first = this.#forgetLate()
    if (first === undefined) return undefined
    const polls = pending()
    const shares = this.divide([...polls, ...this.#expected.values()], count).slice(0, polls.length)
    if (Math.min(count, sum(polls.map(({ max }) => max))) <= sum(shares)) return undefined
    const arrival = new Promise<void>((resolve) => {
      this.#onArrival = resolve
    })
    return waitAtMost(this.#runtime.timers, Math.max(1, first.untilMs - this.#runtime.clock.monotonic()), arrival)
  }

  /** The share of each poll, rounded up. Whatever a poll has no credit for goes to the others. */
  divide(polls: readonly Poll[], count: number): number[] {
    if (polls.length < 2) return polls.map(({ max }) => max)
    const nodes = polls.map(({ worker, max }) => ({ max, consumers: Math.max(1, this.#consumerCountOf(worker)) }))
    let [left, consumersLeft] = [count, sum(nodes.map(({ consumers }) => consumers))]
    for (const { max, consumers } of nodes.toSorted((a, b) => a.max / a.consumers - b.max / b.consumers)) {
      if (max / consumers > left / consumersLeft) break
      left -= max
      consumersLeft -= consumers
    }
    if (consumersLeft === 0) return nodes.map(({ max }) => max)
    return nodes.map(({ max, consumers }) => Math.min(max, Math.max(1, Math.ceil((left * consumers) / consumersLeft))))
  }

  /** Returns the oldest request that is still expected. */
  #forgetLate(): { readonly untilMs: number } | undefined {
    for (const expected of this.#expected.values()) {
      if (expected.untilMs > this.#runtime.clock.monotonic()) return expected
      this.#expected.delete(expected.worker)
    }
    return undefined
  }
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, number) => total + number, 0)
}
