/** Takes the snapshots of a controller's Raft log, and compacts the log. A large snapshot takes several steps, between which the log continues. */
import type { QuorumSnapshot } from '../../protocol/gen/tidemark/v1/quorum.ts'
import { isOutOfFiles, type Runtime } from '../../runtime/runtime.ts'
import { nextTurn } from '../../runtime/turns.ts'
import type { MetadataPublisher } from '../feed/metadata-publisher.ts'
import { encodedMetadataOf, encodeSnapshot } from './quorum-codec.ts'
import type { QuorumMembers } from './quorum-members.ts'
import type { ConfState } from '../raft/messages.ts'
import type { MemoryStorage } from '../raft/storage.ts'
import type { RaftStore } from './raft-store.ts'
import { SnapshotEncoder } from './snapshot-encoder.ts'

/** A snapshot is taken after this many batches or bytes. The limits bound memory use and the replay time at startup. */
export const SNAPSHOT_EVERY = 5000
export const SNAPSHOT_EVERY_BYTES: number = 16 * 1024 * 1024

/**
 * Entries retained after a snapshot for followers that lag slightly: a fraction of the snapshot interval, or a small fixed number if the
 * entries are large.
 */
const ENTRIES_KEPT_RATIO = 0.2
const LARGE_ENTRIES_KEPT = 10

/** Number of batches after which a failed snapshot is retried. */
const RETRY_AFTER = 10

export interface RaftSnapshotsParts {
  readonly runtime: Pick<Runtime, 'timers' | 'log'>
  readonly store: RaftStore
  readonly storage: MemoryStorage
  readonly publisher: MetadataPublisher
  readonly members: QuorumMembers
  readonly snapshotEvery: number
}

interface Draft {
  readonly head: Omit<QuorumSnapshot, 'metadata'>
  readonly confState: ConfState
  readonly version: number
  readonly encoder: SnapshotEncoder
  /** The size of the entries that the snapshot replaces. */
  readonly replacedBytes: number
}

export class RaftSnapshots {
  readonly #parts: RaftSnapshotsParts
  #draft: Draft | undefined
  /** Size of the entries applied since the last snapshot. */
  #appliedBytes = 0
  /** After a failed snapshot, the next attempt waits until this offset. */
  #notBefore = 0

  constructor(parts: RaftSnapshotsParts) {
    this.#parts = parts
  }

  get isInProgress(): boolean {
    return this.#draft !== undefined
  }

  get isDue(): boolean {
    const { publisher, snapshotEvery } = this.#parts
    const count = publisher.nextOffset - publisher.snapshotVersion
    const isLarge = count > 0 && this.#appliedBytes >= SNAPSHOT_EVERY_BYTES
    return !this.isInProgress && publisher.nextOffset >= this.#notBefore && (count >= snapshotEvery || isLarge)
  }

  countApplied(bytes: number): void {
    this.#appliedBytes += bytes
  }

  /** Begins a snapshot at `index`, which must be the last applied entry. It replaces one that is in progress. */
  begin(index: number, confState: ConfState): void {
    const { publisher, storage, members } = this.#parts
    const metadata = publisher.takeSnapshot()
    const term = storage.term(index)
    if (metadata === undefined || term === undefined) return
    const head = { index, term, voters: members.describe(confState.voters), learners: members.describe(confState.learners) }
    this.#draft = { head, confState, version: metadata.version, encoder: new SnapshotEncoder(metadata), replacedBytes: this.#appliedBytes }
  }

  /** Called when the leader has sent a later snapshot. */
  abandon(): void {
    this.#draft = undefined
  }

  /** Continues the snapshot in progress. Must not run during another write to the store. */
  async step(): Promise<void> {
    const draft = this.#draft
    const metadata = draft?.encoder.step()
    if (draft === undefined || metadata === undefined) return nextTurn(this.#parts.runtime.timers)
    this.#draft = undefined
    await this.#save(draft, encodeSnapshot(draft.head, metadata))
  }

  /** Compacts all but the newest entries of the snapshot. If no file descriptor is available, it keeps the entries and retries later. */
  async #save({ head: { index }, confState, version, replacedBytes }: Draft, data: Uint8Array): Promise<void> {
    const { runtime, store, storage, publisher, snapshotEvery } = this.#parts
    const snapshot = storage.createSnapshot(index, confState, data)
    const keptCount = replacedBytes >= SNAPSHOT_EVERY_BYTES ? LARGE_ENTRIES_KEPT : Math.ceil(snapshotEvery * ENTRIES_KEPT_RATIO)
    const compactTo = Math.max(storage.firstIndex() - 1, index - keptCount)
    try {
      await store.saveSnapshot(snapshot, { compactTo, isForeign: false })
    } catch (error) {
      if (!isOutOfFiles(error)) throw error
      runtime.log.warn('quorum.snapshot-postponed', { error })
      this.#notBefore = publisher.nextOffset + RETRY_AFTER
      return
    }
    storage.compact(compactTo)
    publisher.compact(version, encodedMetadataOf(data), keptCount)
    this.#appliedBytes -= replacedBytes
  }
}
