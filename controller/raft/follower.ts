/**
 * The follower role: handles appends, heartbeats and snapshots from the leader. Messages that only a leader can handle are dropped, and
 * their senders retry.
 */
import { hup } from './campaign.ts'
import type { Message } from './messages.ts'
import { isMember } from './conf-change.ts'
import type { Raft } from './raft.ts'

export function stepFollower(raft: Raft, message: Message): void {
  switch (message.type) {
    case 'append':
      recordLeaderContact(raft, message.from)
      handleAppend(raft, message)
      return
    case 'heartbeat':
      recordLeaderContact(raft, message.from)
      // A heartbeat commits only entries that this node has acknowledged. If the log is shorter, durable entries were lost and `commitTo`
      // throws.
      raft.log.commitTo(message.commit)
      raft.send({ type: 'heartbeatResponse', to: message.from, context: message.context })
      return
    case 'snapshot':
      recordLeaderContact(raft, message.from)
      handleSnapshot(raft, message)
      return
    case 'timeoutNow':
      // Skip the pre-vote, because the leader has verified that this node is up to date.
      hup(raft, true)
      return
    case 'readIndexResponse':
      raft.readStates.push({ index: message.index, context: message.context })
      return
    default:
      return
  }
}

function recordLeaderContact(raft: Raft, leader: number): void {
  raft.electionElapsed = 0
  raft.leader = leader
}

function handleAppend(raft: Raft, { from, index, logTerm, entries, commit }: Message): void {
  const { log } = raft
  if (index < log.committed) {
    // A stale append. Report the commit index, so that the leader continues from there.
    raft.send({ type: 'appendResponse', to: from, index: log.committed })
    return
  }
  const last = log.acceptAppend(index, logTerm, entries, commit)
  if (last !== undefined) {
    raft.trace('append', last)
    raft.send({ type: 'appendResponse', to: from, index: last })
    return
  }
  // Reject the append, and include the last index at which the two logs can match. The hint skips all entries with a term above the
  // append's `logTerm`, which saves many round trips.
  const hint = log.findConflictByTerm(Math.min(index, log.lastIndex), logTerm)
  raft.send({ type: 'appendResponse', to: from, index, reject: true, rejectHint: hint.index, logTerm: hint.term })
}

function handleSnapshot(raft: Raft, { from, snapshot }: Message): void {
  const isRestored = snapshot !== undefined && restore(raft, snapshot)
  raft.send({ type: 'appendResponse', to: from, index: isRestored ? raft.log.lastIndex : raft.log.committed })
}

/** Installs a snapshot. Returns false if the log already covers it, or if it does not list this node as a member. */
export function restore(raft: Raft, snapshot: NonNullable<Message['snapshot']>): boolean {
  const { index, term, confState } = snapshot.meta
  const { log } = raft
  if (index <= log.committed || !isMember(confState, raft.id)) return false
  if (log.term(index) === term) {
    // The log already contains the snapshot's entries.
    log.commitTo(index)
    return false
  }
  log.restore(snapshot)
  raft.setMembers(confState)
  raft.trace('snapshot', index)
  return true
}
