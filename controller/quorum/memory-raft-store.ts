/** An in-memory `RaftStore`. An in-memory node can be restarted on the same instance. */
import type { Entry, HardState, Snapshot } from '../raft/messages.ts'
import type { RaftChange, RaftState, RaftStore } from './raft-store.ts'

const EMPTY_STATE: RaftState = {
  hardState: { term: 0, vote: 0, commit: 0 },
  snapshot: undefined,
  entries: [],
  compacted: { index: 0, term: 0 },
  generation: 0,
}

export class MemoryRaftStore implements RaftStore {
  #hardState: HardState
  #snapshot: Snapshot | undefined
  #entries: Entry[]
  #compacted: RaftState['compacted']
  #generation: number

  /** `state` is the initial content, such as that of another store. */
  constructor(state: RaftState = EMPTY_STATE) {
    this.#hardState = state.hardState
    this.#snapshot = state.snapshot
    this.#entries = [...state.entries]
    this.#compacted = state.compacted
    this.#generation = state.generation
  }

  async load(): Promise<RaftState> {
    return {
      hardState: this.#hardState,
      snapshot: this.#snapshot,
      entries: [...this.#entries],
      compacted: this.#compacted,
      generation: this.#generation,
    }
  }

  async save({ hardState, entries, generation = this.#generation }: RaftChange): Promise<void> {
    const [first] = entries
    if (first !== undefined) this.#entries = [...this.#entries.filter(({ index }) => index < first.index), ...entries]
    this.#hardState = hardState
    this.#generation = generation
  }

  async saveSnapshot(
    snapshot: Snapshot,
    { compactTo, isForeign }: { readonly compactTo: number; readonly isForeign: boolean },
  ): Promise<void> {
    this.#snapshot = snapshot
    const last = this.#entries.find(({ index }) => index === compactTo)
    if (isForeign) {
      this.#entries = []
      this.#compacted = { index: snapshot.meta.index, term: snapshot.meta.term }
    } else if (last !== undefined) {
      this.#entries = this.#entries.filter(({ index }) => index > compactTo)
      this.#compacted = { index: compactTo, term: last.term }
    }
  }

  async reset(generation: number): Promise<void> {
    this.#hardState = EMPTY_STATE.hardState
    this.#snapshot = undefined
    this.#entries = []
    this.#compacted = EMPTY_STATE.compacted
    this.#generation = generation
  }

  async close(): Promise<void> {
    // There are no resources to release.
  }
}
