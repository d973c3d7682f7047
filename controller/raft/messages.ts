/**
 * The core's data types: entries, states, snapshots and messages. All are immutable plain values.
 *
 * Indexes and terms are integers from 1 to 2^53 - 1, and 0 means "before the first". Node ids start at 1.
 */

export const NO_NODE = 0

/** A change of one member. `context` is opaque to the core. */
export interface ConfChange {
  readonly type: 'addVoter' | 'addLearner' | 'remove'
  readonly nodeId: number
  readonly context: Uint8Array
}

/** A new leader starts its term with an entry that has empty `data`. */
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

/** The state after the entry at `meta.index`. */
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

/** Fields that a type does not use are 0, empty, false or undefined. */
export interface Message {
  readonly type: MessageType
  readonly from: number
  readonly to: number
  readonly term: number
  /**
   * vote: the term of the sender's last entry. append: the term of the entry before `entries`. Rejecting appendResponse: the term at
   * `rejectHint`.
   */
  readonly logTerm: number
  /** vote: the sender's last index. append: the index before `entries`. appendResponse: the last accepted index, or the rejected one. */
  readonly index: number
  readonly commit: number
  readonly entries: readonly Entry[]
  readonly reject: boolean
  /** In a rejecting appendResponse, the highest index at which the follower's log may match the leader's. */
  readonly rejectHint: number
  readonly snapshot: Snapshot | undefined
  /**
   * vote and preVote: `TRANSFER` for a leadership transfer. heartbeat and its response: the read round being confirmed. readIndex and its
   * response: the id of the read.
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

/** An entry's size for the purpose of limits. */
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
