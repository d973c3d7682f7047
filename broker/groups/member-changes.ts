/**
 * Members that join, stay and leave: what a heartbeat changes. Pure: returns the records that carry the change out, none when nothing
 * changes, or throws why the heartbeat is refused.
 *
 * ```
 *            epoch 0                    leaves, silent for a session,
 * (unknown) ────────> member ─────────> too slow to let go ──────────> (unknown)
 *                     │    ^
 *  leaves for a while v    │ another process of the same instance, or the same again
 *                      away ──────────> silent for a session ────────> (unknown)
 * ```
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { AssignorName } from './assignor.ts'
import type { GroupRecord, GroupState, Held, Member, MemberIdentity } from './group-state.ts'
import { MembersDraft } from './members-draft.ts'
import { beginnings } from './new-partitions.ts'
import type { PartitionKey } from './partition-keys.ts'
import { reconcile, retarget } from './reconcile.ts'
import type { TopicView } from './topic-view.ts'

/** After how long a process asks again for the place of a static member that is still alive. */
const KNOCK_AGAIN_MS = 1000

export interface Heartbeat extends MemberIdentity {
  readonly memberId: string
  /** 0: it joins. */
  readonly memberEpoch: number
  readonly intent: 'stay' | 'leave' | 'leave-for-a-while'
  readonly instanceId: string
  readonly clientId: string
  /** In order, each once. */
  readonly topics: readonly string[]
  readonly topicPattern: string
  readonly assignor: AssignorName
  readonly sessionTimeoutMs: number
  readonly rebalanceTimeoutMs: number
  readonly kafka: boolean
  readonly rackId: string
  readonly owned: ReadonlySet<PartitionKey>
}

export interface MemberContext {
  /** Milliseconds since 1970. */
  readonly nowMs: number
  readonly topics: TopicView
  readonly membersMax: number
  /** The largest epoch that the member has shown to know; 0: none. */
  readonly knownEpoch: number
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
      return removeMembers(state, [member.memberId], context)
    case 'leave-for-a-while':
      return sendAway(state, member, context)
  }
}

/** For members that leave, and for those whose session is over. */
export function removeMembers(state: GroupState, memberIds: readonly string[], context: TopicsAndTime): GroupRecord[] {
  const draft = new MembersDraft(state)
  for (const memberId of memberIds) draft.remove(memberId)
  return dividedAnew(state, draft, context)
}

/** Keeps the place of a static member whose process is gone. */
export function sendAway(state: GroupState, member: Member, { nowMs }: Pick<MemberContext, 'nowMs'>): GroupRecord[] {
  if (member.instanceId === '')
    throw new TidemarkError('INVALID_REQUEST', `member ${member.memberId} has no instance id: it can only leave for good`)
  if (member.away) return []
  const draft = new MembersDraft(state)
  const kept = [...member.held].filter(([, { revoked }]) => revoked === 0)
  draft.set({ ...member, held: new Map(kept), away: true, epoch: draft.epoch })
  reconcile(draft)
  return draft.records(nowMs)
}

/**
 * For topics that may have been created, deleted or grown, and for changed ACLs. `mayBeNew` rejects topics that have not changed: if a
 * grant adds one to the subscription, its log may no longer start at offset 0.
 */
export function followTopics(state: GroupState, context: TopicsAndTime, mayBeNew: (topic: string) => boolean = () => true): GroupRecord[] {
  const records = dividedAnew(state, new MembersDraft(state), context)
  return records.filter((record) => record.kind !== 'offset' || record.value === null || mayBeNew(record.value.topic))
}

type TopicsAndTime = Pick<MemberContext, 'nowMs' | 'topics'>

function dividedAnew(state: GroupState, draft: MembersDraft, { nowMs, topics }: TopicsAndTime): GroupRecord[] {
  retarget(draft, topics)
  reconcile(draft)
  return [...draft.records(nowMs), ...beginnings(state, draft.members.values(), nowMs, topics)]
}

function join(state: GroupState, beat: Heartbeat, context: MemberContext): GroupRecord[] {
  const { membersMax } = context
  const { memberId, instanceId } = beat
  const place = instanceId === '' ? undefined : state.memberOfInstance(instanceId)
  if (beat.memberEpoch !== 0) throw place === undefined ? unknownMember(state.group, memberId) : placeTaken(state.group, instanceId)
  if (place !== undefined && !place.away) {
    throw new TidemarkError('UNRELEASED_INSTANCE_ID', `${instanceId} of group ${state.group} is member ${place.memberId}, which is alive`, {
      retryAfterMs: KNOCK_AGAIN_MS,
    })
  }
  if (place === undefined && state.members.size >= membersMax)
    throw new TidemarkError(
      'GROUP_MAX_SIZE_REACHED',
      `group ${state.group} has ${state.members.size} members, at most ${membersMax} are allowed`,
    )
  checkOwnsNothing(beat)
  const draft = new MembersDraft(state)
  if (place !== undefined) draft.remove(place.memberId)
  draft.set({
    memberId,
    instanceId,
    ...subscriptionOf(beat),
    epoch: draft.epoch,
    target: place?.target ?? new Set(),
    held: anew(place?.held ?? new Map(), draft.epoch),
    away: false,
  })
  return dividedAnew(state, draft, context)
}

function stay(state: GroupState, member: Member, beat: Heartbeat, context: MemberContext): GroupRecord[] {
  if (beat.memberEpoch === 0) checkOwnsNothing(beat)
  checkOwned(member, beat)
  const wants = isSameSubscription(member, beat) ? member : { ...member, ...subscriptionOf(beat) }
  const left = released(wants, beat)
  // A member that begins anew believes whatever coordinator it asks. So its beginning is written: a former coordinator cannot commit that,
  // and never answers.
  const begins = member.away || beat.memberEpoch === 0
  if (left === member && !begins) return []
  const draft = new MembersDraft(state)
  draft.set(begins ? { ...left, held: anew(left.held, draft.epoch), away: false, epoch: draft.epoch } : left)
  if (wants !== member) return dividedAnew(state, draft, context)
  reconcile(draft)
  return draft.records(context.nowMs)
}

/** Without the partitions that the member was told to let go of, if it knows that and does not say any more that it holds them. */
function released(member: Member, { memberEpoch, owned }: Heartbeat): Member {
  const kept = [...member.held].filter(([key, { revoked }]) => revoked === 0 || memberEpoch < revoked || owned.has(key))
  return kept.length === member.held.size ? member : { ...member, held: new Map(kept) }
}

/** The same partitions, as if given in `epoch`: whoever begins with them knows nothing of what was done before. */
function anew(held: ReadonlyMap<PartitionKey, Held>, epoch: number): ReadonlyMap<PartitionKey, Held> {
  return new Map([...held].map(([key, { revoked }]) => [key, { assigned: epoch, revoked }]))
}

function checkIdentity(member: Member, { memberId, instanceId }: Heartbeat): void {
  if (member.instanceId === instanceId) return
  throw new TidemarkError('INVALID_REQUEST', `member ${memberId} joined with the instance id ${JSON.stringify(member.instanceId)}`)
}

/** A member may know an older epoch than the last it was told, when answers were lost, but never an older one than it has shown to know. */
function checkEpoch(member: Member, { memberEpoch, intent }: Heartbeat, knownEpoch: number): void {
  if (memberEpoch <= member.epoch && memberEpoch >= knownEpoch) return
  // The member has lost its state, and joins again.
  if (memberEpoch === 0 && intent === 'stay') return
  throw new TidemarkError(
    'FENCED_MEMBER_EPOCH',
    `member ${member.memberId} comes with epoch ${memberEpoch}, possible are ${knownEpoch} to ${member.epoch}`,
  )
}

function checkOwned(member: Member, { owned }: Heartbeat): void {
  for (const key of owned) {
    if (!member.held.has(key))
      throw new TidemarkError('FENCED_MEMBER_EPOCH', `member ${member.memberId} holds ${key}, which is not its own`)
  }
}

function checkOwnsNothing({ memberId, owned }: Heartbeat): void {
  if (owned.size > 0) throw new TidemarkError('INVALID_REQUEST', `member ${memberId} joins and holds partitions already`)
}

function subscriptionOf(beat: Heartbeat) {
  const { clientId, topics, topicPattern, assignor, sessionTimeoutMs, rebalanceTimeoutMs, kafka, rackId, principal, host } = beat
  return { clientId, topics, topicPattern, assignor, sessionTimeoutMs, rebalanceTimeoutMs, kafka, rackId, principal, host }
}

function isSameSubscription(member: Member, beat: Heartbeat): boolean {
  const { topics, ...rest } = subscriptionOf(beat)
  return (
    topics.length === member.topics.length &&
    topics.every((name, place) => name === member.topics[place]) &&
    (Object.keys(rest) as (keyof typeof rest)[]).every((field) => rest[field] === member[field])
  )
}

export function unknownMember(group: string, memberId: string): TidemarkError {
  return new TidemarkError('UNKNOWN_MEMBER_ID', `group ${group} has no member ${memberId}`)
}

export function placeTaken(group: string, instanceId: string): TidemarkError {
  return new TidemarkError('FENCED_INSTANCE_ID', `another process has taken the place of ${instanceId} in group ${group}`)
}
