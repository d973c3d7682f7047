/** Collects the records of one atomic change to a journal. Pure. */
import type { JournalEntry, JournalRecord } from '../../protocol/gen/tidemark/v1/journals.ts'
import type { Journal, StoredRecord } from './journal.ts'

export class JournalDraft {
  readonly records: StoredRecord[] = []
  readonly nowMs: number
  /** The position of the next record. */
  length: number
  readonly #key: string
  readonly #baseOffset: number

  /** `baseOffset` is the log offset that the first record will have. */
  constructor(journal: Journal, baseOffset: number, nowMs: number) {
    this.length = journal.length
    this.nowMs = nowMs
    this.#key = journal.key
    this.#baseOffset = baseOffset
  }

  /** Appends one record, and returns its position. */
  append(entries: JournalEntry[], { lease = 0, sequence = 0, attempt = 0 }: Partial<JournalRecord> = {}): number {
    const value = { position: this.length, timeMs: this.nowMs, lease, sequence, attempt, entries }
    this.records.push({ kind: 'record', key: this.#key, offset: this.#baseOffset + this.records.length, value })
    return this.length++
  }
}
