/** The interface of a controller's durable Raft storage. A store has a single owner, which makes one call at a time. */
import type { Entry, HardState, Snapshot } from './raft/messages.ts'

export interface RaftState {
  /** All zero in a new store. */
  readonly hardState: HardState
  readonly snapshot: Snapshot | undefined
  /** The entries after `compacted`, without gaps. Some may be in the snapshot as well. */
  readonly entries: readonly Entry[]
  /** The entry just before the first of `entries`. */
  readonly compacted: { readonly index: number; readonly term: number }
  /** The number of times `recoverQuorum` has replaced the quorum, as known to this controller. */
  readonly generation: number
}

export interface RaftChange {
  readonly hardState: HardState
  /** These replace all stored entries from the first one's index on. */
  readonly entries: readonly Entry[]
  /** Unchanged if undefined. */
  readonly generation?: number
}

export interface RaftStore {
  /** Must be called first. Throws `CORRUPT_LOG` if the store cannot verify that it contains everything that was saved. */
  load(): Promise<RaftState>
  /** Saves atomically and durably. After a rejection the store's state is unknown, and it must not be used again. */
  save(change: RaftChange): Promise<void>
  /**
   * Stores `snapshot` in place of older ones and removes the entries up to and including `compactTo`. If `isForeign`, the snapshot came
   * from another node and all entries are removed. After `EMFILE` or `ENFILE`, the store is unchanged and the call may be retried.
   */
  saveSnapshot(snapshot: Snapshot, options: { readonly compactTo: number; readonly isForeign: boolean }): Promise<void>
  /** Durably clears the store, leaving it ready to join a quorum of `generation` or later. */
  reset(generation: number): Promise<void>
  /** Idempotent. */
  close(): Promise<void>
}
