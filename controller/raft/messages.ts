/**
 * The core's data types: entries, states, snapshots and messages. All are immutable plain values.
 *
 * Indexes and terms are integers from 1 to 2^53 - 1, and 0 means "before the first". Node ids start at 1.
 */

export const NO_NODE = 0

/** A membership change that adds or removes one node. `context` is application data that the Raft core does not interpret. */
export interface ConfChange {
  readonly type: 'addVoter' | 'addLearner' | 'remove'
  readonly nodeId: number
  readonly context: Uint8Array
}

/** A Raft log entry: application data or a membership change. A new leader starts its term with an entry that has empty `data`. */
export type Entry =
  | { readonly index: number; readonly term: number; readonly type: 'normal'; readonly data: Uint8Array }
  | { readonly index: number; readonly term: number; readonly type: 'confChange'; readonly change: ConfChange }

/** The state that a node persists across restarts. */
export interface HardState {
  readonly term: number
  /** The candidate that this node voted for in `term`. */
  readonly vote: number
  readonly commit: number
}

/** The voters and the learners. Both lists are sorted, and no node is in both. */
export interface ConfState {
  readonly voters: readonly number[]
  readonly learners: readonly number[]
}

export interface SnapshotMeta {
  readonly index: number
  readonly term: number
  readonly confState: ConfState
}

/** A snapshot of the state machine after applying the entry at `meta.index`. */
export interface Snapshot {
  readonly meta: SnapshotMeta
  readonly data: Uint8Array
}

export type MessageType =
  | 'vote'
  | 'voteResponse'
  | 'preVote'
  | 'preVoteResponse'
  | 'append'
  | 'appendResponse'
  | 'heartbeat'
  | 'heartbeatResponse'
  | 'snapshot'
  | 'timeoutNow'
  | 'transferLeader'
  | 'readIndex'
  | 'readIndexResponse'

/** A message between Raft nodes. Fields that its `type` does not use are 0, empty, false or undefined. */
export interface Message {
  readonly type: MessageType
  readonly from: number
  readonly to: number
  readonly term: number
  /**
   * The term of a log entry, depending on the message type:
   *
   * - `vote`: the sender's last entry.
   * - `append`: the entry before `entries`.
   * - a rejecting `appendResponse`: the entry at `rejectHint`.
   */
  readonly logTerm: number
  /**
   * A log index, depending on the message type:
   *
   * - `vote`: the sender's last index.
   * - `append`: the index before `entries`.
   * - `appendResponse`: the last accepted index, or the `index` of the rejected append.
   */
  readonly index: number
  readonly commit: number
  readonly entries: readonly Entry[]
  readonly reject: boolean
  /** In a rejecting appendResponse, the highest index at which the follower's log may match the leader's. */
  readonly rejectHint: number
  readonly snapshot: Snapshot | undefined
  /**
   * Extra data, depending on the message type:
   *
   * - `vote` and `preVote`: `TRANSFER` during a leadership transfer.
   * - `heartbeat` and its response: the id of the heartbeat round that confirms pending reads.
   * - `readIndex` and its response: the id of the read.
   */
  readonly context: string
}

/** The context of vote requests during a leadership transfer. Voters handle them even though they have an active leader. */
export const TRANSFER = 'transfer'

const BLANK = {
  term: 0,
  logTerm: 0,
  index: 0,
  commit: 0,
  entries: [],
  reject: false,
  rejectHint: 0,
  snapshot: undefined,
  context: '',
} as const

/** Creates a message, with defaults for all omitted fields. */
export function makeMessage(fields: Pick<Message, 'type' | 'from' | 'to'> & Partial<Message>): Message {
  return { ...BLANK, ...fields }
}

/** An entry's size in bytes as counted against size limits: its payload plus a fixed overhead. */
export function entryBytes(entry: Entry): number {
  return ENTRY_OVERHEAD_BYTES + payloadBytes(entry)
}

export function payloadBytes(entry: Entry): number {
  return entry.type === 'normal' ? entry.data.length : entry.change.context.length
}

const ENTRY_OVERHEAD_BYTES = 16

/** Returns the longest prefix that fits in `maxBytes`, but at least one entry. */
export function limitBytes(entries: readonly Entry[], maxBytes: number): readonly Entry[] {
  let bytes = 0
  for (const [count, entry] of entries.entries()) {
    bytes += entryBytes(entry)
    if (bytes > maxBytes && count > 0) return entries.slice(0, count)
  }
  return entries
}
