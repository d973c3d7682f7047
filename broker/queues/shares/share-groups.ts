/**
 * The membership of Kafka's share groups, kept in memory by the group coordinator.
 *
 * Members send their subscriptions and receive an assignment. Nothing else depends on the membership: leases are stored in the queue state
 * (`../state/queue-state.ts`), and native workers use the queue without joining a group. A new coordinator can therefore start without members,
 * and the members rejoin.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Clock, Runtime, Timer } from '../../../runtime/runtime.ts'
import type { NodeConfig } from '../../config/node-config.ts'
import { AssignmentThrottle } from '../../groups/assignment-throttle.ts'
import type { GroupShard } from '../../groups/coordinator.ts'
import { GROUP_BYTES, memoryOfMember } from '../../groups/group-memory.ts'
import { unknownMember } from '../../groups/member-changes.ts'
import type { PartitionKey } from '../../groups/partition-keys.ts'
import { subscriptionResolver, type TopicView } from '../../groups/topic-view.ts'
import { assignShares } from './share-assignor.ts'
import { ShareSessions } from './share-sessions.ts'

/** Interval of the check for expired sessions. */
const TICK_MS = 1000

export interface ShareMember {
  readonly memberId: string
  readonly clientId: string
  readonly peer: string
  readonly rackId: string | undefined
  readonly topics: readonly string[]
  /** The group epoch that was last sent to the member. */
  readonly epoch: number
  readonly assigned: ReadonlySet<PartitionKey>
}

export interface ShareHeartbeat extends Pick<ShareMember, 'memberId' | 'clientId' | 'peer'> {
  /** The member epoch, or 0 to join the group. */
  readonly memberEpoch: number
  readonly isLeaving: boolean
  /** For this field and the next, undefined means unchanged. */
  readonly rackId: string | undefined
  readonly topics: readonly string[] | undefined
}

export class ShareGroups {
  /** The share sessions of the members that fetch from this node. */
  readonly sessions: ShareSessions = new ShareSessions()
  readonly #runtime: Pick<Runtime, 'clock' | 'timers' | 'log'>
  readonly #config: Pick<NodeConfig, 'limits' | 'groups'>
  readonly #groups = new Map<string, ShareGroup>()
  /** The timer that expires sessions. It runs only while there are groups. */
  #tick: Timer | undefined
  #memoryBytes = 0

  constructor(runtime: Pick<Runtime, 'clock' | 'timers' | 'log'>, config: Pick<NodeConfig, 'limits' | 'groups'>) {
    this.#runtime = runtime
    this.#config = config
  }

  get memoryBytes(): number {
    return this.#memoryBytes
  }

  /** The share groups that this node coordinates and that have members. */
  all(): ShareGroup[] {
    return [...this.#groups.values()].filter(({ shard }) => shard.isActive)
  }

  /**
   * Returns the share group, or undefined if it has no members. `shard` must be the group's current shard; members that joined under an
   * earlier shard instance are stale and ignored.
   */
  find(group: string, shard: GroupShard): ShareGroup | undefined {
    const known = this.#groups.get(group)
    return known?.shard === shard ? known : undefined
  }

  /** Handles a heartbeat and returns the updated member, or undefined if it left. Throws if the heartbeat is rejected. */
  heartbeat(group: string, shard: GroupShard, request: ShareHeartbeat, topics: TopicView): ShareMember | undefined {
    const known = this.find(group, shard)
    if (known === undefined && (request.isLeaving || request.memberEpoch > 0)) throw unknownMember(group, request.memberId)
    const present = known ?? this.#add(group, shard)
    const beforeBytes = present.memoryBytes
    try {
      return present.heartbeat(request, topics, this.#config.limits.groupMembersMax)
    } finally {
      this.#memoryBytes += present.memoryBytes - beforeBytes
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
      throw new TidemarkError('LIMIT_EXCEEDED', `this node coordinates ${groupsMax} share groups, which is the limit`)
    const added = new ShareGroup(group, shard, this.#runtime.clock)
    this.#groups.set(group, added)
    this.#tick ??= this.#runtime.timers.every(TICK_MS, () => this.#expireSessions())
    return added
  }

  #expireSessions(): void {
    const { sessionTimeoutMs } = this.#config.groups
    for (const [name, group] of this.#groups) {
      for (const memberId of group.removeExpired(sessionTimeoutMs)) this.#runtime.log.info('member.removed', { group: name, memberId })
      if (group.members.size === 0 || !group.shard.isActive) this.#groups.delete(name)
    }
    this.#memoryBytes = this.#groups.values().reduce((sum, { memoryBytes }) => sum + memoryBytes, 0)
    if (this.#groups.size > 0) return
    this.#tick?.cancel()
    this.#tick = undefined
  }
}

export class ShareGroup {
  readonly group: string
  readonly shard: GroupShard
  /** The group epoch, which is incremented whenever the assignment changes. */
  epoch = 0
  readonly members: Map<string, ShareMember> = new Map()
  readonly #clock: Clock
  /** The time (monotonic) of each member's last heartbeat. */
  readonly #lastHeartbeatMs = new Map<string, number>()
  /** The metadata version that the assignment was computed from. Undefined if members or subscriptions have changed since. */
  #assignedVersion: number | undefined
  readonly #throttle = new AssignmentThrottle()
  #memberBytes = 0

  constructor(group: string, shard: GroupShard, clock: Clock) {
    this.group = group
    this.shard = shard
    this.#clock = clock
  }

  get memoryBytes(): number {
    return this.members.size === 0 ? 0 : GROUP_BYTES + this.#memberBytes
  }

  /** Whether members have joined or left since the last assignment. A heartbeat computes it as soon as the throttle allows. */
  get isAssignmentDeferred(): boolean {
    return this.#assignedVersion === undefined
  }

  heartbeat(request: ShareHeartbeat, topics: TopicView, membersMax: number): ShareMember | undefined {
    const { memberId, memberEpoch, clientId, peer } = request
    const known = this.members.get(memberId)
    if (request.isLeaving) {
      if (known === undefined) throw unknownMember(this.group, memberId)
      this.#remove(memberId)
      return undefined
    }
    if (known === undefined) {
      if (memberEpoch > 0) throw unknownMember(this.group, memberId)
      if (this.members.size >= membersMax)
        throw new TidemarkError('GROUP_MAX_SIZE_REACHED', `share group ${this.group} has ${membersMax} members, which is the limit`)
    }
    if (memberEpoch > this.epoch)
      throw new TidemarkError('FENCED_MEMBER_EPOCH', `share group ${this.group} is at epoch ${this.epoch}, not ${memberEpoch}`)
    const wanted = request.topics ?? known?.topics ?? []
    if (known === undefined || String(wanted) !== String(known.topics)) this.#assignedVersion = undefined
    this.#lastHeartbeatMs.set(memberId, this.#clock.monotonic())
    const rackId = request.rackId ?? known?.rackId
    this.#set({ memberId, clientId, peer, rackId, topics: wanted, epoch: 0, assigned: known?.assigned ?? new Set() })
    this.#assign(topics)
    const member = { ...(this.members.get(memberId) as ShareMember), epoch: this.epoch }
    this.#set(member)
    return member
  }

  /** Removes the members whose session has timed out, and returns their ids. */
  removeExpired(sessionTimeoutMs: number): string[] {
    const nowMs = this.#clock.monotonic()
    const expired = [...this.#lastHeartbeatMs].flatMap(([memberId, heartbeatMs]) =>
      nowMs - heartbeatMs > sessionTimeoutMs ? [memberId] : [],
    )
    for (const memberId of expired) this.#remove(memberId)
    return expired
  }

  #set(member: ShareMember): void {
    this.#memberBytes += memoryOf(member) - memoryOf(this.members.get(member.memberId))
    this.members.set(member.memberId, member)
  }

  #remove(memberId: string): void {
    this.#memberBytes -= memoryOf(this.members.get(memberId))
    this.members.delete(memberId)
    this.#lastHeartbeatMs.delete(memberId)
    this.#assignedVersion = undefined
  }

  #assign(topics: TopicView): void {
    const nowMs = this.#clock.monotonic()
    if (this.#assignedVersion === topics.version || this.#throttle.isThrottled(nowMs)) return
    const resolve = subscriptionResolver(topics)
    const subscribers = [...this.members.values()]
      .sort((a, b) => (a.memberId < b.memberId ? -1 : 1))
      .map(({ memberId, assigned, topics: names }) => ({
        memberId,
        assigned,
        topics: resolve({ topics: names, topicPattern: '' }),
      }))
    const shares = assignShares(subscribers)
    const isSame = subscribers.every(({ memberId, assigned }) => assigned.symmetricDifference(shares.get(memberId) ?? new Set()).size === 0)
    // A group starts at epoch 1, even if there is nothing to assign.
    if (!isSame || this.epoch === 0) this.epoch++
    for (const member of this.members.values()) this.#set({ ...member, assigned: shares.get(member.memberId) ?? new Set() })
    this.#assignedVersion = topics.version
    const itemCount = this.members.values().reduce((sum, member) => sum + 1 + member.topics.length + member.assigned.size, 0)
    this.#throttle.assigned(itemCount, nowMs)
  }
}

function memoryOf(member: ShareMember | undefined): number {
  return member === undefined ? 0 : memoryOfMember(member.topics, member.assigned.size)
}
