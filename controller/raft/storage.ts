/** The interface through which the Raft core reads durable entries, and its implementation, an in-memory copy of the durable store. */
import { invariant } from './invariant.ts'
import { type ConfState, type Entry, type HardState, limitBytes, type Snapshot } from './messages.ts'

export interface RaftStorage {
  initialState(): { readonly hardState: HardState; readonly confState: ConfState }
  /** The index of the oldest entry, or of the next entry if there is none. */
  firstIndex(): number
  /** The index of the newest entry, or of the snapshot if no entry follows it. */
  lastIndex(): number
  /**
   * Returns the term of the entry at `index`, or undefined if the entry is compacted or beyond the end. The term of the last compacted
   * entry is still available.
   */
  term(index: number): number | undefined
  /** Returns the entries in `[from, to)`, which must exist. The result is limited to `maxBytes`, but has at least one entry. */
  entries(from: number, to: number, maxBytes: number): readonly Entry[]
  snapshot(): Snapshot
}

const EMPTY_SNAPSHOT: Snapshot = { meta: { index: 0, term: 0, confState: { voters: [], learners: [] } }, data: new Uint8Array(0) }

/**
 * Holds the newest snapshot and the log entries in memory. Only entries that the snapshot covers may be compacted (discarded), and the
 * index and term of the last such entry are kept.
 */
export class MemoryStorage implements RaftStorage {
  #hardState: HardState = { term: 0, vote: 0, commit: 0 }
  #snapshot: Snapshot = EMPTY_SNAPSHOT
  /** The last compacted entry, which directly precedes `#entries`. */
  #compacted = { index: 0, term: 0 }
  #entries: Entry[] = []

  /** Creates the storage of a new cluster with these members. */
  static withMembers(confState: ConfState): MemoryStorage {
    const storage = new MemoryStorage()
    storage.#snapshot = { ...EMPTY_SNAPSHOT, meta: { ...EMPTY_SNAPSHOT.meta, confState } }
    return storage
  }

  initialState(): { readonly hardState: HardState; readonly confState: ConfState } {
    return { hardState: this.#hardState, confState: this.#snapshot.meta.confState }
  }

  firstIndex(): number {
    return this.#compacted.index + 1
  }

  lastIndex(): number {
    return this.#compacted.index + this.#entries.length
  }

  term(index: number): number | undefined {
    if (index === this.#compacted.index) return this.#compacted.term
    return this.#entries[index - this.firstIndex()]?.term
  }

  entries(from: number, to: number, maxBytes: number): readonly Entry[] {
    invariant(from >= this.firstIndex() && to <= this.lastIndex() + 1, `entries ${from} to ${to} are in the storage`)
    return limitBytes(this.#entries.slice(from - this.firstIndex(), to - this.firstIndex()), maxBytes)
  }

  snapshot(): Snapshot {
    return this.#snapshot
  }

  setHardState(hardState: HardState): void {
    this.#hardState = hardState
  }

  /** Appends entries, replacing all existing entries at or after the index of the first one. */
  append(entries: readonly Entry[]): void {
    const [first] = entries
    if (first === undefined) return
    const at = first.index - this.firstIndex()
    invariant(
      at >= 0 && at <= this.#entries.length,
      `entry ${first.index} leaves no gap in the log, which has ${this.firstIndex()} to ${this.lastIndex()}`,
    )
    this.#entries.splice(at, this.#entries.length - at, ...entries)
  }

  /**
   * Replaces all state with a snapshot. The log then continues after `compacted`, which defaults to the snapshot's last entry. Pass an
   * earlier entry in order to append retained entries that the snapshot also covers.
   */
  applySnapshot(snapshot: Snapshot, compacted: { readonly index: number; readonly term: number } = snapshot.meta): void {
    const { index, term } = compacted
    invariant(snapshot.meta.index >= this.#snapshot.meta.index, 'a snapshot is not replaced by an older one')
    invariant(index <= snapshot.meta.index, 'the snapshot covers all discarded entries')
    this.#snapshot = snapshot
    this.#compacted = { index, term }
    this.#entries = []
  }

  /** Creates a snapshot of the state after entry `index`. The entries remain until `compact` is called. */
  createSnapshot(index: number, confState: ConfState, data: Uint8Array): Snapshot {
    const term = this.term(index)
    invariant(
      term !== undefined && index >= this.#snapshot.meta.index,
      `a snapshot is taken at an existing entry, but entry ${index} is not available`,
    )
    this.#snapshot = { meta: { index, term, confState }, data }
    return this.#snapshot
  }

  /** Discards the entries up to and including `index`. */
  compact(index: number): void {
    if (index <= this.#compacted.index) return
    const term = this.term(index)
    invariant(term !== undefined && index <= this.#snapshot.meta.index, `the snapshot covers the discarded entries up to ${index}`)
    this.#entries.splice(0, index - this.#compacted.index)
    this.#compacted = { index, term }
  }
}
