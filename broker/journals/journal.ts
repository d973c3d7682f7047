/**
 * The index of one journal: the log offsets of its records. The records themselves stay in the log. Pure.
 *
 * A journal is deleted by a tombstone for each record, in several batches, and compaction removes the records at any time after that. A
 * replay can therefore meet the remains of a journal. They are *garbage*, as are the records that a newer beginning has replaced.
 */
import type { JournalRecord, RunEnded, RunLease, StagedEntries } from '../../protocol/gen/tidemark/v1/journals.ts'
import type { Entity } from '../coordinator/shard.ts'

/** A record of the internal topic. `key` is that of the journal, and a null value is a tombstone. */
export type StoredRecord = { readonly key: string } & (
  | { readonly kind: 'record'; readonly offset: number; readonly value: JournalRecord | null }
  | { readonly kind: 'lease'; readonly value: RunLease | null }
  | { readonly kind: 'staged'; readonly producerId: number; readonly value: StagedEntries | null }
)

export const NONE: readonly never[] = Object.freeze([])

/** The length up to which a list is copied when it grows. A pushed array reserves room for 16 more items, in each of a million runs. */
const COPIED_MAX = 16

export function appended<Item>(list: readonly Item[], item: Item): readonly Item[] {
  if (list.length === 0) return [item]
  if (list.length < COPIED_MAX) return list.toSpliced(list.length, 0, item)
  ;(list as Item[]).push(item)
  return list
}

export function journalKey(topicId: string, id: string): string {
  return `${topicId}/${id}`
}

/** The key under which a request waits for the end of a journal, so that no append wakes it before. */
export function outcomeKey(key: string): string {
  return `/${key}`
}

export abstract class Journal implements Entity<StoredRecord> {
  writtenOffset = 0
  changedOffset = 0
  countedBytes = 0
  readonly key: string
  offsets: readonly number[] = NONE
  /** The position of `offsets[0]`. */
  base = 0
  /** The position of the last beginning. The generation before it is kept too, so that its readers can finish. */
  startPosition = 0
  startedMs = 0
  garbage: Set<number> | undefined

  constructor(key: string) {
    this.key = key
  }

  get topicId(): string {
    return this.key.slice(0, this.key.indexOf('/'))
  }

  get id(): string {
    return this.key.slice(this.key.indexOf('/') + 1)
  }

  get exists(): boolean {
    return this.offsets.length > 0
  }

  /** The position of the next record. */
  get length(): number {
    return this.base + this.offsets.length
  }

  /** The position of the record that has the `RunEnded`, if the journal is that of a finished run. */
  get outcomePosition(): number | undefined {
    return undefined
  }

  get isGone(): boolean {
    return !this.exists && this.garbage === undefined
  }

  get memoryBytes(): number {
    return 2 * this.key.length + 12 * this.offsets.length + 40 * (this.garbage?.size ?? 0)
  }

  /** The tombstones after which the journal no longer exists. They include both beginnings, because a replay would revive either. */
  deletion(): StoredRecord[] {
    const offsets = new Set([this.offsets[0], this.offsets[this.startPosition - this.base]] as number[])
    return Array.from(offsets, (offset) => ({ kind: 'record', key: this.key, offset, value: null }))
  }

  apply(stored: StoredRecord): void {
    if (stored.kind !== 'record') return
    const { offset, value: record } = stored
    if (record === null) return this.#remove(offset)
    const isNext = this.exists && record.position === this.length
    if (record.position === 0 || record.entries[0]?.entry?.$case === 'started') {
      this.#discard(isNext ? this.startPosition - this.base : this.offsets.length)
      this.base = record.position - this.offsets.length
      this.startPosition = record.position
    } else if (!isNext) return void (this.garbage ??= new Set()).add(offset)
    this.offsets = appended(this.offsets, offset)
    this.fold(record)
  }

  changed(): void {}

  abortRequests(): void {}

  /** Updates the state that follows from the entries. */
  protected abstract fold(record: JournalRecord): void

  #remove(offset: number): void {
    if (offset === this.offsets[0]) {
      this.#discard(this.offsets.length)
      this.base = 0
    }
    if (this.garbage?.delete(offset) === true && this.garbage.size === 0) this.garbage = undefined
  }

  #discard(count: number): void {
    if (count === 0) return
    this.garbage ??= new Set()
    for (const offset of this.offsets.slice(0, count)) this.garbage.add(offset)
    this.offsets = this.offsets.slice(count)
  }
}

export function outcomeIn(record: JournalRecord | undefined): RunEnded | undefined {
  const last = record?.entries.at(-1)?.entry
  return last?.$case === 'ended' ? last.value : undefined
}
