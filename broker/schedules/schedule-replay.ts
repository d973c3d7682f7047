/**
 * Rebuilds the state of a partition of `__scheduled` from its log: the pending records, the batches of open transactions, the batches that
 * the previous leader was delivering, and the schedules. Pure.
 */
import { PendingRecords } from './pending-records.ts'
import type { Schedule } from './recurring.ts'
import { decodeKey, decodeMove, decodeSchedule, decodeStaged, type Move } from './schedule-records.ts'
import type { StagedBatch } from './staged-batches.ts'
import { summarizeWaiting } from './waiting-summary.ts'

export interface ReplayedShard {
  readonly pending: PendingRecords
  readonly staged: Iterable<StagedBatch>
  readonly moves: ReadonlyMap<number, Move>
  readonly schedules: Map<string, Schedule>
}

export class ScheduleReplay {
  readonly #pending = new PendingRecords()
  readonly #moves = new Map<number, Move>()
  readonly #schedules = new Map<string, Schedule>()
  readonly #staged = new Map<number, StagedBatch>()
  /** The last staged batch, while it is open, and the offset of its last record. */
  #last: { readonly batch: StagedBatch; readonly lastOffset: number } | undefined

  /** Applies one record of the log. Throws `CORRUPT_LOG` if the record is malformed. */
  apply(key: Buffer | null, value: Buffer | null): void {
    const entry = decodeKey(key)
    if (entry.kind === 'schedule') {
      if (value === null) this.#schedules.delete(entry.name)
      else this.#schedules.set(entry.name, decodeSchedule(value))
    } else if (entry.kind === 'move') {
      if (value === null) this.#moves.delete(entry.offset)
      else this.#moves.set(entry.offset, decodeMove(value))
    } else if (entry.kind === 'staged') this.#applyStaged(entry.offset, value)
    else if (value === null) this.#pending.remove(entry)
    else if (this.#last !== undefined && entry.offset <= this.#last.lastOffset)
      this.#last.batch.entries.push(this.#pending.stage(summarizeWaiting(value), entry.dueMs, entry.offset))
    else this.#pending.add(this.#pending.register(summarizeWaiting(value), entry.dueMs, entry.offset))
  }

  /** Returns the rebuilt state. Call it once, after the last record has been applied. */
  finish(): ReplayedShard {
    this.#pending.resumeMoves(this.#moves)
    return { pending: this.#pending, staged: this.#staged.values(), moves: this.#moves, schedules: this.#schedules }
  }

  #applyStaged(offset: number, value: Buffer | null): void {
    for (const entry of this.#staged.get(offset)?.entries ?? []) this.#pending.release(entry)
    this.#staged.delete(offset)
    this.#last = undefined
    if (value === null) return
    const { recordCount, ...transaction } = decodeStaged(value)
    this.#last = { batch: { ...transaction, offset, entries: [] }, lastOffset: offset + recordCount }
    this.#staged.set(offset, this.#last.batch)
  }
}
