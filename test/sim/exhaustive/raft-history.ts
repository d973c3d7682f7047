/**
 * The safety invariants of a Raft cluster, and the history needed to check them: the leader of each term and the committed entries. Unlike
 * node state, the history survives crashes.
 *
 * - Election safety: each term has at most one leader, and its vote for itself is durable.
 * - Log matching: if two logs share an entry, all earlier entries are identical.
 * - Leader completeness: a leader has every entry that was committed in its term or earlier.
 * - State machine safety: all nodes commit and apply the same entry at an index. That entry never changes and is durable on a majority.
 * - Linearizable reads: a read covers every entry that was committed when it was requested.
 */
import { Interned } from './interned.ts'
import type { Step, View } from './raft-member.ts'
import { renamedText } from './structure.ts'

interface History {
  /** The id of the leader of each term, indexed by term. 0 means that the term has had no leader. */
  readonly leaders: readonly number[]
  /** The committed entries in log order, starting at index 1, each with the term in which it was committed. */
  readonly committed: readonly { readonly content: string; readonly inTerm: number }[]
  /** The highest committed index at the time a read was requested. */
  readonly readFloor: number
}

const MAJORITY = 2

export class Histories {
  readonly #histories = new Interned<History>()
  readonly #matching = new Map<string, boolean>()
  readonly #areVotersFixed: boolean

  /** `areVotersFixed` means that membership never changes, so a majority is always two of the three nodes. */
  constructor(areVotersFixed: boolean) {
    this.#areVotersFixed = areVotersFixed
  }

  /** Creates the initial history, with the entries that the given nodes have already committed, and returns its number. */
  begin(views: readonly View[]): number {
    const [first] = [...views].sort((a, b) => b.commit - a.commit)
    const committed = (first?.log.slice(0, first.commit) ?? []).map((content) => ({ content, inTerm: Number.parseInt(content, 10) }))
    return this.#add({ leaders: [], committed, readFloor: 0 })
  }

  /**
   * Updates history number `before` with a node's step. Returns the new history's number, and the invariant that the step violated, if any.
   * `view` is the node's state after the step.
   */
  after(before: number, view: View, isRead: boolean, { reads }: Step): { readonly next: number; readonly wrong: string | undefined } {
    const history = this.#histories.get(before)
    const { leaders, committed, readFloor } = history
    const { id, term, role, commit, log } = view
    const isNewLeader = role === 'leader' && leaders[term] !== id
    const isNewRead = isRead && committed.length > readFloor
    const wrong = reads.some((index) => index < readFloor) ? 'a read misses entries that were committed before it was requested' : undefined
    if (!isNewLeader && commit <= committed.length && !isNewRead) return { next: before, wrong }
    if (isNewLeader && leaders[term] !== undefined && leaders[term] !== 0) return { next: before, wrong: `two leaders in term ${term}` }
    const next = {
      leaders: isNewLeader
        ? Array.from({ length: Math.max(term + 1, leaders.length) }, (_, at) => (at === term ? id : (leaders[at] ?? 0)))
        : leaders,
      committed: [...committed, ...log.slice(committed.length, commit).map((content) => ({ content, inTerm: term }))],
      readFloor: isNewRead ? committed.length : readFloor,
    }
    return { next: this.#add(next), wrong }
  }

  /** Returns the invariant that the state violates, if any. */
  violation(number: number, views: readonly View[]): string | undefined {
    const { committed } = this.#histories.get(number)
    for (const view of views) {
      const rule = nodeViolation(view, committed)
      if (rule !== undefined) return rule
      for (const other of views)
        if (other.id > view.id && !this.#areMatching(view.log, other.log)) return 'two logs share an entry but differ before it'
    }
    if (!this.#areVotersFixed) return undefined
    for (const [at, { content }] of committed.entries())
      if (views.filter(({ durableLog }) => durableLog[at] === content).length < MAJORITY)
        return `entry ${at + 1} is committed but not durable on a majority`
    return undefined
  }

  renamed(number: number, rename: (id: number) => number): number {
    const history = this.#histories.get(number)
    return this.#add({
      ...history,
      leaders: history.leaders.map((id) => (id === 0 ? 0 : rename(id))),
      committed: history.committed.map(({ content, inTerm }) => ({ content: renamedText(content, rename), inTerm })),
    })
  }

  #add(history: History): number {
    const { leaders, committed, readFloor } = history
    return this.#histories.add(
      `${leaders.join()} ${committed.map(({ content, inTerm }) => `${content}@${inTerm}`).join()} ${readFloor}`,
      () => history,
    )
  }

  #areMatching(a: readonly string[], b: readonly string[]): boolean {
    const key = `${a.join()} ${b.join()}`
    const known = this.#matching.get(key)
    if (known !== undefined) return known
    const isMatching = areMatching(a, b)
    this.#matching.set(key, isMatching)
    return isMatching
  }
}

function nodeViolation({ id, role, term, commit, log, applied, durable }: View, committed: History['committed']): string | undefined {
  if (commit > log.length) return `node ${id} has a commit index beyond its log`
  if (applied.length > commit) return `node ${id} applied an uncommitted entry`
  for (const [at, { content, inTerm }] of committed.entries()) {
    if (at < commit && log[at] !== content) return `entry ${at + 1} was committed as ${content}, but on node ${id} as ${log[at]}`
    if (at < applied.length && applied[at] !== content)
      return `entry ${at + 1} was committed as ${content}, but node ${id} applied ${applied[at]}`
    if (role === 'leader' && inTerm <= term && log[at] !== content)
      return `leader ${id} of term ${term} lacks entry ${at + 1}, committed in term ${inTerm}`
  }
  if (role === 'leader' && (durable.term < term || (durable.term === term && durable.vote !== id)))
    return `leader ${id} of term ${term} has not persisted its own vote`
  return undefined
}

/** Checks the log matching property. The content of each entry starts with its term. */
function areMatching(a: readonly string[], b: readonly string[]): boolean {
  let isCommon = false
  for (let at = Math.min(a.length, b.length) - 1; at >= 0; at--) {
    const isSameTerm = Number.parseInt(a[at] as string, 10) === Number.parseInt(b[at] as string, 10)
    if (isSameTerm ? a[at] !== b[at] : isCommon) return false
    isCommon ||= isSameTerm
  }
  return true
}
