/** A seeded workload on a controller's Raft store. It tracks the state that the store must return after a crash. */
import type { Entry } from '../../controller/raft/messages.ts'
import type { RaftState, RaftStore } from '../../controller/quorum/raft-store.ts'
import { between, type Chance, pick } from '../support/random.ts'
import { entryOf, snapshotOf, stateOf, textsOf } from '../conformance/raft-store.ts'

/** Formats a Raft state as text, so that a recovered state can be compared with the expected one. */
export function textOf({ hardState, snapshot, entries, compacted }: RaftState): string {
  const { term, vote, commit } = hardState
  return [
    `term ${term} vote ${vote} commit ${commit}`,
    `snapshot ${snapshot?.meta.index}`,
    `from ${compacted.index}`,
    ...textsOf(entries),
  ].join()
}

const NEW: RaftState = { hardState: stateOf(0), snapshot: undefined, entries: [], compacted: { index: 0, term: 0 }, generation: 0 }

/** The state of an empty store. */
export const NOTHING_SAVED: string = textOf(NEW)

export class QuorumAtWork {
  readonly #chance: Chance
  #state = NEW

  constructor(chance: Chance) {
    this.#chance = chance
  }

  /** The state after the last acknowledged save, as text. */
  get text(): string {
    return textOf(this.#state)
  }

  /** Saves a random change or snapshot to the store, and updates the expected state once the store has acknowledged it. */
  async step(store: RaftStore): Promise<void> {
    const { hardState, entries, compacted } = this.#state
    if (entries.length > 6 && this.#chance() < 0.3) {
      const at = pick(this.#chance, entries.slice(0, -2))
      const snapshot = snapshotOf(at.index, at.term)
      await store.saveSnapshot(snapshot, { compactTo: at.index, isForeign: false })
      this.#state = {
        hardState,
        snapshot,
        entries: entries.filter(({ index }) => index > at.index),
        compacted: { index: at.index, term: at.term },
        generation: 0,
      }
      return
    }
    const term = hardState.term + (this.#chance() < 0.4 ? 1 : 0)
    const last = entries.at(-1)?.index ?? compacted.index
    // A new term may overwrite existing entries.
    const from = term > hardState.term ? Math.floor(between(this.#chance, Math.max(compacted.index, last - 3) + 1, last + 2)) : last + 1
    const count = Math.floor(this.#chance() * 4)
    const added: Entry[] = Array.from({ length: count }, (_, at) => {
      return entryOf(from + at, term, `${term}:${'x'.repeat(Math.floor(this.#chance() ** 3 * 3000))}`)
    })
    const change = { hardState: stateOf(term, 1 + Math.floor(this.#chance() * 3), compacted.index), entries: added }
    await store.save(change)
    const kept = count === 0 ? entries : entries.filter(({ index }) => index < from)
    this.#state = { ...this.#state, hardState: change.hardState, entries: [...kept, ...added] }
  }
}
