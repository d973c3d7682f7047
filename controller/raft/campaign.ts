/** Starts elections. */
import { TRANSFER } from './messages.ts'
import type { Raft } from './raft.ts'

/** Starts an election, unless this node is the leader or is not eligible. `isTransfer` is set for a leadership transfer. */
export function hup(raft: Raft, isTransfer: boolean): void {
  if (raft.role === 'leader' || !raft.isPromotable || hasPendingChange(raft)) return
  campaign(raft, raft.config.preVote && !isTransfer ? 'preVote' : 'vote', isTransfer)
}

/** Requests votes for the next term from every voter, including this node. A pre-vote only checks whether the votes would be granted. */
export function campaign(raft: Raft, kind: 'preVote' | 'vote', isTransfer: boolean): void {
  if (kind === 'preVote') raft.becomePreCandidate()
  else raft.becomeCandidate()
  const term = kind === 'preVote' ? raft.term + 1 : raft.term
  for (const id of raft.members.voters) {
    // Like any other vote, the node's own vote counts only once it is durable.
    if (id === raft.id) raft.send({ type: `${kind}Response`, to: id, term })
    else raft.send({ type: kind, to: id, term, index: raft.log.lastIndex, logTerm: raft.log.lastTerm, context: isTransfer ? TRANSFER : '' })
  }
}

/** Whether a committed membership change has not been applied yet, in which case the set of voters is about to change. */
function hasPendingChange(raft: Raft): boolean {
  const { log } = raft
  for (let from = log.applied + 1; from <= log.committed;) {
    if (from < log.firstIndex) return true
    const entries = log.slice(from, log.committed + 1, raft.config.maxCommittedBytes)
    if (entries.some(({ type }) => type === 'confChange')) return true
    from += entries.length
  }
  return false
}
