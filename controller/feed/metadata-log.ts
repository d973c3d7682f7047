/**
 * The interface of the metadata log, a replicated sequence of metadata batches. `quorum/raft-log.ts` implements it with a quorum of one or more
 * controllers.
 *
 * A batch's offset is the number of batches before it, and is the same on every node.
 */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataBatch, MetadataSnapshot } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { LazySnapshot } from '../metadata/snapshot.ts'
import type { AlterQuorumRequest, DescribeQuorumResponse } from '../requests/requests.ts'

/**
 * An in-process subscriber to the log. If a method throws, the log fails, because a node that cannot apply a committed batch would diverge
 * from the others.
 */
export interface LogFollower {
  /** Applies the next batch. */
  apply(offset: number, batch: MetadataBatch): void
  /** Replaces all state with the snapshot. The next batch has offset `snapshot.version`. */
  load(snapshot: MetadataSnapshot): void
  /** Returns a snapshot of the batches applied so far. */
  takeSnapshot?(): LazySnapshot
}

/** Ends a subscription. Idempotent. */
export type Unfollow = () => void

export interface Leadership {
  /** The quorum leader as known to this node, or -1 if there is none or it is unknown. */
  readonly leaderId: number
  /** Increases with every election. */
  readonly epoch: number
  /** True if this node is the leader and has delivered to its subscribers every batch that earlier leaders committed. */
  readonly isActive: boolean
}

export interface MetadataLog {
  /**
   * Proposes a batch. Resolves with its offset once it is committed and delivered to every subscriber. Batches commit in proposal order.
   *
   * Rejects with `NOT_CONTROLLER` if this node is not the leader or loses leadership, `LIMIT_EXCEEDED` if the batch is too large, `BUSY` if
   * too many proposals are pending, `SHUTTING_DOWN` after `close`, or `STORAGE_FAILED` if the log has failed. The error's `outcome`
   * indicates whether the batch may still be committed.
   */
  propose(batch: MetadataBatch): Promise<number>
  /**
   * Delivers committed batches in order, exactly once and without gaps. Existing batches from `fromOffset` are delivered before this
   * returns, preceded by a snapshot if that offset has been compacted. Later batches are delivered as they commit.
   */
  follow(fromOffset: number, follower: LogFollower): Unfollow
  /** Offset of the last batch known to be committed; -1 while there is none. */
  readonly committedOffset: number
  /** The current leadership. It becomes inactive as soon as this node loses leadership or the log is closed or fails. */
  readonly leadership: Leadership
  /**
   * Calls `listener` after each change of `leadership`. A loss of leadership is reported only after the current disk write finishes, so the
   * `leadership` property may change before the listener is called.
   */
  onLeadership(listener: (leadership: Leadership) => void): Unfollow
  /** Creates the error for requests that need the active controller. It includes that controller's address if known. */
  notController(): TidemarkError
  /**
   * Resolves once every batch committed before the call has been delivered on this node. Rejects with `NOT_CONTROLLER` if this node is not
   * the leader or cannot confirm its leadership.
   */
  readBarrier(): Promise<void>
  /** Returns this node's view of the quorum membership. */
  describeQuorum(): DescribeQuorumResponse
  /**
   * Adds or removes a member, and resolves when the change is committed. Rejects like `propose`, and with `BUSY` while a new member is
   * still catching up.
   */
  alterQuorum(request: AlterQuorumRequest): Promise<void>
  /** Resolves with the error if the log fails permanently. Never rejects. */
  readonly failed: Promise<Error>
  /** Rejects new proposals, settles pending ones and closes the store. Idempotent. */
  close(): Promise<void>
}
