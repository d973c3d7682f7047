/** Finds delayed records by the tag of their index entry, which identifies their topic and the hash of their key. Pure. */
import { DueIndex, type IndexEntry, type Position } from './due-index.ts'

export class KeyIndex {
  /** Sorted by tag and offset: see `swapped`. */
  readonly #index = new DueIndex()

  add(entry: IndexEntry): void {
    this.#index.add(swapped(entry))
  }

  remove(entry: IndexEntry): void {
    this.#index.remove(swapped(entry))
  }

  /** The positions of at most `countMax` records with this tag, in log order. */
  find(tag: number, countMax: number): Position[] {
    return this.#index.find({ after: { dueMs: tag, offset: -1 }, beforeMs: tag + 1 }, countMax, () => true).map(swapped)
  }
}

/** Exchanges the tag and the due time, by which a `DueIndex` sorts. */
function swapped({ dueMs, offset, tag }: IndexEntry): IndexEntry {
  return { dueMs: tag, offset, tag: dueMs }
}
