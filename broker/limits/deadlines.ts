/**
 * Schedules many deadlines on one timer, so that ten thousand parked requests do not need ten thousand timers.
 *
 * The deadlines form a binary heap, and the timer is armed for the earliest. Removal is lazy: an entry stays in the heap until it reaches
 * the top, or until more than half of the entries are removed ones.
 */
import TinyQueue from 'tinyqueue'
import type { Clock, Timer, Timers } from '../../runtime/runtime.ts'

export interface Deadline {
  /** The time at which the deadline expires, on the monotonic clock. */
  readonly atMs: number
  /** Called once, at `atMs` or later, unless the deadline was removed before. */
  expired(): void
}

interface Entry {
  readonly deadline: Deadline
  readonly atMs: number
  removed: boolean
}

const byTime = (a: Entry, b: Entry): number => a.atMs - b.atMs

export class Deadlines {
  readonly #clock: Clock
  readonly #timers: Timers
  #heap = new TinyQueue([], byTime)
  readonly #entries = new Map<Deadline, Entry>()
  #timer: Timer | undefined
  /** When the timer fires, or infinity if it is not armed. */
  #armedForMs = Number.POSITIVE_INFINITY

  constructor(clock: Clock, timers: Timers) {
    this.#clock = clock
    this.#timers = timers
  }

  get size(): number {
    return this.#entries.size
  }

  add(deadline: Deadline): void {
    const entry = { deadline, atMs: deadline.atMs, removed: false }
    this.#entries.set(deadline, entry)
    this.#heap.push(entry)
    if (deadline.atMs < this.#armedForMs) this.#arm(deadline.atMs)
  }

  remove(deadline: Deadline): void {
    const entry = this.#entries.get(deadline)
    if (entry === undefined) return
    entry.removed = true
    this.#entries.delete(deadline)
    if (this.#heap.length > 64 && this.#entries.size * 2 < this.#heap.length)
      this.#heap = new TinyQueue([...this.#entries.values()], byTime)
    if (this.#entries.size === 0) this.#disarm()
  }

  close(): void {
    this.#disarm()
    this.#entries.clear()
  }

  #arm(atMs: number): void {
    this.#timer?.cancel()
    this.#armedForMs = atMs
    this.#timer = this.#timers.after(Math.max(0, Math.ceil(atMs - this.#clock.monotonic())), () => this.#fire())
  }

  #disarm(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    this.#armedForMs = Number.POSITIVE_INFINITY
    this.#heap = new TinyQueue([], byTime)
  }

  #fire(): void {
    this.#timer = undefined
    this.#armedForMs = Number.POSITIVE_INFINITY
    const nowMs = this.#clock.monotonic()
    for (let first = this.#heap.peek(); first !== undefined && (first.removed || first.deadline.atMs <= nowMs); first = this.#heap.peek()) {
      this.#heap.pop()
      if (first.removed) continue
      this.#entries.delete(first.deadline)
      first.deadline.expired()
    }
    const next = this.#heap.peek()
    if (next !== undefined && next.deadline.atMs < this.#armedForMs) this.#arm(next.deadline.atMs)
  }
}
