/**
 * Sends offset commits to the coordinator. One request is in flight at a time, and commits made in the meantime are coalesced into the next
 * one, so an application can afford to commit after every record. Commits are idempotent, so requests can be retried.
 */
import { fromErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import type { CommitOffsetsRequest, OffsetTransaction } from '../../protocol/gen/tidemark/v1/groups.ts'
import { Attempts } from '../admin/changes.ts'
import type { GroupCalls } from '../group-calls.ts'
import { inRequests, PARTITIONS_PER_REQUEST_MAX } from '../transport/transport.ts'
import { backoffMs, sleep, type RetryRuntime } from '../../protocol/retry.ts'
import type { PartitionState } from './partition-state.ts'

/** Errors that mean that the member's view of its assignment is out of date. */
const FENCING_CODES: ReadonlySet<ErrorCode> = new Set([
  'STALE_MEMBER_EPOCH',
  'UNKNOWN_MEMBER_ID',
  'FENCED_INSTANCE_ID',
  'UNKNOWN_TOPIC_ID',
  'UNKNOWN_TOPIC',
])

export interface OffsetCommit {
  readonly offset: number
  /** The leader epoch of the last consumed record, or -1 if unknown. */
  readonly leaderEpoch: number
  readonly metadata: string
  /** Whether the offset may be lower than the committed one. */
  readonly mayGoBack: boolean
}

/** The result of staging one partition's offset in a transaction. */
export interface StagedOffset {
  readonly assigned: PartitionState
  readonly error: TidemarkError | undefined
  /** The committed offset at the coordinator. */
  readonly committed: number
}

interface PendingCommit extends OffsetCommit {
  readonly assigned: PartitionState
  /** The value of `PartitionState.rewoundFrom` when the commit was requested. It is recorded as confirmed if the commit succeeds. */
  readonly overruled: number
  readonly done: PromiseWithResolvers<void>
}

export interface CommitsParts {
  readonly calls: GroupCalls
  readonly runtime: RetryRuntime
  readonly memberId: string
  readonly instanceId: string
  /** Called when a commit fails because the member's assignment is out of date. */
  readonly fenced: () => void
  /** Returns true for errors that mean that the coordinator is about to revoke the partition. They are reported as `STALE_MEMBER_EPOCH`. */
  readonly isRevocation: (error: TidemarkError) => boolean
}

export class Commits {
  readonly #parts: CommitsParts
  readonly #queued = new Map<PartitionState, PendingCommit>()
  /** The commits of the request in flight. */
  #inFlight: readonly PendingCommit[] = []
  #isSending = false
  /** When commit requests started failing (monotonic). Undefined if the last one succeeded or there is nothing to commit. */
  failingSinceMs: number | undefined

  constructor(parts: CommitsParts) {
    this.#parts = parts
  }

  /**
   * Resolves when the offset is committed. Rejects with `STALE_MEMBER_EPOCH` if the member no longer owns the partition, or with the
   * coordinator's error.
   */
  request(assigned: PartitionState, commit: OffsetCommit): Promise<void> {
    if (assigned.state === 'over') return Promise.reject(notAssignedError(assigned))
    const queued = this.#queued.get(assigned)
    if (commit.mayGoBack) assigned.requestExplicit(commit.offset)
    else assigned.requested = Math.max(assigned.requested, commit.offset)
    if (queued !== undefined && commit.offset < queued.offset && !commit.mayGoBack) return queued.done.promise
    const done = queued?.done ?? Promise.withResolvers<void>()
    if (queued === undefined) done.promise.catch(() => {})
    const mayGoBack = commit.mayGoBack || (queued?.mayGoBack ?? false)
    this.#queued.set(assigned, { ...commit, mayGoBack, assigned, overruled: assigned.rewoundFrom, done })
    if (!this.#isSending) void this.#send()
    return done.promise
  }

  /** Retries without a deadline until the offset is committed. Returns false if the member no longer owns the partition. */
  async requestUntilCommitted(assigned: PartitionState, commit: OffsetCommit): Promise<boolean> {
    const { random, timers } = this.#parts.runtime
    for (let attempt = 1; !assigned.signal.aborted; attempt++) {
      try {
        await this.request(assigned, commit)
        return true
      } catch (caught) {
        const error = TidemarkError.from(caught)
        if (isFencing(error)) return false
        if (!error.retriable) throw error
        await sleep(backoffMs(attempt, random, error.retryAfterMs), timers, assigned.signal).catch(() => {})
      }
    }
    return false
  }

  /** Stages offsets in a transaction, independently of the queued commits. Fencing errors appear in the results, and others may be thrown. */
  async stage(
    offsets: ReadonlyMap<PartitionState, OffsetCommit>,
    transaction: OffsetTransaction,
    signal: AbortSignal,
  ): Promise<StagedOffset[]> {
    const { calls, fenced } = this.#parts
    const stagePart = async (part: readonly (OffsetCommit & { readonly assigned: PartitionState })[]): Promise<StagedOffset[]> => {
      try {
        const { partitions } = await calls.call('commitOffsets', { ...this.#requestOf(part, false), transaction }, { signal })
        return part.map(({ assigned }, index) => {
          const error = fromErrorDetail(partitions[index]?.error, 'failed')
          return { assigned, error: error && this.#reported(error), committed: partitions[index]?.offset ?? 0 }
        })
      } catch (error) {
        if (!TidemarkError.is(error) || !isFencing(error)) throw error
        return part.map(({ assigned }) => ({ assigned, error, committed: 0 }))
      }
    }
    const all = Array.from(offsets, ([assigned, commit]) => ({ ...commit, assigned }))
    const results = (await Promise.all(inRequests(all).map(stagePart))).flat()
    if (results.some(({ error }) => error !== undefined && isFencing(error))) fenced()
    return results
  }

  /**
   * Clears `failingSinceMs` if there is nothing left to commit. Call this after requesting all due commits. It prevents a false stall when
   * the failed commit belonged to a partition that has since been released.
   */
  allRequested(): void {
    if (!this.#isSending) this.failingSinceMs = undefined
  }

  /** Resolves when this partition has no queued or in-flight commit. */
  async settled(assigned: PartitionState): Promise<void> {
    for (;;) {
      const open = this.#inFlight.find((one) => one.assigned === assigned) ?? this.#queued.get(assigned)
      if (open === undefined) return
      await open.done.promise.catch(() => {})
    }
  }

  async #send(): Promise<void> {
    this.#isSending = true
    // Lets commits from the same event loop turn share a request.
    await Promise.resolve()
    while (this.#queued.size > 0) {
      const mayGoBack = [...this.#queued.values()].some((pending) => pending.mayGoBack)
      const batch = [...this.#queued.values()].filter((pending) => pending.mayGoBack === mayGoBack).slice(0, PARTITIONS_PER_REQUEST_MAX)
      for (const { assigned } of batch) this.#queued.delete(assigned)
      await this.#sendBatch(batch, mayGoBack)
      this.#inFlight = []
    }
    this.#isSending = false
  }

  async #sendBatch(batch: readonly PendingCommit[], mayGoBack: boolean): Promise<void> {
    const { calls, runtime, fenced } = this.#parts
    const live = batch.filter((pending) => pending.assigned.state !== 'over')
    for (const { assigned, done } of batch) if (assigned.state === 'over') done.reject(notAssignedError(assigned))
    this.#inFlight = live
    if (live.length === 0) return
    const attempts = new Attempts()
    try {
      const { partitions } = await calls.call('commitOffsets', this.#requestOf(live, mayGoBack), attempts)
      this.failingSinceMs = undefined
      for (const [index, pending] of live.entries())
        this.#settle(pending, partitions[index]?.error && attempts.rejectionError(partitions[index].error))
    } catch (caught) {
      const error = TidemarkError.from(caught)
      this.failingSinceMs ??= runtime.clock.monotonic()
      if (FENCING_CODES.has(error.code)) fenced()
      for (const { assigned, done } of live) {
        this.#rollBack(assigned)
        done.reject(error)
      }
    }
  }

  #requestOf(pending: readonly (OffsetCommit & { readonly assigned: PartitionState })[], rewind: boolean): CommitOffsetsRequest {
    const { calls, memberId, instanceId } = this.#parts
    return {
      group: calls.group,
      memberId,
      instanceId,
      rewind,
      partitions: pending.map(({ assigned, offset, leaderEpoch, metadata }) => ({
        topic: assigned.topic,
        topicId: assigned.topicId,
        partition: assigned.partition,
        assignedEpoch: assigned.epoch,
        offset,
        leaderEpochPlusOne: leaderEpoch + 1,
        metadata,
      })),
    }
  }

  #settle({ assigned, offset, mayGoBack, overruled, done }: PendingCommit, error: TidemarkError | undefined): void {
    if (error === undefined) {
      assigned.onCommitSuccess(offset, mayGoBack, overruled)
      done.resolve()
      return
    }
    this.#rollBack(assigned)
    const reported = this.#reported(error)
    if (FENCING_CODES.has(reported.code)) this.#parts.fenced()
    done.reject(reported)
  }

  #reported(error: TidemarkError): TidemarkError {
    if (!this.#parts.isRevocation(error)) return error
    return new TidemarkError('STALE_MEMBER_EPOCH', error.message, { outcome: 'failed', cause: error })
  }

  /** Resets the partition's commit state after a failed commit, unless a newer commit of the partition is queued. */
  #rollBack(assigned: PartitionState): void {
    if (!this.#queued.has(assigned)) assigned.onCommitFailure()
  }
}

/** Whether the error means that the member has lost the partition or its group membership. The next heartbeat also reports that loss. */
export function isFencing(error: TidemarkError): boolean {
  return FENCING_CODES.has(error.code)
}

export function notAssignedError({ topic, partition }: PartitionState): TidemarkError {
  return new TidemarkError('STALE_MEMBER_EPOCH', `${topic}-${partition} is no longer assigned to this member`, { outcome: 'failed' })
}
