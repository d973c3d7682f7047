/**
 * A loaded group: its persistent state plus its in-memory sessions and parked requests. No I/O.
 *
 * Heartbeats and session expiry are handled here because they use the sessions. Other operations need only the persistent state.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Decision, Entity, EntityKind } from '../coordinator/shard.ts'
import { AssignmentThrottle } from './assignment-throttle.ts'
import { ClassicGroup } from './classic-group.ts'
import { inconsistentProtocolError } from './classic-membership.ts'
import { GROUP_BYTES, growthBy } from './group-memory.ts'
import { decodeRecord, encodeRecord } from './group-records.ts'
import { type GroupRecord, GroupState, type Member } from './group-state.ts'
import { type Heartbeat, heartbeat, type MemberContext, markAway, removeMembers } from './member-changes.ts'
import { ParkedHeartbeats, type ParkOptions } from './parked-heartbeats.ts'
import { type ExpiredMember, Sessions } from './sessions.ts'

/** Kafka's group type: the protocol of the current or last members. A group that has only ever had offsets is `classic`. */
export type GroupType = 'classic' | 'consumer'

export interface HeartbeatContext extends Omit<MemberContext, 'knownEpoch' | 'defer'> {
  /** The current monotonic time, used for session timeouts. */
  readonly monotonicMs: number
  /** The remote address of the member's connection. */
  readonly peer: string
}

/** The inquiries about one transaction with pending offsets. Times are monotonic. */
export interface PendingWatch {
  readonly epoch: number
  readonly number: number | undefined
  /** When this coordinator first saw the transaction. */
  readonly sinceMs: number
  /** True if the offsets were staged before this coordinator loaded the group. */
  readonly isInherited: boolean
  inquiredAtMs: number
  isInquiring: boolean
  /** Whether the last inquiry reported the transaction as abandoned. */
  wasAbandoned: boolean
}

const NO_WATCHES: ReadonlyMap<number, PendingWatch> = new Map()

export class LiveGroup implements Entity<GroupRecord> {
  readonly state: GroupState
  readonly sessions: Sessions = new Sessions()
  readonly parked: ParkedHeartbeats = new ParkedHeartbeats()
  readonly classic: ClassicGroup
  writtenOffset = 0
  changedOffset = 0
  countedBytes = 0
  /** True if topics have changed and the resulting assignment could not be written yet. */
  needsRebalance = false
  /** After a failed write, background work on this group pauses until this monotonic time. */
  retryAtMs = 0
  /** The number of offset resets that are waiting for open transactions. */
  waitingResetCount = 0
  /** True once the group's shard has closed. */
  isClosed = false
  /** One entry for each producer in `state.pending`. */
  watches: ReadonlyMap<number, PendingWatch> = NO_WATCHES
  #pendingChange: PromiseWithResolvers<void> | undefined
  readonly #throttle = new AssignmentThrottle()
  #deferredAssignment: PromiseWithResolvers<void> | undefined
  /** The members whose records were applied since the last call of `changed`. */
  #changedIds: string[] = []
  #recordBytes = 0

  constructor(group: string) {
    this.state = new GroupState(group)
    this.classic = new ClassicGroup(this.state)
  }

  get type(): GroupType {
    return this.classic.members.size === 0 && this.state.usesConsumerProtocol ? 'consumer' : 'classic'
  }

  get isGone(): boolean {
    return this.state.isGone && this.classic.isGone
  }

  get memoryBytes(): number {
    return GROUP_BYTES + this.state.group.length + this.#recordBytes + this.classic.memoryBytes
  }

  /** Resolves when the assignment that the throttle has deferred is decided. Undefined if there is none. */
  get deferredAssignment(): Promise<void> | undefined {
    return this.#deferredAssignment?.promise
  }

  isAssignmentDue(monotonicMs: number): boolean {
    return this.#deferredAssignment !== undefined && !this.#throttle.isThrottled(monotonicMs)
  }

  /** Called when the whole assignment has been computed. */
  assigned(monotonicMs: number): void {
    this.#countAssignment(monotonicMs)
    this.#deferredAssignment?.resolve()
    this.#deferredAssignment = undefined
  }

  apply(record: GroupRecord): void {
    this.#recordBytes += growthBy(this.state, record)
    this.state.apply(record)
    if (record.kind === 'member') this.#changedIds.push(record.memberId)
    if (record.kind === 'pending') this.#notifyPendingChange()
  }

  /** Resolves when a pending record changes, or when the shard closes. */
  whenPendingChanges(): Promise<void> {
    this.#pendingChange ??= Promise.withResolvers()
    return this.#pendingChange.promise
  }

  changed(nowMs: number): void {
    const { members } = this.state
    this.sessions.syncMembers(members, this.#changedIds, nowMs)
    this.parked.wakeChanged(members, this.#changedIds)
    this.#changedIds = []
    if (members.size === 0) this.assigned(nowMs)
    this.classic.restoreGeneration(nowMs)
    if (this.state.pending.size + this.watches.size > 0) this.#syncWatches(nowMs)
  }

  abortRequests(): void {
    this.isClosed = true
    this.parked.wakeAll()
    this.#deferredAssignment?.resolve()
    this.classic.dismiss()
    this.#notifyPendingChange()
  }

  /**
   * Throws `INVALID_UPDATE_VERSION` if the group changed after `asOfVersion`; undefined skips the check. This keeps a request that timed
   * out and arrives late from overwriting newer changes.
   */
  checkUnchanged(asOfVersion: number | undefined): void {
    if (asOfVersion === undefined || this.changedOffset <= asOfVersion) return
    const versions = `in version ${this.changedOffset}, but the request is based on version ${asOfVersion}`
    throw new TidemarkError('INVALID_UPDATE_VERSION', `group ${this.state.group} was changed ${versions}`, { outcome: 'failed' })
  }

  /** Throws `NON_EMPTY_GROUP` if the group has active Kafka consumers, which cannot detect an offset reset. */
  checkMayReset(): void {
    const { group, members } = this.state
    const count = this.classic.members.size + [...members.values()].filter(({ kafka, away }) => kafka && !away).length
    if (count === 0) return
    throw new TidemarkError('NON_EMPTY_GROUP', `group ${group} has ${count} active Kafka consumers: stop them, then reset its offsets`)
  }

  /**
   * Handles a heartbeat. The decision's result is the updated member, or undefined if the member has left. Throws if the heartbeat is
   * rejected.
   */
  heartbeat(beat: Heartbeat, context: HeartbeatContext): Decision<GroupRecord, Member | undefined> {
    const { state, sessions, parked } = this
    const { memberId, memberEpoch } = beat
    const { monotonicMs, peer } = context
    if (this.classic.members.size > 0 && beat.intent === 'stay')
      throw inconsistentProtocolError(state.group, "has members that use Kafka's classic protocol")
    this.#recordTakeoverAttempt(beat, monotonicMs)
    const isThrottled = this.#deferredAssignment !== undefined || this.#throttle.isThrottled(monotonicMs)
    const defer = isThrottled ? () => void (this.#deferredAssignment ??= Promise.withResolvers()) : undefined
    const records = heartbeat(state, beat, { ...context, knownEpoch: sessions.knownEpoch(memberId), defer })
    if (records.length > 0 && defer === undefined && (memberEpoch === 0 || beat.intent !== 'stay')) this.#countAssignment(monotonicMs)
    // Renew the session now, because writing the records may fail.
    if (beat.intent === 'stay') sessions.recordHeartbeat(beat, memberEpoch, peer, monotonicMs)
    parked.wake(memberId)
    return {
      records,
      respond: () => {
        const member = state.members.get(memberId)
        // If a static member has left temporarily, record its new epoch, so that a delayed heartbeat from before it left is fenced.
        sessions.recordHeartbeat(beat, member?.away ? member.epoch : memberEpoch, peer, monotonicMs)
        return member
      },
    }
  }

  /**
   * Parks a heartbeat until the member's epoch changes. Returns immediately if the epoch has already changed, which can happen while the
   * heartbeat waits for its records to be committed.
   */
  async park(memberId: string, memberEpoch: number, options: ParkOptions): Promise<void> {
    if (this.state.members.get(memberId)?.epoch === memberEpoch) await this.parked.park(memberId, memberEpoch, options)
  }

  /**
   * Returns the members whose timeouts have expired, and the records that remove them. A static member whose instance id another process is
   * waiting for is marked as away (temporarily left) instead.
   */
  expireSessions(context: Pick<HeartbeatContext, 'nowMs' | 'topics' | 'monotonicMs'>): {
    readonly expired: readonly ExpiredMember[]
    readonly records: readonly GroupRecord[]
  } {
    const { state, sessions } = this
    const expired = sessions.expired(state.members, context.monotonicMs)
    const removed = expired.flatMap(({ memberId, why }) => (why === 'succeeded' ? [] : [memberId]))
    if (removed.length > 0) return { expired, records: removeMembers(state, removed, context) }
    // Mark only one static member as away per call, because each such change needs its own group epoch.
    const [replaced] = expired
    const member = replaced && state.members.get(replaced.memberId)
    if (member === undefined) return { expired, records: [] }
    sessions.reserveForTakeover(member.memberId, context.monotonicMs)
    return { expired: [replaced as ExpiredMember], records: markAway(state, member, context) }
  }

  #countAssignment(monotonicMs: number): void {
    const itemCount = this.state.members.values().reduce((sum, { topics, target }) => sum + 1 + topics.length + target.size, 0)
    this.#throttle.assigned(itemCount, monotonicMs)
  }

  #notifyPendingChange(): void {
    this.#pendingChange?.resolve()
    this.#pendingChange = undefined
  }

  #syncWatches(sinceMs: number): void {
    const watches = new Map<number, PendingWatch>()
    // Replay does not set the written offset.
    const isInherited = this.writtenOffset === 0
    for (const [producerId, { epoch, number }] of this.state.pending) {
      const watch = this.watches.get(producerId)
      const fresh = { epoch, number, sinceMs, isInherited, inquiredAtMs: Number.NEGATIVE_INFINITY, isInquiring: false, wasAbandoned: false }
      watches.set(producerId, watch?.epoch === epoch && watch.number === number ? watch : fresh)
    }
    this.watches = watches
  }

  /**
   * Records that another process is trying to join with a static member's instance id. If that member's session expires, its assignment is
   * reserved for the new process.
   */
  #recordTakeoverAttempt({ memberId, instanceId, memberEpoch, intent }: Heartbeat, monotonicMs: number): void {
    if (instanceId === '' || memberEpoch !== 0 || intent !== 'stay' || this.state.members.has(memberId)) return
    const staticMember = this.state.memberOfInstance(instanceId)
    if (staticMember !== undefined) this.sessions.recordTakeoverAttempt(staticMember.memberId, monotonicMs)
  }
}

export const GROUPS: EntityKind<LiveGroup, GroupRecord> = {
  noun: 'group',
  plural: 'groups',
  create: (group) => new LiveGroup(group),
  keyOf: ({ group }) => group,
  encode: encodeRecord,
  decode: decodeRecord,
  isBusy: ({ state, classic }) => state.members.size + state.pending.size > 0 || !classic.isGone,
  countItems: ({ state }) => state.offsets.size,
}
