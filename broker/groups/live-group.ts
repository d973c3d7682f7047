/**
 * A group at work: its recorded state, and what is known for the moment only, such as when each member was heard. No I/O.
 *
 * Heartbeats and the end of sessions are decided here, because they read and note the latter. All other decisions need only the state.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Decision, Entity, EntityKind } from '../coordinator/shard.ts'
import { ClassicGroup } from './classic-group.ts'
import { inconsistent } from './classic-membership.ts'
import { decodeRecord, encodeRecord } from './group-records.ts'
import { type GroupRecord, GroupState, type Member } from './group-state.ts'
import { type Heartbeat, heartbeat, type MemberContext, removeMembers, sendAway } from './member-changes.ts'
import { ParkedHeartbeats, type ParkOptions } from './parked-heartbeats.ts'
import { type Overdue, Sessions } from './sessions.ts'

/** Kafka's group type: the protocol of the current or last members. A group that has only ever had offsets is `classic`. */
export type GroupType = 'classic' | 'consumer'

export interface BeatContext extends Omit<MemberContext, 'knownEpoch'> {
  /** For sessions. */
  readonly monotonicMs: number
  /** The other end of the member's connection. */
  readonly peer: string
}

export class LiveGroup implements Entity<GroupRecord> {
  readonly state: GroupState
  readonly sessions: Sessions = new Sessions()
  readonly parked: ParkedHeartbeats = new ParkedHeartbeats()
  readonly classic: ClassicGroup
  writtenOffset = 0
  changedOffset = 0
  /** Topics have changed, and what follows from that could not be written yet. */
  isBehind = false
  /** What could not be written is not decided again before this (monotonic). */
  retryAtMs = 0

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

  apply(record: GroupRecord): void {
    this.state.apply(record)
  }

  changed(nowMs: number): void {
    const { members } = this.state
    this.sessions.follow(members, nowMs)
    this.parked.wakeChanged(members)
    this.classic.recorded(nowMs)
  }

  dismiss(): void {
    this.parked.wakeAll()
    this.classic.dismiss()
  }

  /**
   * Throws `INVALID_UPDATE_VERSION` when the group was changed after `asOfVersion` (undefined: does not matter). A request that was given
   * up may arrive long after others, and what it was to do is out of date then.
   */
  checkUnchanged(asOfVersion: number | undefined): void {
    if (asOfVersion === undefined || this.changedOffset <= asOfVersion) return
    const versions = `in version ${this.changedOffset}, the request knows ${asOfVersion}`
    throw new TidemarkError('INVALID_UPDATE_VERSION', `group ${this.state.group} was changed ${versions}`, { outcome: 'failed' })
  }

  /** Kafka consumers cannot be told to go on from elsewhere. Throws `NON_EMPTY_GROUP`. */
  checkMayReset(): void {
    const { group, members } = this.state
    const count = this.classic.members.size + [...members.values()].filter(({ kafka, away }) => kafka && !away).length
    if (count === 0) return
    throw new TidemarkError('NON_EMPTY_GROUP', `group ${group} is read by ${count} Kafka consumers: stop them, then reset its offsets`)
  }

  /** Answers with the member as it is afterwards; undefined when it is no member any more. Throws why the heartbeat is refused. */
  beat(beat: Heartbeat, context: BeatContext): Decision<GroupRecord, Member | undefined> {
    const { state, sessions, parked } = this
    const { memberId, memberEpoch } = beat
    const { monotonicMs, peer } = context
    if (this.classic.members.size > 0 && beat.intent === 'stay')
      throw inconsistent(state.group, "has members that speak Kafka's classic protocol")
    this.#noteKnock(beat, monotonicMs)
    const records = heartbeat(state, beat, { ...context, knownEpoch: sessions.knownEpoch(memberId) })
    // The member is alive, even if its heartbeat cannot be written now.
    if (beat.intent === 'stay') sessions.heard(beat, memberEpoch, peer, monotonicMs)
    parked.wake(memberId)
    return {
      records,
      answer: () => {
        const member = state.members.get(memberId)
        // A heartbeat from before the member left does not bring it back.
        sessions.heard(beat, member?.away ? member.epoch : memberEpoch, peer, monotonicMs)
        return member
      },
    }
  }

  /** Resolves when the member has something to learn. That may have come while the answer to its heartbeat waited to be committed. */
  async park(memberId: string, memberEpoch: number, options: ParkOptions): Promise<void> {
    if (this.state.members.get(memberId)?.epoch === memberEpoch) await this.parked.park(memberId, memberEpoch, options)
  }

  /** Members whose time is over, and the records that remove them from the group. */
  endSessions(context: Pick<BeatContext, 'nowMs' | 'topics' | 'monotonicMs'>): {
    readonly overdue: readonly Overdue[]
    readonly records: readonly GroupRecord[]
  } {
    const { state, sessions } = this
    const overdue = sessions.overdue(state.members, context.monotonicMs)
    const gone = overdue.flatMap(({ memberId, why }) => (why === 'succeeded' ? [] : [memberId]))
    if (gone.length > 0) return { overdue, records: removeMembers(state, gone, context) }
    // One at a time, because each is a change of its own.
    const [succeeded] = overdue
    const member = succeeded && state.members.get(succeeded.memberId)
    if (member === undefined) return { overdue, records: [] }
    sessions.giveGrace(member.memberId, context.monotonicMs)
    return { overdue: [succeeded as Overdue], records: sendAway(state, member, context) }
  }

  /** Another process wants the place of a static member. If the session of that member ends, its place is kept for the process. */
  #noteKnock({ memberId, instanceId, memberEpoch, intent }: Heartbeat, monotonicMs: number): void {
    if (instanceId === '' || memberEpoch !== 0 || intent !== 'stay' || this.state.members.has(memberId)) return
    const place = this.state.memberOfInstance(instanceId)
    if (place !== undefined) this.sessions.knocked(place.memberId, monotonicMs)
  }
}

export const GROUPS: EntityKind<LiveGroup, GroupRecord> = {
  noun: 'group',
  plural: 'groups',
  create: (group) => new LiveGroup(group),
  keyOf: ({ group }) => group,
  encode: encodeRecord,
  decode: decodeRecord,
}
