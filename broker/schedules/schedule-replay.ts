/** Rebuilds the state of a partition of `__scheduled` from its log: pending records, the open moves of the previous leader, and schedules. Pure. */
import { PendingRecords } from './pending-records.ts'
import type { Schedule } from './recurring.ts'
import { decodeKey, decodeMove, decodeSchedule, type Move } from './schedule-records.ts'
import { summarizeWaiting } from './waiting-summary.ts'

export class ScheduleReplay {
  readonly #pending = new PendingRecords()
  readonly #moves = new Map<number, Move>()
  readonly #schedules = new Map<string, Schedule>()

  /** Throws `CORRUPT_LOG`. */
  apply(key: Buffer | null, value: Buffer | null): void {
    const entry = decodeKey(key)
    if (entry.kind === 'schedule') {
      if (value === null) this.#schedules.delete(entry.name)
      else this.#schedules.set(entry.name, decodeSchedule(value))
    } else if (entry.kind === 'move') {
      if (value === null) this.#moves.delete(entry.offset)
      else this.#moves.set(entry.offset, decodeMove(value))
    } else if (value === null) this.#pending.remove(entry)
    else this.#pending.add(this.#pending.register(summarizeWaiting(value), entry.dueMs, entry.offset))
  }

  /** Call once, at the end of the log. */
  finish(): { readonly pending: PendingRecords; readonly moves: ReadonlyMap<number, Move>; readonly schedules: Map<string, Schedule> } {
    this.#pending.resumeMoves(this.#moves)
    return { pending: this.#pending, moves: this.#moves, schedules: this.#schedules }
  }
}
