/**
 * When each key may start its next jobs, under `limits.ratePerKey` or after a pause of the key. A *hold* is stored in the same batch as the
 * leases that cause it, so a failover allows no extra start. It is deleted once it has ended. Pure.
 */
import type { QueueKeyHold } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import { TimeQueue } from '../state/time-queue.ts'
import { startsPerSlot } from './rate-slot.ts'

export type KeyHold = Readonly<QueueKeyHold>

export interface KeyHoldRecord {
  readonly kind: 'key-hold'
  readonly key: number
  readonly value: KeyHold | null
}

export class KeyHolds {
  readonly #holds = new Map<number, KeyHold>()
  /** The keys by `#endOf`. */
  #ending = new TimeQueue()
  readonly #paused = new Set<number>()
  #intervalMs = 0
  #resumeCount = 0

  get all(): ReadonlyMap<number, KeyHold> {
    return this.#holds
  }

  /** When the next hold ends, in milliseconds since 1970. */
  get nextEndMs(): number | undefined {
    return this.#ending.first((key, endMs) => this.#endsAt(key, endMs))?.order
  }

  apply({ key, value }: KeyHoldRecord): void {
    this.#paused.delete(key)
    if (value === null) return void this.#holds.delete(key)
    this.#holds.set(key, value)
    this.#ending.add(key, this.#endOf(value))
    if (this.#pauseEndOf(value) > 0) this.#paused.add(key)
  }

  /** Applies the queue's rate, and `QueueProgress.resumeCount`. Returns whether either has changed. */
  configure(intervalMs: number, resumeCount: number): boolean {
    if (intervalMs === this.#intervalMs && resumeCount === this.#resumeCount) return false
    this.#intervalMs = intervalMs
    this.#resumeCount = resumeCount
    this.#ending = new TimeQueue()
    for (const [key, value] of this.#holds) this.apply({ kind: 'key-hold', key, value })
    return true
  }

  /** Shortens the holds that were stored by a coordinator whose clock was ahead of `nowMs`. */
  restart(nowMs: number): void {
    for (const [key, hold] of this.#holds)
      if (hold.writtenMs > nowMs) this.apply({ kind: 'key-hold', key, value: earlierHold(hold, hold.writtenMs - nowMs) })
  }

  pausedCount(nowMs: number): number {
    return this.#paused.values().reduce((count, key) => count + Number(this.#pauseEndOf(this.#holds.get(key)) > nowMs), 0)
  }

  /** At most `max` keys whose holds have ended. */
  ended(nowMs: number, max: number): number[] {
    const keys = new Set<number>()
    this.#ending.take(
      (endMs) => endMs <= nowMs && keys.size < max,
      (key, endMs) => (this.#endsAt(key, endMs) && keys.add(key) ? 'keep' : 'forget'),
    )
    return [...keys]
  }

  /** How many jobs of the key may start now. A key waits for at least half a slot, so that high rates do not need a round for each job. */
  startsOf(key: number, hold: KeyHold | undefined, nowMs: number): number {
    if (this.#pauseEndOf(hold) > nowMs) return 0
    if (this.#intervalMs === 0 || key === 0) return Number.POSITIVE_INFINITY
    const slotCount = startsPerSlot(this.#intervalMs)
    const count = slotCount - Math.ceil(Math.max(0, this.#nextStartOf(hold) - nowMs) / this.#intervalMs)
    return 2 * count < slotCount ? 0 : count
  }

  afterStarts(hold: KeyHold | undefined, count: number, nowMs: number): KeyHold {
    const nextStartMs = Math.max(nowMs, this.#nextStartOf(hold)) + count * this.#intervalMs
    return { writtenMs: nowMs, nextStartMs, pausedUntilMs: 0, resumeCount: 0 }
  }

  /** If pauses overlap, the latest end applies. */
  afterPause(hold: KeyHold | undefined, pauseMs: number, nowMs: number): KeyHold {
    const pausedUntilMs = Math.max(nowMs + pauseMs, this.#pauseEndOf(hold))
    return { writtenMs: nowMs, nextStartMs: this.#nextStartOf(hold), pausedUntilMs, resumeCount: this.#resumeCount }
  }

  /** A hold from a lower rate lasts no longer than a slot of the current one. */
  #nextStartOf(hold: KeyHold | undefined): number {
    if (hold === undefined || this.#intervalMs === 0) return 0
    return Math.min(hold.nextStartMs, hold.writtenMs + startsPerSlot(this.#intervalMs) * this.#intervalMs)
  }

  #pauseEndOf(hold: KeyHold | undefined): number {
    return hold?.resumeCount === this.#resumeCount ? hold.pausedUntilMs : 0
  }

  #endOf(hold: KeyHold): number {
    return Math.ceil(Math.max(this.#nextStartOf(hold), this.#pauseEndOf(hold)))
  }

  #endsAt(key: number, endMs: number): boolean {
    const hold = this.#holds.get(key)
    return hold !== undefined && this.#endOf(hold) === endMs
  }
}

export function earlierHold(hold: KeyHold, ms: number): KeyHold {
  const earlier = (timeMs: number): number => Math.max(0, timeMs - ms)
  return { ...hold, writtenMs: earlier(hold.writtenMs), nextStartMs: earlier(hold.nextStartMs), pausedUntilMs: earlier(hold.pausedUntilMs) }
}
