/** The interface of a controller's durable Raft storage. A store has a single owner, which makes one call at a time. */
import type { Entry, HardState, Snapshot } from '../raft/messages.ts'

export interface RaftState {
  /** The current term, vote and commit index. All zero in a new store. */
  readonly hardState: HardState
  readonly snapshot: Snapshot | undefined
  /** The entries after `compacted`, without gaps. Some may be in the snapshot as well. */
  readonly entries: readonly Entry[]
  /** The last entry removed by log compaction, which directly precedes `entries`. */
  readonly compacted: { readonly index: number; readonly term: number }
  /** The number of times `recoverQuorum` has replaced the quorum, as known to this controller. */
  readonly generation: number
}

export interface RaftChange {
  readonly hardState: HardState
  /** Entries to write. They replace all stored entries at or after the index of the first one. */
  readonly entries: readonly Entry[]
  /** The new quorum generation, or undefined to keep the stored one. */
  readonly generation?: number
}

export interface RaftStore {
  /**
   * Loads the stored state, and must be called before any other method. Throws `CORRUPT_LOG` if the store cannot verify that it contains
   * everything that was saved.
   */
  load(): Promise<RaftState>
  /** Saves a change atomically and durably. If the call fails, the store's state is unknown and it must not be used again. */
  save(change: RaftChange): Promise<void>
  /**
   * Stores `snapshot` in place of older ones and removes the entries up to and including `compactTo`. If `isForeign`, the snapshot came
   * from another node and all entries are removed. After `EMFILE` or `ENFILE`, the store is unchanged and the call may be retried.
   */
  saveSnapshot(snapshot: Snapshot, options: { readonly compactTo: number; readonly isForeign: boolean }): Promise<void>
  /** Durably clears the store, leaving it ready to join a quorum of `generation` or later. */
  reset(generation: number): Promise<void>
  /** Closes the store. Idempotent. */
  close(): Promise<void>
}

/** Tells an operator how to recover a controller whose store at `path` is damaged or missing. */
export function lostStateRemedy(path: string): string {
  return `If the cluster has other controllers, move ${path} away and start the node with \`join\` instead of \`voters\`; it keeps its partitions. Otherwise restore all of ${path} from a backup`
}
