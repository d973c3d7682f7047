/**
 * One node's Raft state and role transitions. The behaviour of each role is in `step.ts`, `campaign.ts`, `election.ts`, `leader.ts` and
 * `follower.ts`.
 *
 * ```
 *             timeout             wins pre-vote                wins vote
 *  follower ──────────> preCandidate ──────────────> candidate ──────────────> leader
 *     ^                     │                            │                        │
 *     └──── a leader in this term, a higher term, or a lost vote ─────────────────┘  or a failed quorum check
 * ```
 *
 * Time is measured in ticks, and randomness is injected. The core never blocks or sends: outgoing messages accumulate until `RawNode.ready`
 * returns them.
 */
import { EntryLog } from './entry-log.ts'
import { Inflights } from './inflights.ts'
import { invariant } from './invariant.ts'
import { type ConfState, type HardState, type Message, makeMessage, NO_NODE } from './messages.ts'
import { isMember } from './conf-change.ts'
import { Progress } from './progress.ts'
import { ReadRequests } from './read-index.ts'
import type { RaftStorage } from './storage.ts'

export type Role = 'follower' | 'preCandidate' | 'candidate' | 'leader'

/** A state change, reported for tracing and invariant checks. */
export interface RaftEvent {
  readonly kind: 'role' | 'term' | 'vote' | 'commit' | 'append' | 'members' | 'snapshot'
  readonly id: number
  readonly term: number
  readonly role: Role
  /**
   * Depends on `kind`: the id of the candidate for `vote`, the log index for `commit`, `append` and `snapshot`, and otherwise the leader's
   * id.
   */
  readonly value: number
}

export interface RaftConfig {
  readonly id: number
  /** The election timeout, in ticks. A node without leader contact starts an election after a random time of one to two timeouts. */
  readonly electionTicks: number
  readonly heartbeatTicks: number
  readonly storage: RaftStorage
  /** The index of the last entry that the state machine has applied. */
  readonly applied: number
  /** Maximum size of the entries in one append. */
  readonly maxMessageBytes: number
  /** Maximum size of the committed entries in one `Ready`. */
  readonly maxCommittedBytes: number
  /** Maximum size of the entries that are proposed but not yet applied. */
  readonly maxUncommittedBytes: number
  /** Maximum number of unacknowledged appends per follower. */
  readonly maxInflightMessages: number
  readonly maxInflightBytes: number
  readonly preVote: boolean
  readonly checkQuorum: boolean
  /** Returns a uniformly distributed random number in [0, 1). */
  readonly random: () => number
  readonly trace?: (event: RaftEvent) => void
}

export interface ReadState {
  readonly index: number
  readonly context: string
}

export class Raft {
  readonly config: RaftConfig
  readonly id: number
  readonly log: EntryLog
  term: number
  vote: number
  role: Role = 'follower'
  leader: number = NO_NODE
  members: ConfState
  /** The replication progress of each member, including this node. Meaningful only on the leader. */
  progress = new Map<number, Progress>()
  /** The votes received in the current election. */
  votes = new Map<number, boolean>()
  readonly reads = new ReadRequests()
  readStates: ReadState[] = []
  /** Messages that may be sent immediately. */
  messages: Message[] = []
  /**
   * Messages that may be sent only after the state that they report is durable. They include the vote and the acknowledgements that this
   * node sends to itself.
   */
  messagesAfterPersist: Message[] = []
  /** Bytes that were proposed in this term and are not applied yet. */
  uncommittedBytes = 0
  /** No other membership change may be proposed until this index is applied. */
  pendingChangeIndex = 0
  /** The target of the leadership transfer in progress. */
  transferee: number = NO_NODE
  electionElapsed = 0
  heartbeatElapsed = 0
  electionTimeout = 0

  constructor(config: RaftConfig) {
    const { id, storage, electionTicks, heartbeatTicks } = config
    invariant(Number.isSafeInteger(id) && id > NO_NODE, `node ids are positive integers, not ${id}`)
    invariant(heartbeatTicks >= 1 && electionTicks > heartbeatTicks, 'the election timeout is longer than the heartbeat interval')
    const { hardState, confState } = storage.initialState()
    this.config = config
    this.id = id
    this.term = hardState.term
    this.vote = hardState.vote
    this.members = confState
    this.log = new EntryLog(storage, hardState.commit, config.applied)
    this.#resetProgress()
    this.becomeFollower(this.term, NO_NODE)
  }

  get hardState(): HardState {
    return { term: this.term, vote: this.vote, commit: this.log.committed }
  }

  /** Whether this node may become the leader: it is a voter, and no snapshot is waiting to be installed. */
  get isPromotable(): boolean {
    return this.members.voters.includes(this.id) && this.log.unstable.snapshot === undefined
  }

  get others(): number[] {
    return [...this.members.voters, ...this.members.learners].filter((id) => id !== this.id)
  }

  becomeFollower(term: number, leader: number): void {
    this.#reset(term)
    this.leader = leader
    this.#setRole('follower')
  }

  /** Enters the pre-vote phase. The term and the vote stay unchanged, so a failed pre-vote does not disrupt the other nodes. */
  becomePreCandidate(): void {
    invariant(this.role !== 'leader', 'a leader does not campaign')
    this.votes = new Map()
    this.leader = NO_NODE
    this.#setRole('preCandidate')
  }

  becomeCandidate(): void {
    invariant(this.role !== 'leader', 'a leader does not campaign')
    this.#reset(this.term + 1)
    this.vote = this.id
    this.trace('vote', this.id)
    this.#setRole('candidate')
  }

  becomeLeader(): void {
    invariant(this.role === 'candidate', 'only a candidate becomes leader')
    this.#reset(this.term)
    this.leader = this.id
    this.progressOf(this.id).becomeReplicate()
    // Uncommitted entries may include a membership change, so block further membership changes until all existing entries are applied.
    this.pendingChangeIndex = this.log.lastIndex
    this.#setRole('leader')
  }

  /** Sets the membership. Existing members keep their progress. */
  setMembers(members: ConfState): void {
    this.members = members
    this.#resetProgress(this.progress)
    this.trace('members', this.leader)
  }

  progressOf(id: number): Progress {
    const progress = this.progress.get(id)
    invariant(progress !== undefined, `the progress of member ${id} is known`)
    return progress
  }

  /** Queues a message in the current term, unless `fields` specifies another. */
  send(fields: Pick<Message, 'type' | 'to'> & Partial<Message>): void {
    const message = makeMessage({ ...fields, from: this.id, term: fields.term ?? this.term })
    // A follower's or candidate's messages wait for the disk write, because they may report state that is not durable yet. A leader can
    // send to other nodes immediately, because its own copy of an entry counts towards a majority only once it is durable.
    const isImmediate = this.role === 'leader' && message.to !== this.id
    if (isImmediate) this.messages.push(message)
    else this.messagesAfterPersist.push(message)
  }

  trace(kind: RaftEvent['kind'], value: number): void {
    this.config.trace?.({ kind, id: this.id, term: this.term, role: this.role, value })
  }

  #reset(term: number): void {
    if (term !== this.term) {
      invariant(term > this.term, 'the term does not decrease')
      this.term = term
      this.vote = NO_NODE
      this.trace('term', NO_NODE)
    }
    this.leader = NO_NODE
    this.electionElapsed = 0
    this.heartbeatElapsed = 0
    this.electionTimeout = this.config.electionTicks + Math.floor(this.config.random() * this.config.electionTicks)
    this.transferee = NO_NODE
    this.votes = new Map()
    this.#resetProgress()
    this.pendingChangeIndex = 0
    this.uncommittedBytes = 0
    this.reads.reset()
  }

  #resetProgress(known: ReadonlyMap<number, Progress> = new Map()): void {
    const { maxInflightMessages, maxInflightBytes } = this.config
    const next = this.log.lastIndex + 1
    const fresh = (id: number, isLearner: boolean): Progress => {
      const before = known.get(id)
      if (before?.isLearner === isLearner) return before
      const inflights = new Inflights(maxInflightMessages, maxInflightBytes)
      const isSelf = id === this.id
      // This node's match index covers only its durable entries.
      const progress = new Progress(isSelf ? this.log.stableIndex : (before?.match ?? 0), before?.next ?? next, isLearner, inflights)
      // A new member counts as active until the next quorum check, which gives it time to respond.
      progress.isRecentlyActive = isSelf || known.size > 0
      return progress
    }
    const entries = [
      ...this.members.voters.map((id) => [id, fresh(id, false)] as const),
      ...this.members.learners.map((id) => [id, fresh(id, true)] as const),
    ]
    this.progress = new Map(entries)
    invariant(this.progress.size === entries.length, 'no member is both a voter and a learner')
  }

  #setRole(role: Role): void {
    this.role = role
    this.trace('role', this.leader)
  }

  isMember(id: number): boolean {
    return isMember(this.members, id)
  }
}
