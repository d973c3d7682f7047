/**
 * The members of share groups: Kafka's consumers that take records as jobs of a queue. Kept in memory by the coordinator of the group.
 *
 * Members say what they subscribe to and are told from which partitions to take records. Nothing more hangs on it: who has which record is
 * kept with the queue (`../queues/`), whose other workers need no group. So a new coordinator knows no members, and these join it again.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Clock, Runtime, Timer } from '../../../runtime/runtime.ts'
import type { NodeConfig } from '../../config/config.ts'
import type { GroupShard } from '../../groups/coordinator.ts'
import { unknownMember } from '../../groups/member-changes.ts'
import type { PartitionKey } from '../../groups/partition-keys.ts'
import { subscribedTopics, type TopicView } from '../../groups/topic-view.ts'
import { assignShares } from './share-assignor.ts'
import { ShareSessions } from './share-sessions.ts'

/** How often members are looked for that were not heard of. */
const TICK_MS = 1000

export interface ShareMember {
  readonly memberId: string
  readonly clientId: string
  readonly peer: string
  readonly rackId: string | undefined
  readonly topics: readonly string[]
  /** The epoch of the group that it was told last. */
  readonly epoch: number
  readonly assigned: ReadonlySet<PartitionKey>
}

export interface ShareBeat extends Pick<ShareMember, 'memberId' | 'clientId' | 'peer'> {
  /** 0: the member joins. */
  readonly memberEpoch: number
  readonly isLeaving: boolean
  /** Undefined: as before. */
  readonly rackId: string | undefined
  readonly topics: readonly string[] | undefined
}

export class ShareGroups {
  /** Of members that take records from this node. */
  readonly sessions: ShareSessions = new ShareSessions()
  readonly #runtime: Pick<Runtime, 'clock' | 'timers' | 'log'>
  readonly #config: Pick<NodeConfig, 'limits' | 'groups'>
  readonly #groups = new Map<string, ShareGroup>()
  /** Runs only while there are groups. */
  #tick: Timer | undefined

  constructor(runtime: Pick<Runtime, 'clock' | 'timers' | 'log'>, config: Pick<NodeConfig, 'limits' | 'groups'>) {
    this.#runtime = runtime
    this.#config = config
  }

  /** Groups with members that this node coordinates. */
  all(): ShareGroup[] {
    return [...this.#groups.values()].filter(({ shard }) => shard.isActive)
  }

  /** `shard`: that of the group's id. What another one knew is out of date. */
  find(group: string, shard: GroupShard): ShareGroup | undefined {
    const known = this.#groups.get(group)
    return known?.shard === shard ? known : undefined
  }

  /** Returns the member as it is afterwards. Throws why the heartbeat is refused. */
  beat(group: string, shard: GroupShard, beat: ShareBeat, topics: TopicView): ShareMember | undefined {
    const known = this.find(group, shard)
    if (known === undefined && (beat.isLeaving || beat.memberEpoch > 0)) throw unknownMember(group, beat.memberId)
    const present = known ?? this.#add(group, shard)
    try {
      return present.beat(beat, topics, this.#config.limits.groupMembersMax)
    } finally {
      if (present.members.size === 0) this.#groups.delete(group)
    }
  }

  close(): void {
    this.#tick?.cancel()
    this.#tick = undefined
    this.#groups.clear()
  }

  #add(group: string, shard: GroupShard): ShareGroup {
    const { groupsMax } = this.#config.limits
    if (this.#groups.size >= groupsMax)
      throw new TidemarkError('LIMIT_EXCEEDED', `this node coordinates ${groupsMax} share groups, no more are allowed`)
    const added = new ShareGroup(group, shard, this.#runtime.clock)
    this.#groups.set(group, added)
    this.#tick ??= this.#runtime.timers.every(TICK_MS, () => this.#endSessions())
    return added
  }

  #endSessions(): void {
    const { sessionTimeoutMs } = this.#config.groups
    for (const [name, group] of this.#groups) {
      for (const memberId of group.removeSilent(sessionTimeoutMs)) this.#runtime.log.info('member.removed', { group: name, memberId })
      if (group.members.size === 0 || !group.shard.isActive) this.#groups.delete(name)
    }
    if (this.#groups.size > 0) return
    this.#tick?.cancel()
    this.#tick = undefined
  }
}

export class ShareGroup {
  readonly group: string
  readonly shard: GroupShard
  /** Rises whenever members are to take records from other partitions. */
  epoch = 0
  readonly members: Map<string, ShareMember> = new Map()
  readonly #clock: Clock
  /** When each member was heard (monotonic). */
  readonly #heardMs = new Map<string, number>()
  /** The version of the metadata by which the partitions are divided. Undefined: members or subscriptions have changed since. */
  #dividedAt: number | undefined

  constructor(group: string, shard: GroupShard, clock: Clock) {
    this.group = group
    this.shard = shard
    this.#clock = clock
  }

  beat(beat: ShareBeat, topics: TopicView, membersMax: number): ShareMember | undefined {
    const { memberId, memberEpoch, clientId, peer } = beat
    const known = this.members.get(memberId)
    if (beat.isLeaving) {
      if (known === undefined) throw unknownMember(this.group, memberId)
      this.#remove(memberId)
      return undefined
    }
    if (known === undefined) {
      if (memberEpoch > 0) throw unknownMember(this.group, memberId)
      if (this.members.size >= membersMax)
        throw new TidemarkError('GROUP_MAX_SIZE_REACHED', `share group ${this.group} has ${membersMax} members, no more are allowed`)
    }
    if (memberEpoch > this.epoch)
      throw new TidemarkError('FENCED_MEMBER_EPOCH', `share group ${this.group} is at epoch ${this.epoch}, not ${memberEpoch}`)
    const wanted = beat.topics ?? known?.topics ?? []
    if (known === undefined || String(wanted) !== String(known.topics)) this.#dividedAt = undefined
    this.#heardMs.set(memberId, this.#clock.monotonic())
    const rackId = beat.rackId ?? known?.rackId
    this.members.set(memberId, { memberId, clientId, peer, rackId, topics: wanted, epoch: 0, assigned: known?.assigned ?? new Set() })
    this.#divide(topics)
    const member = { ...(this.members.get(memberId) as ShareMember), epoch: this.epoch }
    this.members.set(memberId, member)
    return member
  }

  /** Returns the ids of members that were not heard of for so long, and are none any more. */
  removeSilent(sessionTimeoutMs: number): string[] {
    const nowMs = this.#clock.monotonic()
    const silent = [...this.#heardMs].flatMap(([memberId, heardMs]) => (nowMs - heardMs > sessionTimeoutMs ? [memberId] : []))
    for (const memberId of silent) this.#remove(memberId)
    return silent
  }

  #remove(memberId: string): void {
    this.members.delete(memberId)
    this.#heardMs.delete(memberId)
    this.#dividedAt = undefined
  }

  #divide(topics: TopicView): void {
    if (this.#dividedAt === topics.version) return
    const subscribers = [...this.members.values()]
      .sort((a, b) => (a.memberId < b.memberId ? -1 : 1))
      .map(({ memberId, assigned, topics: names }) => ({
        memberId,
        assigned,
        topics: subscribedTopics({ topics: names, topicPattern: '' }, topics),
      }))
    const shares = assignShares(subscribers)
    const isSame = subscribers.every(({ memberId, assigned }) => assigned.symmetricDifference(shares.get(memberId) ?? new Set()).size === 0)
    // A group begins with the first epoch, also when there is nothing to divide.
    if (!isSame || this.epoch === 0) this.epoch++
    for (const member of this.members.values())
      this.members.set(member.memberId, { ...member, assigned: shares.get(member.memberId) ?? new Set() })
    this.#dividedAt = topics.version
  }
}
