/** The core's output types: pending work, proposal results and node status. */
import type { ConfState, Entry, HardState, Message, Snapshot } from './messages.ts'
import type { ProgressState } from './progress.ts'
import type { ReadState, Role } from './raft.ts'

export interface SoftState {
  readonly leader: number
  readonly role: Role
}

export interface Ready {
  /** The current leader and role, or undefined if they are unchanged since the last `Ready`. */
  readonly softState: SoftState | undefined
  readonly hardState: HardState | undefined
  /** Entries to write. They replace all log entries at or after the index of the first one. */
  readonly entries: readonly Entry[]
  /** A snapshot to write and install before `entries`. */
  readonly snapshot: Snapshot | undefined
  /** Entries to apply, in order, once `snapshot`, `entries` and `hardState` are durable. */
  readonly committedEntries: readonly Entry[]
  /** Messages that may be sent immediately. */
  readonly messages: readonly Message[]
  /** Messages that may be sent once `snapshot`, `entries` and `hardState` are durable. */
  readonly messagesAfterPersist: readonly Message[]
  readonly readStates: readonly ReadState[]
  /** Whether a durable write is required before `messagesAfterPersist` are sent. */
  readonly mustSync: boolean
}

export type ProposeResult =
  { readonly ok: true; readonly index: number; readonly term: number } | { readonly ok: false; readonly reason: ProposeRefusal }

export type ProposeRefusal =
  'not-leader' | 'transferring' | 'too-much-uncommitted' | 'pending-conf-change' | 'no-commit-in-term' | 'removed' | 'last-voter'

export interface PeerStatus {
  readonly id: number
  readonly match: number
  readonly next: number
  readonly state: ProgressState
  readonly isPaused: boolean
  readonly isRecentlyActive: boolean
  /** Whether the node has responded to the leader within the last two election timeouts. */
  readonly isAlive: boolean
  readonly isLearner: boolean
}

export interface Status extends HardState, SoftState {
  readonly id: number
  readonly applied: number
  readonly lastIndex: number
  readonly confState: ConfState
  readonly transferee: number
  /** The replication progress of each member. Empty unless this node is the leader. */
  readonly peers: readonly PeerStatus[]
}
