/**
 * The core's API. The driver supplies inputs, performs the work described by each `Ready`, and then calls `advance`.
 *
 * ```
 * ready() ─> send messages ─> write snapshot, entries, hardState (one synced write) ─> send messagesAfterPersist
 *         ─> apply committedEntries ─> advance()
 * ```
 *
 * Only one `Ready` is outstanding at a time, but inputs may arrive while it is being written. The core's storage must contain the written
 * data before `advance` is called.
 */
import { hup } from './campaign.ts'
import { restore } from './follower.ts'
import { invariant } from './invariant.ts'
import { appendEntry, broadcastAppend, hasCommittedInTerm, maybeCommit, read, sendAppend, transfer } from './leader.ts'
import {
  type ConfChange,
  type ConfState,
  type Entry,
  type HardState,
  type Message,
  NO_NODE,
  payloadBytes,
  type Snapshot,
} from './messages.ts'
import { changeMembers, keepsVoters } from './conf-change.ts'
import { voteResult } from './quorum.ts'
import { Raft, type RaftConfig } from './raft.ts'
import type { ProposeRefusal, ProposeResult, Ready, SoftState, Status } from './ready.ts'
import { step, tick } from './step.ts'
import { isWellFormed } from './well-formed.ts'

export type { RaftConfig, RaftEvent, ReadState, Role } from './raft.ts'
export type { PeerStatus, ProposeRefusal, ProposeResult, Ready, SoftState, Status } from './ready.ts'

export class RawNode {
  readonly #raft: Raft
  #softState: SoftState
  #hardState: HardState
  #outstanding: Ready | undefined

  constructor(config: RaftConfig) {
    this.#raft = new Raft(config)
    this.#softState = this.#softStateNow()
    this.#hardState = this.#raft.hardState
  }

  /**
   * Bootstraps a cluster from a snapshot that lists its initial members. The node must have no state. It may campaign once the snapshot is
   * installed.
   */
  bootstrap(snapshot: Snapshot): void {
    const raft = this.#raft
    invariant(raft.term === 0 && raft.log.lastIndex === 0, 'a node that bootstraps a cluster has no state')
    raft.becomeFollower(snapshot.meta.term, NO_NODE)
    restore(raft, snapshot)
  }

  tick(): void {
    tick(this.#raft)
  }

  /** Processes a message from another node. Invalid messages are ignored. */
  step(message: Message): void {
    const isRequest = message.type !== 'appendResponse' && message.type !== 'heartbeatResponse'
    // Accept append and heartbeat responses only from members. Other messages may come from a new member that this node does not know yet.
    if (message.from === this.#raft.id || message.to !== this.#raft.id || (!isRequest && !this.#raft.isMember(message.from))) return
    if (!isWellFormed(message)) return
    step(this.#raft, message)
  }

  propose(data: Uint8Array): ProposeResult {
    const reason = this.#rejectionReason()
    if (reason !== undefined) return { ok: false, reason }
    return this.#append({ index: 0, term: 0, type: 'normal', data })
  }

  /** Proposes a change of one member. The next change may follow once this one is applied. */
  proposeConfChange(change: ConfChange): ProposeResult {
    const raft = this.#raft
    const reason =
      this.#rejectionReason() ??
      (raft.pendingChangeIndex > raft.log.applied ? 'pending-conf-change' : undefined) ??
      // Wait until this leader has committed an entry in its term. Until then, a conflicting membership change from an earlier leader could
      // still be committed.
      (hasCommittedInTerm(raft) ? undefined : 'no-commit-in-term') ??
      (keepsVoters(raft.members, change) ? undefined : 'last-voter')
    if (reason !== undefined) return { ok: false, reason }
    const result = this.#append({ index: 0, term: 0, type: 'confChange', change })
    if (result.ok) raft.pendingChangeIndex = result.index
    return result
  }

  /** Applies a committed membership change and returns the new members. The driver calls this when it applies the change's entry. */
  applyConfChange(change: ConfChange): ConfState {
    const raft = this.#raft
    raft.setMembers(changeMembers(raft.members, change))
    if (raft.role !== 'leader') return raft.members
    if (!raft.members.voters.includes(raft.id)) {
      // This node is no longer a voter, so it steps down.
      raft.becomeFollower(raft.term, NO_NODE)
      return raft.members
    }
    if (raft.transferee !== NO_NODE && !raft.members.voters.includes(raft.transferee)) raft.transferee = NO_NODE
    // If the quorum has shrunk, some uncommitted entries may now be on a majority.
    if (maybeCommit(raft)) broadcastAppend(raft)
    else for (const id of raft.others) sendAppend(raft, id, false)
    return raft.members
  }

  /** Starts an election without waiting for the timeout. */
  campaign(): void {
    hup(this.#raft, false)
  }

  /** Whether this node is a candidate that loses its election unless node `id`, which has not responded, votes for it. */
  needsVoteOf(id: number): boolean {
    const { role, members, votes } = this.#raft
    return role === 'candidate' && voteResult(members.voters, new Map([[id, false], ...votes])) === 'lost'
  }

  /** Transfers leadership to node `id` once it has all entries. The transfer is aborted after an election timeout. */
  transferLeader(id: number): void {
    const raft = this.#raft
    if (raft.role === 'leader') transfer(raft, id)
    else if (raft.leader !== NO_NODE) raft.send({ type: 'transferLeader', to: raft.leader, index: id })
  }

  /**
   * Requests the commit index that a linearizable read must wait for. The result appears in `Ready.readStates` with this `context`, or
   * never if the leader changes. Returns false if the request cannot be made now.
   */
  readIndex(context: string): boolean {
    const raft = this.#raft
    if (raft.role === 'leader') return read(raft, raft.id, context)
    if (raft.leader === NO_NODE) return false
    raft.send({ type: 'readIndex', to: raft.leader, context })
    return true
  }

  /** Clears a follower's leader. The follower still waits for its election timeout before campaigning. */
  forgetLeader(): void {
    if (this.#raft.role === 'follower') this.#raft.leader = NO_NODE
  }

  reportUnreachable(id: number): void {
    const progress = this.#raft.progress.get(id)
    // The appends in flight were probably lost, so stop pipelining and probe the follower's log again.
    if (this.#raft.role === 'leader' && progress?.state === 'replicate') progress.becomeProbe()
  }

  /**
   * Reports whether the snapshot for node `id` was delivered. Replication to that node is paused until then, so the driver must always call
   * this.
   */
  reportSnapshot(id: number, isDelivered: boolean): void {
    const progress = this.#raft.progress.get(id)
    if (this.#raft.role !== 'leader' || progress?.state !== 'snapshot') return
    if (!isDelivered) progress.pendingSnapshot = 0
    progress.becomeProbe()
    // The next append waits until the follower responds to the snapshot or a heartbeat.
    progress.isFlowPaused = true
  }

  hasReady(): boolean {
    const raft = this.#raft
    return (
      this.#outstanding === undefined &&
      (raft.messages.length > 0 ||
        raft.messagesAfterPersist.length > 0 ||
        raft.readStates.length > 0 ||
        raft.log.unstable.entries.length > 0 ||
        raft.log.unstable.snapshot !== undefined ||
        raft.log.nextCommitted(1).length > 0 ||
        !isSameHardState(raft.hardState, this.#hardState) ||
        !isSameSoftState(this.#softStateNow(), this.#softState))
    )
  }

  ready(): Ready {
    invariant(this.#outstanding === undefined, 'only one Ready is outstanding at a time')
    const raft = this.#raft
    const softState = this.#softStateNow()
    const hardState = raft.hardState
    const isHardStateNew = !isSameHardState(hardState, this.#hardState)
    const { snapshot, entries } = raft.log.unstable
    const ready: Ready = {
      softState: isSameSoftState(softState, this.#softState) ? undefined : softState,
      hardState: isHardStateNew ? hardState : undefined,
      entries,
      snapshot,
      committedEntries: raft.log.nextCommitted(raft.config.maxCommittedBytes),
      messages: raft.messages,
      messagesAfterPersist: raft.messagesAfterPersist.filter(({ to }) => to !== raft.id),
      readStates: raft.readStates,
      mustSync:
        entries.length > 0 || snapshot !== undefined || hardState.term !== this.#hardState.term || hardState.vote !== this.#hardState.vote,
    }
    this.#selfMessages = raft.messagesAfterPersist.filter(({ to }) => to === raft.id)
    raft.messages = []
    raft.messagesAfterPersist = []
    raft.readStates = []
    this.#softState = softState
    this.#hardState = hardState
    this.#outstanding = ready
    return ready
  }

  /** Reports that the last `Ready` has been fully processed. */
  advance(): void {
    const ready = this.#outstanding
    invariant(ready !== undefined, 'a Ready is outstanding')
    this.#outstanding = undefined
    const raft = this.#raft
    const { log } = raft
    const lastEntry = ready.entries.at(-1)
    if (ready.snapshot !== undefined) {
      log.unstable.stableSnapshotTo(ready.snapshot.meta.index)
      log.appliedTo(Math.max(log.applied, ready.snapshot.meta.index))
    }
    if (lastEntry !== undefined) log.unstable.stableTo(lastEntry.index, lastEntry.term)
    const lastApplied = ready.committedEntries.at(-1)
    if (lastApplied !== undefined) {
      log.appliedTo(lastApplied.index)
      const bytes = ready.committedEntries.reduce((sum, entry) => sum + payloadBytes(entry), 0)
      raft.uncommittedBytes = Math.max(0, raft.uncommittedBytes - bytes)
    }
    // Deliver this node's own vote and acknowledgements. They carry their original term, so stale ones are ignored like any other message.
    for (const message of this.#selfMessages) step(raft, message)
    this.#selfMessages = []
  }

  status(): Status {
    const raft = this.#raft
    const progress = raft.role === 'leader' ? [...raft.progress] : []
    const peers = progress.map(([id, { match, next, state, isPaused, isRecentlyActive, wasRecentlyActive, isLearner }]) => ({
      id,
      match,
      next,
      state,
      isPaused,
      isRecentlyActive,
      isAlive: isRecentlyActive || wasRecentlyActive,
      isLearner,
    }))
    return {
      id: raft.id,
      term: raft.term,
      vote: raft.vote,
      commit: raft.log.committed,
      leader: raft.leader,
      role: raft.role,
      applied: raft.log.applied,
      lastIndex: raft.log.lastIndex,
      confState: raft.members,
      transferee: raft.transferee,
      peers,
    }
  }

  /** Whether this node is the leader of `term`. Cheaper than `status`. */
  leads(term: number): boolean {
    return this.#raft.role === 'leader' && this.#raft.term === term
  }

  /** The outstanding `Ready`'s messages from this node to itself. */
  #selfMessages: readonly Message[] = []

  #rejectionReason(): ProposeRefusal | undefined {
    const raft = this.#raft
    if (raft.role !== 'leader') return 'not-leader'
    if (!raft.isMember(raft.id)) return 'removed'
    return raft.transferee === NO_NODE ? undefined : 'transferring'
  }

  #append(entry: Entry): ProposeResult {
    const raft = this.#raft
    if (!appendEntry(raft, entry)) return { ok: false, reason: 'too-much-uncommitted' }
    broadcastAppend(raft)
    return { ok: true, index: raft.log.lastIndex, term: raft.term }
  }

  #softStateNow(): SoftState {
    return { leader: this.#raft.leader, role: this.#raft.role }
  }
}

function isSameHardState(a: HardState, b: HardState): boolean {
  return a.term === b.term && a.vote === b.vote && a.commit === b.commit
}

function isSameSoftState(a: SoftState, b: SoftState): boolean {
  return a.leader === b.leader && a.role === b.role
}
