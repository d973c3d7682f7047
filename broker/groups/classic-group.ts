/**
 * The runtime state of a group that uses Kafka's classic protocol: its membership, the members' last heartbeats, and their parked JoinGroup
 * and SyncGroup requests. No I/O.
 *
 * Methods that change the membership return a `Decision`. The state changes, and parked requests complete, only after the decision's
 * records have been written. `tick` handles disconnects and expired sessions.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Decision } from '../coordinator/shard.ts'
import {
  applyTimeouts,
  type ClassicCaller,
  type ClassicContext,
  type ClassicJoin,
  type ClassicSync,
  checkCommit,
  checkHeartbeat,
  checkTransactionalCommit,
  disconnect,
  inconsistentProtocolError,
  type JoinResponse,
  join,
  joinResponse,
  leave,
  type SyncResponse,
  sync,
  syncResponse,
} from './classic-membership.ts'
import { type ClassicState, generationOf, type JoinedMember, NO_MEMBERS, restoreState } from './classic-state.ts'
import { MEMBER_BYTES, memoryOfClassicMember } from './group-memory.ts'
import type { GroupRecord, GroupState } from './group-state.ts'

export interface ClassicEnvironment extends Pick<ClassicContext, 'nowMs' | 'membersMax' | 'joinDelayMs'> {
  /** The current time, in milliseconds since the Unix epoch. */
  readonly timeMs: number
}

/** The eventual response to a parked request. On failure, the promise resolves with the error instead of rejecting. */
export type PendingResponse<Result> = Promise<Result | TidemarkError>

export interface JoinOutcome {
  readonly memberId: string
  /** The previous member id, if this join replaces a static member. */
  readonly replacedId: string | undefined
  /** The JoinGroup response. Undefined if the member was only given a member id, and must join again with that id. */
  readonly response: PendingResponse<JoinResponse> | undefined
}

interface ParkedRequest {
  /** Completes the request if its response is available in this state. Returns whether it did. */
  readonly tryComplete: (state: ClassicState) => boolean
  readonly fail: (error: TidemarkError) => void
}

export class ClassicGroup {
  readonly #group: GroupState
  readonly #lastSeenMs = new Map<string, number>()
  /** The parked JoinGroup and SyncGroup requests, by member id. A member has at most one. */
  readonly #parked = new Map<string, ParkedRequest>()
  /** Members that disconnected while their request was parked. */
  readonly #disconnected = new Set<string>()
  #state: ClassicState = NO_MEMBERS
  #memoryBytes = 0

  constructor(group: GroupState) {
    this.#group = group
  }

  get state(): ClassicState {
    return this.#state
  }

  get members(): ReadonlyMap<string, JoinedMember> {
    return this.#state.members
  }

  get memoryBytes(): number {
    return this.#memoryBytes
  }

  /** True if the group has no members, and no member ids that were issued but not used yet. */
  get isGone(): boolean {
    return this.#state.members.size === 0 && this.#state.pending.size === 0
  }

  silentMs(memberId: string, nowMs: number): number {
    return this.#parked.has(memberId) ? 0 : Math.max(0, nowMs - (this.#lastSeenMs.get(memberId) ?? nowMs))
  }

  /** Called after records were applied. Restores the generation that a previous coordinator stored. */
  restoreGeneration(nowMs: number): void {
    const { classic, epoch } = this.#group
    if (classic !== undefined && this.#state.phase === 'empty') this.#transitionTo(restoreState(epoch, classic), nowMs)
  }

  join(request: ClassicJoin, now: ClassicEnvironment, signal: AbortSignal): Decision<GroupRecord, JoinOutcome> {
    const { group, members } = this.#group
    if (members.size > 0) throw inconsistentProtocolError(group, "has members that do not use Kafka's classic protocol")
    const { next, memberId, mustRejoin, replacedId } = join(this.#state, request, this.#context(now))
    const caller = { memberId, instanceId: request.instanceId }
    return this.#decide(next, now, () => ({
      memberId,
      replacedId,
      response: mustRejoin ? undefined : this.#park(memberId, (state) => joinResponse(state, caller, group), now.nowMs, signal),
    }))
  }

  sync(
    request: ClassicSync,
    now: ClassicEnvironment,
    signal: AbortSignal,
  ): Decision<GroupRecord, { readonly response: PendingResponse<SyncResponse> }> {
    const { group } = this.#group
    return this.#decide(sync(this.#state, request, group), now, () => ({
      response: this.#park(request.memberId, (state) => syncResponse(state, request, group), now.nowMs, signal),
    }))
  }

  /** Handles a Heartbeat request. Throws if the member must rejoin or is fenced, but renews the session of a known member even then. */
  heartbeat(caller: ClassicCaller & { readonly generation: number }, nowMs: number): void {
    if (this.members.has(caller.memberId)) this.#lastSeenMs.set(caller.memberId, nowMs)
    checkHeartbeat(this.#state, caller, this.#group.group)
  }

  leave(caller: ClassicCaller, now: ClassicEnvironment): Decision<GroupRecord, void> {
    return this.#decide(leave(this.#state, caller, this.#context(now)), now, () => undefined)
  }

  /** Throws unless the commit is from a member of the current generation, or from a non-member while the group is empty. */
  checkCommit(caller: (ClassicCaller & { readonly generation: number }) | undefined, nowMs: number): void {
    const { group } = this.#group
    if (caller !== undefined) {
      checkCommit(this.#state, caller, group)
      this.#lastSeenMs.set(caller.memberId, nowMs)
    } else if (this.members.size > 0)
      throw new TidemarkError(
        'UNKNOWN_MEMBER_ID',
        `group ${group} has ${this.members.size} members, so it accepts commits only from members`,
      )
  }

  /** Throws unless offsets in a transaction are from a member of the current generation. */
  checkTransactionalCommit(caller: ClassicCaller & { readonly generation: number }): void {
    checkTransactionalCommit(this.#state, caller, this.#group.group)
  }

  /** Throws `NON_EMPTY_GROUP` if the group has classic protocol members. */
  checkEmpty(): void {
    const { size } = this.members
    if (size > 0) throw new TidemarkError('NON_EMPTY_GROUP', `group ${this.#group.group} has ${size} Kafka consumers as members`)
  }

  /** Applies disconnects and timeouts. The decision's result is the ids of the removed members. Returns undefined if nothing changes. */
  tick(now: ClassicEnvironment): Decision<GroupRecord, readonly string[]> | undefined {
    if (this.isGone) return undefined
    const context = this.#context(now)
    // A disconnected member has one session timeout to reconnect.
    for (const memberId of this.#disconnected) this.#lastSeenMs.set(memberId, now.nowMs)
    const expired = [...this.members.values()].flatMap(({ memberId, sessionTimeoutMs }) =>
      this.silentMs(memberId, now.nowMs) >= sessionTimeoutMs ? [memberId] : [],
    )
    const next = applyTimeouts(
      [...this.#disconnected].reduce((state, memberId) => disconnect(state, memberId, context), this.#state),
      expired,
      context,
    )
    if (next === this.#state) {
      this.#disconnected.clear()
      return undefined
    }
    const removed = [...this.members.keys()].filter((memberId) => !next.members.has(memberId))
    return this.#decide(next, now, () => {
      this.#disconnected.clear()
      return removed
    })
  }

  /** Fails all parked requests, because the coordinator has moved or is reloading. Clients retry them. */
  dismiss(): void {
    for (const { fail } of [...this.#parked.values()]) fail(new TidemarkError('NOT_COORDINATOR'))
  }

  #context(now: ClassicEnvironment): ClassicContext {
    const { group, epoch } = this.#group
    return { ...now, group, epoch }
  }

  #decide<Result>(next: ClassicState, { nowMs, timeMs }: ClassicEnvironment, result: () => Result): Decision<GroupRecord, Result> {
    return {
      records: this.#recordsOf(next, timeMs),
      respond: () => {
        this.#transitionTo(next, nowMs)
        return result()
      },
    }
  }

  /**
   * Returns the records that store the transition to `next`. A record is needed only when a generation becomes stable, a static member is
   * replaced, or the group becomes empty.
   */
  #recordsOf(next: ClassicState, timeMs: number): GroupRecord[] {
    const { group, epoch, classic } = this.#group
    if (next.members.size === 0) {
      if (classic === undefined) return []
      return [{ kind: 'group', group, value: { epoch: Math.max(epoch, next.generation) + 1, emptySinceMs: timeMs } }]
    }
    const isRecorded = next.generation === epoch && classic?.members.every(({ memberId }) => next.members.has(memberId)) === true
    if (next.phase !== 'stable' || isRecorded) return []
    return [{ kind: 'group', group, value: { epoch: next.generation, emptySinceMs: timeMs, classic: generationOf(next) } }]
  }

  #transitionTo(next: ClassicState, nowMs: number): void {
    this.#state = next
    this.#memoryBytes = next.members.values().reduce((sum, one) => sum + memoryOfClassicMember(one), next.pending.size * MEMBER_BYTES)
    for (const memberId of this.#lastSeenMs.keys()) if (!next.members.has(memberId)) this.#lastSeenMs.delete(memberId)
    for (const memberId of next.members.keys()) if (!this.#lastSeenMs.has(memberId)) this.#lastSeenMs.set(memberId, nowMs)
    // Complete the parked requests that now have a response, and restart the session timeouts of their members.
    for (const [memberId, { tryComplete }] of [...this.#parked])
      if (tryComplete(next) && next.members.has(memberId)) this.#lastSeenMs.set(memberId, nowMs)
  }

  /** Parks a request until `responseIn` returns a response or throws. */
  #park<Result>(
    memberId: string,
    responseIn: (state: ClassicState) => Result | undefined,
    nowMs: number,
    signal: AbortSignal,
  ): PendingResponse<Result> {
    // If the member already has a parked request, fail it: the client has retried and no longer waits for that response.
    this.#parked.get(memberId)?.fail(new TidemarkError('REBALANCE_IN_PROGRESS'))
    this.#disconnected.delete(memberId)
    this.#lastSeenMs.set(memberId, nowMs)
    return new Promise((resolve) => {
      const settle = (response: Result | TidemarkError): void => {
        if (this.#parked.get(memberId) === parked) this.#parked.delete(memberId)
        signal.removeEventListener('abort', onDisconnect)
        resolve(response)
      }
      const onDisconnect = (): void => {
        this.#disconnected.add(memberId)
        settle(new TidemarkError('CANCELLED'))
      }
      const tryComplete = (state: ClassicState): boolean => {
        try {
          const response = responseIn(state)
          if (response === undefined) return false
          settle(response)
        } catch (error) {
          settle(TidemarkError.from(error))
        }
        return true
      }
      const parked: ParkedRequest = { tryComplete, fail: settle }
      this.#parked.set(memberId, parked)
      if (tryComplete(this.#state)) return
      if (signal.aborted) onDisconnect()
      else signal.addEventListener('abort', onDisconnect, { once: true })
    })
  }
}
