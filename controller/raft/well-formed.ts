/** Validates messages before the core processes them. An invalid message, from a faulty sender or another version, is dropped. */
import { type ConfState, type Message, NO_NODE } from './messages.ts'

/**
 * Whether a message is structurally valid. All numbers must be non-negative integers. Entries must be consecutive from `index + 1`, with
 * terms that never decrease or exceed the sender's. A snapshot must have an index, at least one voter, and no duplicate members.
 */
export function isWellFormed({ from, term, logTerm, index, commit, rejectHint, entries, snapshot }: Message): boolean {
  if (from === NO_NODE || ![from, term, logTerm, index, commit, rejectHint].every(isCount)) return false
  let previous = logTerm
  for (const [at, entry] of entries.entries()) {
    if (entry.index !== index + 1 + at || !isCount(entry.index) || !isCount(entry.term) || entry.term < previous || entry.term > term)
      return false
    previous = entry.term
  }
  if (snapshot === undefined) return true
  const { meta } = snapshot
  return isCount(meta.index) && isCount(meta.term) && meta.index > 0 && meta.term <= term && hasEachOnce(meta.confState)
}

function isCount(value: number): boolean {
  return Number.isSafeInteger(value) && value >= 0
}

function hasEachOnce({ voters, learners }: ConfState): boolean {
  const ids = [...voters, ...learners]
  return voters.length > 0 && ids.every((id) => isCount(id) && id > NO_NODE) && new Set(ids).size === ids.length
}
