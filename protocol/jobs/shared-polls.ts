/**
 * Combines the waits for the jobs of one queue partition into a few long polls, each for many jobs.
 *
 * A poll returns as soon as one of its jobs has finished. The waits are therefore sorted, so that mainly the poll with the oldest jobs is
 * repeated.
 */
import type { Timers } from '../../runtime/runtime.ts'
import { DESCRIBED_JOBS_MAX } from './job-results.ts'

/** If this many polls have room for more jobs, they are replaced by fuller ones. */
const PARTIAL_POLLS_MAX = 8

/** A request costs about as much as this many waits. */
const SPREAD_WAITS_MIN = 100

interface Poll<Wait> {
  readonly waits: Set<Wait>
  readonly abort: AbortController
}

/** Sends one long poll, and must not reject. Resolves with a function that is called for each wait that is still open, and may remove it. */
export type SendPoll<Wait> = (waits: readonly Wait[], signal: AbortSignal) => Promise<(wait: Wait) => void>

export class SharedPolls<Wait extends { readonly order: number }> {
  readonly #timers: Timers
  readonly #send: SendPoll<Wait>
  readonly #onIdle: () => void
  readonly #unpolled = new Set<Wait>()
  /** The latest poll of each wait, which may have ended. */
  readonly #polled = new Map<Wait, Poll<Wait>>()
  readonly #polls = new Set<Poll<Wait>>()
  readonly #spread: number
  #isScheduled = false

  /** With a `spread` above 1, many waits are divided among about that many polls, so that each result repeats fewer of the others. */
  constructor(timers: Timers, send: SendPoll<Wait>, onIdle: () => void, spread = 1) {
    this.#spread = spread
    this.#timers = timers
    this.#send = send
    this.#onIdle = onIdle
  }

  add(wait: Wait): void {
    this.#unpolled.add(wait)
    this.#schedule()
  }

  remove(wait: Wait): void {
    const poll = this.#polled.get(wait)
    this.#polled.delete(wait)
    this.#unpolled.delete(wait)
    if (poll?.waits.delete(wait) === true && poll.waits.size === 0) this.#retire(poll)
  }

  /** Ends a poll, and schedules another one for its remaining waits. */
  #retire(poll: Poll<Wait>): void {
    if (this.#polls.delete(poll)) poll.abort.abort()
    for (const wait of poll.waits) this.#unpolled.add(wait)
    poll.waits.clear()
    this.#schedule()
  }

  #schedule(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    this.#timers.nextTurn(() => {
      const share = Math.max(SPREAD_WAITS_MIN, Math.ceil((this.#polled.size + this.#unpolled.size) / this.#spread))
      const size = this.#spread === 1 ? DESCRIBED_JOBS_MAX : Math.min(share, DESCRIBED_JOBS_MAX)
      const partial = [...this.#polls].filter(({ waits }) => waits.size < size / 2)
      if (this.#unpolled.size > 0 && partial.length >= PARTIAL_POLLS_MAX) for (const poll of partial) this.#retire(poll)
      const waits = [...this.#unpolled].sort((a, b) => a.order - b.order)
      this.#unpolled.clear()
      this.#isScheduled = false
      for (let at = 0; at < waits.length; at += size) void this.#poll(waits.slice(at, at + size))
      if (this.#polls.size === 0) this.#onIdle()
    })
  }

  async #poll(waits: readonly Wait[]): Promise<void> {
    const poll = { waits: new Set(waits), abort: new AbortController() }
    for (const wait of waits) this.#polled.set(wait, poll)
    this.#polls.add(poll)
    const deliver = await this.#send(waits, poll.abort.signal)
    // The call is over, so `#retire` has nothing to abort.
    this.#polls.delete(poll)
    for (const wait of poll.waits) deliver(wait)
    this.#retire(poll)
  }
}
