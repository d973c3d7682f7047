/**
 * Rebuilds the state of a partition of `__scheduled` from its log: the pending records, the batches that the previous leader was
 * delivering, and the schedules. Pure.
 */
import { PendingRecords } from './pending-records.ts'
import type { Schedule } from './recurring.ts'
import { decodeKey, decodeMove, decodeSchedule, type Move } from './schedule-records.ts'
import { summarizeWaiting } from './waiting-summary.ts'

export class ScheduleReplay {
  readonly #pending = new PendingRecords()
  readonly #moves = new Map<number, Move>()
  readonly #schedules = new Map<string, Schedule>()

  /** Applies one record of the log. Throws `CORRUPT_LOG` if the record is malformed. */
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

  /** Returns the rebuilt state. Call it once, after the last record has been applied. */
  finish(): { readonly pending: PendingRecords; readonly moves: ReadonlyMap<number, Move>; readonly schedules: Map<string, Schedule> } {
    this.#pending.resumeMoves(this.#moves)
    return { pending: this.#pending, moves: this.#moves, schedules: this.#schedules }
  }
}
