/**
 * Commits offsets at the coordinator. One request is under way at a time, and all commits that are asked for in the meantime share the next
 * one: an application may commit after every record. Repeating a commit changes nothing, so a request may be sent again.
 */
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import type { CommitOffsetsRequest } from '../../protocol/gen/tidemark/v1/groups.ts'
import { createDeferred, type Deferred } from '../../runtime/deferred.ts'
import { Attempts } from '../admin/changes.ts'
import type { GroupCalls } from '../group-calls.ts'
import { PARTITIONS_PER_REQUEST_MAX } from '../transport/transport.ts'
import { backoffMs, pause, type RetryRuntime } from '../../protocol/retry.ts'
import type { Assigned } from './assignment.ts'

/** Errors which say that the coordinator knows something that the member does not. */
const FENCED: ReadonlySet<ErrorCode> = new Set([
  'STALE_MEMBER_EPOCH',
  'UNKNOWN_MEMBER_ID',
  'FENCED_INSTANCE_ID',
  'UNKNOWN_TOPIC_ID',
  'UNKNOWN_TOPIC',
])

export interface CommitWish {
  readonly offset: number
  /** -1: not known. */
  readonly leaderEpoch: number
  readonly metadata: string
  /** Whether the offset may be lower than the committed one. */
  readonly mayGoBack: boolean
}

interface Wanted extends CommitWish {
  readonly assigned: Assigned
  /** `Assigned.overruled` when the commit was asked for. */
  readonly overruled: number
  readonly done: Deferred<void>
}

export interface CommitsParts {
  readonly calls: GroupCalls
  readonly runtime: RetryRuntime
  readonly memberId: string
  readonly instanceId: string
  /** A commit was refused because the coordinator has news for the member. */
  readonly fenced: () => void
  /** Accepts errors that mean that the coordinator revokes the partition. They are reported as `STALE_MEMBER_EPOCH`. */
  readonly isRevocation: (error: TidemarkError) => boolean
}

export class Commits {
  readonly #parts: CommitsParts
  readonly #wanted = new Map<Assigned, Wanted>()
  /** What the request under way carries. */
  #sent: readonly Wanted[] = []
  #isSending = false
  /** Since when no commit got through, monotonic. Undefined: the last one did, or nothing is to be committed. */
  failingSinceMs: number | undefined

  constructor(parts: CommitsParts) {
    this.#parts = parts
  }

  /**
   * Resolves when the offset is committed. Rejects with `STALE_MEMBER_EPOCH` when the partition is not the member's, and with what the
   * coordinator refuses.
   */
  request(assigned: Assigned, wish: CommitWish): Promise<void> {
    if (assigned.state === 'over') return Promise.reject(refusal(assigned))
    const present = this.#wanted.get(assigned)
    if (wish.mayGoBack) assigned.overrule(wish.offset)
    else assigned.requested = Math.max(assigned.requested, wish.offset)
    if (present !== undefined && wish.offset < present.offset && !wish.mayGoBack) return present.done.promise
    const done = present?.done ?? createDeferred<void>()
    if (present === undefined) done.promise.catch(() => {})
    const mayGoBack = wish.mayGoBack || (present?.mayGoBack ?? false)
    this.#wanted.set(assigned, { ...wish, mayGoBack, assigned, overruled: assigned.overruled, done })
    if (!this.#isSending) void this.#send()
    return done.promise
  }

  /**
   * Retries until the offset is committed, however long that takes. Returns false when the partition is not assigned to the member any
   * more.
   */
  async insist(assigned: Assigned, wish: CommitWish): Promise<boolean> {
    const { random, timers } = this.#parts.runtime
    for (let attempt = 1; !assigned.signal.aborted; attempt++) {
      try {
        await this.request(assigned, wish)
        return true
      } catch (caught) {
        const error = TidemarkError.from(caught)
        if (isFencing(error)) return false
        if (!error.retriable) throw error
        await pause(backoffMs(attempt, random, error.retryAfterMs), timers, assigned.signal).catch(() => {})
      }
    }
    return false
  }

  /** Everything that is due has been requested. If nothing was, no commit fails any more: a failed one may have gone with its partition. */
  allRequested(): void {
    if (!this.#isSending) this.failingSinceMs = undefined
  }

  /** Resolves when no commit of this partition is under way. */
  async settled(assigned: Assigned): Promise<void> {
    for (;;) {
      const open = this.#sent.find((one) => one.assigned === assigned) ?? this.#wanted.get(assigned)
      if (open === undefined) return
      await open.done.promise.catch(() => {})
    }
  }

  async #send(): Promise<void> {
    this.#isSending = true
    // Commits of the same turn share a request.
    await Promise.resolve()
    while (this.#wanted.size > 0) {
      const mayGoBack = [...this.#wanted.values()].some((wanted) => wanted.mayGoBack)
      const batch = [...this.#wanted.values()].filter((wanted) => wanted.mayGoBack === mayGoBack).slice(0, PARTITIONS_PER_REQUEST_MAX)
      for (const { assigned } of batch) this.#wanted.delete(assigned)
      await this.#sendBatch(batch, mayGoBack)
      this.#sent = []
    }
    this.#isSending = false
  }

  async #sendBatch(batch: readonly Wanted[], mayGoBack: boolean): Promise<void> {
    const { calls, runtime, fenced } = this.#parts
    const live = batch.filter((wanted) => wanted.assigned.state !== 'over')
    for (const { assigned, done } of batch) if (assigned.state === 'over') done.reject(refusal(assigned))
    this.#sent = live
    if (live.length === 0) return
    const attempts = new Attempts()
    try {
      const { partitions } = await calls.call('commitOffsets', this.#requestOf(live, mayGoBack), attempts)
      this.failingSinceMs = undefined
      for (const [index, wanted] of live.entries())
        this.#settle(wanted, partitions[index]?.error && attempts.refusal(partitions[index].error))
    } catch (caught) {
      const error = TidemarkError.from(caught)
      this.failingSinceMs ??= runtime.clock.monotonic()
      if (FENCED.has(error.code)) fenced()
      for (const { assigned, done } of live) {
        this.#refused(assigned)
        done.reject(error)
      }
    }
  }

  #requestOf(wanted: readonly Wanted[], rewind: boolean): CommitOffsetsRequest {
    const { calls, memberId, instanceId } = this.#parts
    return {
      group: calls.group,
      memberId,
      instanceId,
      rewind,
      partitions: wanted.map(({ assigned, offset, leaderEpoch, metadata }) => ({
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

  #settle({ assigned, offset, mayGoBack, overruled, done }: Wanted, error: TidemarkError | undefined): void {
    if (error === undefined) {
      assigned.accepted(offset, mayGoBack, overruled)
      done.resolve()
      return
    }
    this.#refused(assigned)
    const reported = this.#parts.isRevocation(error)
      ? new TidemarkError('STALE_MEMBER_EPOCH', error.message, { outcome: 'failed', cause: error })
      : error
    if (FENCED.has(reported.code)) this.#parts.fenced()
    done.reject(reported)
  }

  /** A commit that was asked for since then is still to be sent, and stands. */
  #refused(assigned: Assigned): void {
    if (!this.#wanted.has(assigned)) assigned.refused()
  }
}

/** Whether the member lost the partition, or its place in the group. Its heartbeats bring the same news. */
export function isFencing(error: TidemarkError): boolean {
  return FENCED.has(error.code)
}

function refusal({ topic, partition }: Assigned): TidemarkError {
  return new TidemarkError('STALE_MEMBER_EPOCH', `${topic}-${partition} is not this member's any more`, { outcome: 'failed' })
}
