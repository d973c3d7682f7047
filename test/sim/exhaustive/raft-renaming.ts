/**
 * Symmetry reduction. Cluster states that differ only in their node ids form a family and behave identically, because the core treats all
 * voters alike. The search therefore explores one state per family. `raft-search.test.ts` verifies on a small search that no state is lost.
 */
import type { Message } from '../../../controller/raft/messages.ts'
import type { Interned } from './interned.ts'
import type { Histories } from './raft-history.ts'
import { messageText, NODES } from './raft-input.ts'
import type { Members } from './raft-member.ts'
import { HISTORY, MESSAGES } from './raft-state.ts'
import { copyOf } from './structure.ts'

/** All permutations of the node ids. Each maps an old id to a new one, and 0 means no node. */
const RENAMINGS: readonly (readonly number[])[] = [
  [0, 1, 2, 3],
  [0, 1, 3, 2],
  [0, 2, 1, 3],
  [0, 2, 3, 1],
  [0, 3, 1, 2],
  [0, 3, 2, 1],
]

/**
 * Composition of node id permutations: `CHAINED[first][second]` is the index of the permutation that equals `first` followed by `second`.
 */
const CHAINED: readonly (readonly number[])[] = RENAMINGS.map((first) =>
  RENAMINGS.map((second) => RENAMINGS.findIndex((both) => both.every((name, id) => name === second[first[id] as number]))),
)

export class Renaming {
  readonly #members: Members
  readonly #histories: Histories
  readonly #messages: Interned<Message>
  /** Caches of the node state, message or history that results from permuting node ids, by permutation and then by original number. */
  readonly #memberNames: number[][] = RENAMINGS.map(() => [])
  readonly #messageNames: number[][] = RENAMINGS.map(() => [])
  readonly #historyNames: number[][] = RENAMINGS.map(() => [])
  /** For each node state, the id of its family: the smallest number among the states that differ from it only in node ids. */
  readonly #families: number[] = []

  constructor(members: Members, histories: Histories, messages: Interned<Message>) {
    this.#members = members
    this.#histories = histories
    this.#messages = messages
  }

  /**
   * Returns one representative for all cluster states that differ only in node ids. It considers the permutations of the ids that sort the
   * three nodes by their family id, and picks the lexicographically smallest resulting state.
   */
  canonical(state: readonly number[]): readonly number[] {
    const a = this.#familyOf(state[0] as number)
    const b = this.#familyOf(state[1] as number)
    const c = this.#familyOf(state[2] as number)
    let best: readonly number[] | undefined
    for (const renaming of renamingsFor(a, b, c)) {
      const renamed = renaming === 0 ? state : this.#rename(state, renaming)
      if (best === undefined || isBefore(renamed, best)) best = renamed
    }
    return best as readonly number[]
  }

  #rename(state: readonly number[], renaming: number): number[] {
    const names = RENAMINGS[renaming] as readonly number[]
    const renamed = [...state]
    for (const id of NODES) renamed[(names[id] as number) - 1] = this.#memberOf(state[id - 1] as number, renaming)
    renamed[HISTORY] = this.#historyOf(state[HISTORY] as number, renaming)
    if (state.length === MESSAGES) return renamed
    const messages = state.slice(MESSAGES).map((id) => this.#messageOf(id, renaming))
    messages.sort((a, b) => a - b)
    for (const [at, id] of messages.entries()) renamed[MESSAGES + at] = id
    return renamed
  }

  #familyOf(member: number): number {
    return this.#families[member] ?? this.#learnFamily(member)
  }

  /**
   * Applies every permutation of the node ids to a node state, and returns the smallest resulting state number. This is expensive, so the
   * results are cached for all of the permuted states.
   */
  #learnFamily(member: number): number {
    const relatives = RENAMINGS.map((_, renaming) => (renaming === 0 ? member : this.#members.renamed(member, nameIn(renaming))))
    const smallest = Math.min(...relatives)
    for (const [first, relative] of relatives.entries()) {
      this.#families[relative] = smallest
      for (const [second, both] of (CHAINED[first] as readonly number[]).entries())
        (this.#memberNames[second] as number[])[relative] = relatives[both] as number
    }
    return smallest
  }

  /** Returns the cached result of permuting the node ids in a node state. `#familyOf` must have been called for that state. */
  #memberOf(member: number, renaming: number): number {
    return (this.#memberNames[renaming] as number[])[member] as number
  }

  #historyOf(history: number, renaming: number): number {
    const known = this.#historyNames[renaming] as number[]
    return (known[history] ??= this.#histories.renamed(history, nameIn(renaming)))
  }

  #messageOf(id: number, renaming: number): number {
    const known = this.#messageNames[renaming] as number[]
    return (known[id] ??= this.#renamedMessage(id, renaming))
  }

  #renamedMessage(id: number, renaming: number): number {
    const message = copyOf(this.#messages.get(id), nameIn(renaming))
    return this.#messages.add(messageText(message), () => message)
  }
}

/**
 * Lookup table of the node id permutations that sort three nodes by family id. The index encodes the three pairwise comparisons of those
 * ids: nodes 1 and 2, 1 and 3, and 2 and 3.
 */
const SORTING = Array.from({ length: 27 }, (_, at) => {
  const [ab, ac, bc] = [Math.floor(at / 9) - 1, (Math.floor(at / 3) % 3) - 1, (at % 3) - 1] as const
  const isKept = (comparison: number, first: number, second: number): boolean => comparison === 0 || comparison < 0 === first < second
  return RENAMINGS.flatMap(([, a = 0, b = 0, c = 0], renaming) =>
    isKept(ab, a, b) && isKept(ac, a, c) && isKept(bc, b, c) ? renaming : [],
  )
})

function renamingsFor(a: number, b: number, c: number): readonly number[] {
  return SORTING[Math.sign(a - b) * 9 + Math.sign(a - c) * 3 + Math.sign(b - c) + 13] as readonly number[]
}

function nameIn(renaming: number): (id: number) => number {
  return (id) => RENAMINGS[renaming]?.[id] as number
}

function isBefore(a: readonly number[], b: readonly number[]): boolean {
  for (let at = 0; at < a.length; at++) if (a[at] !== b[at]) return (a[at] as number) < (b[at] as number)
  return false
}
