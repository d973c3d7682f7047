/** The tail of the log that is not yet durable on this node: a received snapshot, if any, and the entries from `offset` on. */
import { invariant } from './invariant.ts'
import type { Entry, Snapshot } from './messages.ts'

export class Unstable {
  snapshot: Snapshot | undefined
  entries: Entry[] = []
  /** The index of `entries[0]`, or of the next entry if there are none. */
  offset: number

  constructor(offset: number) {
    this.offset = offset
  }

  /** The index of the last entry that is not yet durable, or else of the pending snapshot. Undefined if there is neither. */
  get lastIndex(): number | undefined {
    if (this.entries.length > 0) return this.offset + this.entries.length - 1
    return this.snapshot?.meta.index
  }

  /** Returns the term of the entry at `index`, or undefined if that entry is not in this non-durable tail of the log. */
  term(index: number): number | undefined {
    if (index < this.offset) return this.snapshot?.meta.index === index ? this.snapshot.meta.term : undefined
    return this.entries[index - this.offset]?.term
  }

  /** Appends entries, replacing all existing entries at or after the index of the first one. */
  append(entries: readonly Entry[]): void {
    const [first] = entries
    if (first === undefined) return
    if (first.index <= this.offset) {
      // Durable entries from this index on are overwritten when the new ones are written.
      this.offset = first.index
      this.entries = [...entries]
      return
    }
    const kept = first.index - this.offset
    invariant(kept <= this.entries.length, `entry ${first.index} leaves no gap in the log`)
    this.entries = [...this.entries.slice(0, kept), ...entries]
  }

  /**
   * Marks the entries up to `index` as durable, but only if that entry still has this `term`. It may have been replaced during the write.
   */
  stableTo(index: number, term: number): void {
    if (index < this.offset || this.term(index) !== term) return
    this.entries = this.entries.slice(index + 1 - this.offset)
    this.offset = index + 1
  }

  stableSnapshotTo(index: number): void {
    if (this.snapshot?.meta.index === index) this.snapshot = undefined
  }

  restore(snapshot: Snapshot): void {
    this.snapshot = snapshot
    this.entries = []
    this.offset = snapshot.meta.index + 1
  }
}
