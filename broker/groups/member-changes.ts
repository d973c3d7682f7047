/**
 * Membership changes caused by heartbeats. Pure: returns the records to write (none if nothing changes), or throws the error for the
 * heartbeat.
 *
 * ```
 *             epoch 0              leaves, session timeout,
 * (unknown) ──────────> member ─── or rebalance timeout ───────> (unknown)
 *                       │    ^
 *    leaves temporarily v    │ joins with the same instance id
 *                        away ──── session timeout ────────────> (unknown)
 * ```
 *
 * While a group is throttled (`assignment-throttle.ts`), a join or leave keeps the target assignment, which the coordinator recomputes
 * later. It does not defer a change after which `new-partitions.ts` would mistake existing partitions for new ones.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { filterOf } from './active-filters.ts'
import { formerSubscriptions } from './former-subscriptions.ts'
import type { GroupRecord, GroupState, Held, Member } from './group-state.ts'
import { MembersDraft } from './members-draft.ts'
import { initialOffsetRecords } from './new-partitions.ts'
import type { PartitionKey } from './partition-keys.ts'
import { computeTargets, handOver, reconcile } from './reconcile.ts'
import { subscribedTopics, type TopicView } from './topic-view.ts'

/** The retry delay for a join whose instance id belongs to a live member. */
const TAKEOVER_RETRY_MS = 1000

export interface Heartbeat extends Pick<Member, 'memberId' | 'instanceId' | SubscriptionField> {
  /** The member epoch, or 0 to join the group. */
  readonly memberEpoch: number
  readonly intent: 'stay' | 'leave' | 'leave-for-a-while'
  readonly owned: ReadonlySet<PartitionKey>
}

type SubscriptionField =
  | 'clientId'
  | 'topics'
  | 'topicPattern'
  | 'assignor'
  | 'sessionTimeoutMs'
  | 'rebalanceTimeoutMs'
  | 'kafka'
  | 'rackId'
  | 'principal'
  | 'host'
  | 'filterHash'

/** Kafka clients omit the fields that have not changed. */
export type SentSubscription = Partial<Record<SubscriptionField, unknown>>

export interface MemberContext {
  /** The current time, in milliseconds since the Unix epoch. */
  readonly nowMs: number
  readonly topics: TopicView
  readonly membersMax: number
  /** The highest epoch that the member has sent, or 0. */
  readonly knownEpoch: number
  /** If set, the assignment may be left for later. This is then called. */
  readonly defer?: (() => void) | undefined
}

export function heartbeat(state: GroupState, beat: Heartbeat, context: MemberContext): GroupRecord[] {
  const member = state.members.get(beat.memberId)
  if (member === undefined) return beat.intent === 'stay' ? join(state, beat, context) : []
  checkIdentity(member, beat)
  checkEpoch(member, beat, context.knownEpoch)
  switch (beat.intent) {
    case 'stay':
      return stay(state, member, beat, context)
    case 'leave':
      return leave(state, member, context)
    case 'leave-for-a-while':
      return markAway(state, member, context)
  }
}

/** Removes members that left or timed out, and reassigns their partitions. */
export function removeMembers(state: GroupState, memberIds: readonly string[], context: TopicsAndTime): GroupRecord[] {
  const draft = new MembersDraft(state)
  for (const memberId of memberIds) draft.remove(memberId)
  return rebalance(state, draft, context)
}

/** Marks a static member as away, which reserves its assignment for the next process with its instance id. */
export function markAway(state: GroupState, member: Member, { nowMs }: Pick<MemberContext, 'nowMs'>): GroupRecord[] {
  if (member.instanceId === '')
    throw new TidemarkError('INVALID_REQUEST', `member ${member.memberId} cannot leave temporarily because it has no instance id`)
  if (member.away) return []
  const draft = new MembersDraft(state)
  const kept = [...member.held].filter(([, { revoked }]) => revoked === 0)
  draft.set({ ...member, held: new Map(kept), away: true, epoch: draft.epoch })
  reconcile(draft)
  return draft.records(nowMs)
}

/**
 * Recomputes the assignment after topics were created, deleted or given more partitions, or after ACLs changed.
 *
 * New partitions get an initial committed offset of 0, but only in topics for which `mayBeNew` returns true. This excludes an existing
 * topic that a new ACL adds to a pattern subscription, because its log may no longer start at offset 0.
 */
export function rebalanceForTopics(
  state: GroupState,
  context: TopicsAndTime,
  mayBeNew: (topic: string) => boolean = () => true,
): GroupRecord[] {
  const records = rebalance(state, new MembersDraft(state), context)
  return records.filter((record) => record.kind !== 'offset' || record.value === null || mayBeNew(record.value.topic))
}

type TopicsAndTime = Pick<MemberContext, 'nowMs' | 'topics'>

function rebalance(state: GroupState, draft: MembersDraft, { nowMs, topics }: TopicsAndTime): GroupRecord[] {
  computeTargets(draft, topics)
  reconcile(draft)
  draft.former = formerSubscriptions(state, draft.members, nowMs, topics)
  return [...draft.records(nowMs), ...initialOffsetRecords(state, [...draft.members.values()], nowMs, topics)]
}

function leave(state: GroupState, { memberId, target, held }: Member, context: MemberContext): GroupRecord[] {
  const draft = new MembersDraft(state)
  draft.remove(memberId)
  const mayDefer = state.members.size > 1 && [...target, ...held.keys()].every((key) => state.offsets.has(key))
  if (context.defer === undefined || !mayDefer) return rebalance(state, draft, context)
  context.defer()
  handOver(draft, state.members.values(), memberId, [...held.keys()])
  draft.former = formerSubscriptions(state, draft.members, context.nowMs, context.topics)
  return draft.records(context.nowMs)
}

/** Whether a member of the group already subscribes to the same topics. */
function hasPeer({ members }: GroupState, beat: Heartbeat, { topics }: MemberContext): boolean {
  const namesOf = (member: Member | Heartbeat): readonly string[] =>
    member.topicPattern === '' ? member.topics : subscribedTopics(member, topics).map(({ name }) => name)
  const names = namesOf(beat)
  return members.values().some((member) => member.topicPattern === beat.topicPattern && isSameList(namesOf(member), names))
}

function join(state: GroupState, beat: Heartbeat, context: MemberContext): GroupRecord[] {
  const { membersMax } = context
  const { memberId, instanceId } = beat
  const staticMember = instanceId === '' ? undefined : state.memberOfInstance(instanceId)
  if (beat.memberEpoch !== 0)
    throw staticMember === undefined ? unknownMember(state.group, memberId) : fencedInstanceError(state.group, instanceId)
  if (staticMember !== undefined && !staticMember.away) {
    throw new TidemarkError(
      'UNRELEASED_INSTANCE_ID',
      `instance id ${instanceId} of group ${state.group} is in use by member ${staticMember.memberId}`,
      {
        retryAfterMs: TAKEOVER_RETRY_MS,
      },
    )
  }
  if (staticMember === undefined && state.members.size >= membersMax)
    throw new TidemarkError(
      'GROUP_MAX_SIZE_REACHED',
      `group ${state.group} has ${state.members.size} members, at most ${membersMax} are allowed`,
    )
  checkOwnsNothing(beat)
  const draft = new MembersDraft(state)
  if (staticMember !== undefined) draft.remove(staticMember.memberId)
  draft.set({
    memberId,
    instanceId,
    ...subscriptionOf(beat),
    epoch: draft.epoch,
    target: staticMember?.target ?? new Set(),
    held: withAssignedEpoch(staticMember?.held ?? new Map(), draft.epoch),
    away: false,
  })
  // A static member that returns with another filter may not keep its partitions.
  const hasNewFilter = staticMember !== undefined && filterOf(staticMember) !== filterOf(beat)
  if (context.defer === undefined || hasNewFilter || !hasPeer(state, beat, context)) return rebalance(state, draft, context)
  context.defer()
  return draft.records(context.nowMs)
}

function stay(state: GroupState, member: Member, beat: Heartbeat, context: MemberContext): GroupRecord[] {
  if (beat.memberEpoch === 0) checkOwnsNothing(beat)
  checkOwned(member, beat)
  const updated = isSameSubscription(member, beat) ? member : { ...member, ...subscriptionOf(beat) }
  const afterRelease = withoutReleased(updated, beat)
  // Always write a record for a rejoin, because a rejoining member accepts the response of any coordinator. A deposed coordinator cannot
  // commit the record, and therefore never responds.
  const isRejoin = member.away || beat.memberEpoch === 0
  if (afterRelease === member && !isRejoin) return []
  const draft = new MembersDraft(state)
  draft.set(
    isRejoin ? { ...afterRelease, held: withAssignedEpoch(afterRelease.held, draft.epoch), away: false, epoch: draft.epoch } : afterRelease,
  )
  if (updated !== member) return rebalance(state, draft, context)
  const released = [...member.held.keys()].filter((key) => !afterRelease.held.has(key))
  if (isRejoin || released.some((key) => member.target.has(key))) reconcile(draft)
  else handOver(draft, state.members.values(), member.memberId, released)
  return draft.records(context.nowMs)
}

/**
 * Removes the revoked partitions that the member has released. A partition is released when a heartbeat no longer lists it and the
 * heartbeat's epoch shows that the member has seen the revocation.
 */
function withoutReleased(member: Member, { memberEpoch, owned }: Heartbeat): Member {
  const kept = [...member.held].filter(([key, { revoked }]) => revoked === 0 || memberEpoch < revoked || owned.has(key))
  return kept.length === member.held.size ? member : { ...member, held: new Map(kept) }
}

/**
 * Sets the assignment epoch of all the partitions to `epoch` when a member joins or rejoins. This fences commits that were sent earlier.
 */
function withAssignedEpoch(held: ReadonlyMap<PartitionKey, Held>, epoch: number): ReadonlyMap<PartitionKey, Held> {
  return new Map([...held].map(([key, { revoked }]) => [key, { assigned: epoch, revoked }]))
}

function checkIdentity(member: Member, { memberId, instanceId }: Heartbeat): void {
  if (member.instanceId === instanceId) return
  throw new TidemarkError(
    'INVALID_REQUEST',
    `member ${memberId} joined with instance id ${JSON.stringify(member.instanceId)} and cannot change it`,
  )
}

/**
 * Throws `FENCED_MEMBER_EPOCH` if the heartbeat's epoch is invalid. The epoch may be behind the member's current epoch if responses were
 * lost, but must not be below an epoch that the member has already sent.
 */
function checkEpoch(member: Member, { memberEpoch, intent }: Heartbeat, knownEpoch: number): void {
  if (memberEpoch <= member.epoch && memberEpoch >= knownEpoch) return
  // Epoch 0 is allowed: the member has lost its state and is rejoining.
  if (memberEpoch === 0 && intent === 'stay') return
  throw new TidemarkError(
    'FENCED_MEMBER_EPOCH',
    `member ${member.memberId} sent epoch ${memberEpoch}, expected ${knownEpoch} to ${member.epoch}`,
  )
}

function checkOwned(member: Member, { owned }: Heartbeat): void {
  for (const key of owned) {
    if (!member.held.has(key))
      throw new TidemarkError('FENCED_MEMBER_EPOCH', `member ${member.memberId} reported partition ${key}, which is not assigned to it`)
  }
}

function checkOwnsNothing({ memberId, owned }: Heartbeat): void {
  if (owned.size > 0) throw new TidemarkError('INVALID_REQUEST', `member ${memberId} must not report owned partitions when it joins`)
}

function subscriptionOf<Sent extends Heartbeat | Member>(beat: Sent): Pick<Sent, SubscriptionField> {
  const { clientId, topics, topicPattern, assignor, sessionTimeoutMs, rebalanceTimeoutMs, kafka, rackId, principal, host, filterHash } =
    beat
  return { clientId, topics, topicPattern, assignor, sessionTimeoutMs, rebalanceTimeoutMs, kafka, rackId, principal, host, filterHash }
}

function isSameSubscription(member: Member, beat: Heartbeat | Member): boolean {
  const { topics, ...rest } = subscriptionOf(beat)
  return isSameList(topics, member.topics) && (Object.keys(rest) as (keyof typeof rest)[]).every((field) => rest[field] === member[field])
}

/** Whether the fields that a heartbeat sets make the group compute its assignment again. */
export function changesSubscription(member: Member, sent: SentSubscription): boolean {
  const present = Object.entries(sent).filter(([, value]) => value !== undefined)
  return !isSameSubscription(member, { ...member, ...Object.fromEntries(present) })
}

function isSameList(some: readonly string[], others: readonly string[]): boolean {
  return some.length === others.length && some.every((name, index) => name === others[index])
}

export function unknownMember(group: string, memberId: string): TidemarkError {
  return new TidemarkError('UNKNOWN_MEMBER_ID', `group ${group} has no member ${memberId}`)
}

export function fencedInstanceError(group: string, instanceId: string): TidemarkError {
  return new TidemarkError('FENCED_INSTANCE_ID', `another member has taken over instance id ${instanceId} in group ${group}`)
}
