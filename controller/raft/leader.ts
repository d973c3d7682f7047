/** The leader role: replicates and commits entries, serves reads, checks that a majority is still active, and transfers leadership. */
import { type Entry, entryBytes, type Message, NO_NODE, payloadBytes } from './messages.ts'
import type { Progress } from './progress.ts'
import { committedIndex, majority } from './quorum.ts'
import type { Raft } from './raft.ts'

const NO_DATA = new Uint8Array(0)

/**
 * Makes a winning candidate the leader, and appends an empty entry. Entries of earlier terms can be committed only together with an entry
 * of the leader's own term.
 */
export function becomeLeading(raft: Raft): void {
  raft.becomeLeader()
  appendEntry(raft, { index: 0, term: 0, type: 'normal', data: NO_DATA })
  broadcastAppend(raft)
}

export function tickLeader(raft: Raft): void {
  raft.heartbeatElapsed++
  raft.electionElapsed++
  if (raft.electionElapsed >= raft.config.electionTicks) {
    raft.electionElapsed = 0
    if (raft.config.checkQuorum) checkQuorum(raft)
    // Abort any leadership transfer that has not finished within an election timeout.
    raft.transferee = NO_NODE
  }
  if (raft.role === 'leader' && raft.heartbeatElapsed >= raft.config.heartbeatTicks) {
    raft.heartbeatElapsed = 0
    broadcastHeartbeat(raft)
  }
}

export function stepLeader(raft: Raft, message: Message): void {
  const progress = raft.progress.get(message.from)
  if (progress === undefined) return
  switch (message.type) {
    case 'appendResponse':
      progress.isRecentlyActive = true
      if (message.reject) retryAppend(raft, progress, message)
      else handleAppendAccepted(raft, progress, message)
      return
    case 'heartbeatResponse':
      handleHeartbeatResponse(raft, progress, message)
      return
    case 'transferLeader':
      // `index` holds the target's node id, because a follower may have forwarded the request.
      transfer(raft, message.index)
      return
    case 'readIndex':
      read(raft, message.from, message.context)
      return
    default:
      return
  }
}

/** Appends an entry, assigning its index and term. Returns false if that would exceed `maxUncommittedBytes`. */
export function appendEntry(raft: Raft, entry: Entry): boolean {
  const bytes = payloadBytes(entry)
  // Enforce the limit only if other proposals are pending, so that one large entry is accepted. Empty entries are always accepted.
  if (bytes > 0 && raft.uncommittedBytes > 0 && raft.uncommittedBytes + bytes > raft.config.maxUncommittedBytes) return false
  raft.uncommittedBytes += bytes
  const index = raft.log.lastIndex + 1
  raft.log.append([{ ...entry, index, term: raft.term }])
  raft.trace('append', index)
  // The leader sends itself an acknowledgement, which is delivered once the entry is durable. The message carries the term, so it is
  // ignored if a later leader has replaced the entry by then.
  raft.send({ type: 'appendResponse', to: raft.id, index })
  return true
}

export function broadcastAppend(raft: Raft): void {
  for (const id of raft.others) sendAppend(raft, id, true)
}

export function broadcastHeartbeat(raft: Raft): void {
  const context = raft.reads.lastRound
  for (const id of raft.others) {
    // Cap the commit index at the follower's match index, because its log may diverge after that.
    raft.send({ type: 'heartbeat', to: id, commit: Math.min(raft.progressOf(id).match, raft.log.committed), context })
  }
}

/** Sends the entries that the follower lacks, unless replication to it is paused. Returns whether anything was sent. */
export function sendAppend(raft: Raft, to: number, mayBeEmpty: boolean): boolean {
  const progress = raft.progressOf(to)
  if (progress.isPaused) return false
  const prevTerm = raft.log.term(progress.next - 1)
  const entries = raft.log.entriesFrom(progress.next, raft.config.maxMessageBytes)
  if (prevTerm === undefined || entries === undefined) return sendSnapshot(raft, to, progress)
  if (entries.length === 0 && !mayBeEmpty) return false
  const bytes = entries.reduce((sum, entry) => sum + entryBytes(entry), 0)
  raft.send({ type: 'append', to, index: progress.next - 1, logTerm: prevTerm, entries, commit: raft.log.committed })
  progress.sent(entries.length, bytes)
  return true
}

/**
 * Advances the commit index to the highest entry that a majority has stored, if that entry is from the current term. An entry from an
 * earlier term could still be replaced. Returns whether the index advanced.
 */
export function maybeCommit(raft: Raft): boolean {
  const index = committedIndex(raft.members.voters.map((id) => raft.progressOf(id).match))
  if (index <= raft.log.committed || raft.log.term(index) !== raft.term) return false
  raft.log.commitTo(index)
  raft.trace('commit', index)
  return true
}

/** Whether the leader has committed an entry in its term. Only then does its commit index cover everything committed earlier. */
export function hasCommittedInTerm(raft: Raft): boolean {
  return raft.log.term(raft.log.committed) === raft.term
}

export function transfer(raft: Raft, to: number): void {
  if (to === raft.transferee || !raft.members.voters.includes(to)) return
  if (to === raft.id) {
    // A transfer to the current leader cancels any transfer in progress.
    raft.transferee = NO_NODE
    return
  }
  raft.electionElapsed = 0
  raft.transferee = to
  if (raft.progressOf(to).match === raft.log.lastIndex) raft.send({ type: 'timeoutNow', to })
  else sendAppend(raft, to, true)
}

/** Starts a linearizable read. Returns false if too many reads are pending or the leader has not committed an entry in its term. */
export function read(raft: Raft, from: number, context: string): boolean {
  if (!hasCommittedInTerm(raft) || raft.reads.isFull) return false
  const request = { from, context, index: raft.log.committed }
  if (raft.members.voters.length === 1 && raft.members.voters[0] === raft.id) {
    completeRead(raft, request)
    return true
  }
  raft.reads.add(request, raft.id)
  broadcastHeartbeat(raft)
  return true
}

function sendSnapshot(raft: Raft, to: number, progress: Progress): boolean {
  if (!progress.isRecentlyActive) return false
  const snapshot = raft.log.snapshot()
  raft.send({ type: 'snapshot', to, snapshot })
  progress.becomeSnapshot(snapshot.meta.index)
  return true
}

function retryAppend(raft: Raft, progress: Progress, { from, index, rejectHint, logTerm }: Message): void {
  // Find the last index at which the logs can match, skipping the leader's entries whose term is above the follower's `logTerm`.
  const hint = logTerm > 0 ? raft.log.findConflictByTerm(rejectHint, logTerm).index : rejectHint
  if (!progress.handleRejection(index, hint)) return
  if (progress.state === 'replicate') progress.becomeProbe()
  sendAppend(raft, from, true)
}

function handleAppendAccepted(raft: Raft, progress: Progress, { from, index }: Message): void {
  const wasPaused = progress.isPaused
  const hasAdvanced = progress.update(Math.min(index, raft.log.lastIndex))
  if (!hasAdvanced && !(progress.state === 'probe' && progress.match === index)) return
  if (progress.state === 'probe') progress.becomeReplicate()
  else if (progress.state === 'replicate') progress.inflights.freeUpTo(index)
  // The follower was waiting for a snapshot, but now has all compacted entries, so normal replication can resume.
  else if (progress.match + 1 >= raft.log.firstIndex) progress.becomeReplicate()
  if (maybeCommit(raft)) broadcastAppend(raft)
  else if (wasPaused && from !== raft.id) sendAppend(raft, from, true)
  if (from === raft.id) return
  while (sendAppend(raft, from, false)) {
    // Keep sending until the window is full or no entries remain.
  }
  if (from === raft.transferee && progress.match === raft.log.lastIndex) raft.send({ type: 'timeoutNow', to: from })
}

function handleHeartbeatResponse(raft: Raft, progress: Progress, { from, context }: Message): void {
  progress.isRecentlyActive = true
  progress.isFlowPaused = false
  // Lost append responses could leave the in-flight window full forever, so each heartbeat response frees one slot.
  if (progress.state === 'replicate' && progress.inflights.isFull) progress.inflights.freeFirst()
  if (progress.match < raft.log.lastIndex || progress.state === 'probe') sendAppend(raft, from, true)
  if (context === '') return
  for (const request of raft.reads.acknowledge(from, context, raft.members.voters)) completeRead(raft, request)
}

function completeRead(raft: Raft, { from, index, context }: { from: number; index: number; context: string }): void {
  if (from === raft.id) raft.readStates.push({ index, context })
  else raft.send({ type: 'readIndexResponse', to: from, index, context })
}

function checkQuorum(raft: Raft): void {
  const { voters } = raft.members
  const active = voters.filter((id) => id === raft.id || raft.progressOf(id).isRecentlyActive).length
  if (active < majority(voters.length)) raft.becomeFollower(raft.term, NO_NODE)
  else
    for (const [id, progress] of raft.progress) {
      progress.wasRecentlyActive = progress.isRecentlyActive
      progress.isRecentlyActive = id === raft.id
    }
}
