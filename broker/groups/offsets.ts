/**
 * Commits, fetches, resets, expires and deletes offsets. Pure: functions return the records to write and the result.
 *
 * A member may commit only to partitions that it owns, with the epoch in which they were assigned. This fences delayed commits from a
 * previous owner or from before a reset. A committed offset moves backwards only through a reset or a commit with `mayGoBack`. Any other
 * commit below the committed offset is treated as a delayed retry: it succeeds and changes nothing.
 *
 * Kafka consumers commit with their member epoch. With the current epoch they may commit to any partition, and with an older epoch only to
 * partitions that they have owned since then.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { type GroupRecord, type GroupState, type Member, NEVER, offsetRecord, type StoredOffset } from './group-state.ts'
import { fencedInstanceError, unknownMember } from './member-changes.ts'
import { MembersDraft } from './members-draft.ts'
import { expireFormerSubscriptions } from './former-subscriptions.ts'
import { committedPartitionCounts } from './new-partitions.ts'
import { type PartitionKey, partitionKey, partitionOf, topicIdOf } from './partition-keys.ts'
import { checkStable, dropPendingOffsets, hasPendingOffset, isSuperseded } from './pending-offsets.ts'
import { readersOf } from './readers.ts'
import type { KnownTopic, TopicView } from './topic-view.ts'

/** The maximum size of the metadata committed with an offset. */
export const METADATA_BYTES_MAX = 4096

/**
 * Committing an unchanged offset restarts its retention period. To save writes, such a commit is stored only if the previous commit is
 * older than this fraction of the retention period.
 */
const RENEWAL_FRACTION = 0.1

/** A partition in a request. The topic id takes precedence over the name. */
export interface NamedPartition {
  readonly topic: string
  readonly topicId: string | undefined
  readonly partition: number
}

export interface PartitionCommit extends NamedPartition {
  readonly assignedEpoch: number
  readonly offset: number
  readonly leaderEpoch: number
  readonly metadata: string
}

export interface Commit {
  /** The id of the committing member. Empty for a commit by a non-member. */
  readonly memberId: string
  readonly instanceId: string
  /** The member epoch of a Kafka consumer. If set, it is checked instead of each partition's `assignedEpoch`. */
  readonly memberEpoch?: number | undefined
  readonly partitions: readonly PartitionCommit[]
  readonly mayGoBack: boolean
  /** True skips the membership check. */
  readonly isUnfenced?: boolean
}

export interface CommitResult {
  readonly topic: string
  readonly partition: number
  readonly error: TidemarkError | undefined
  /** The committed offset after this request. */
  readonly offset: number
}

export interface OffsetsContext {
  /** The current time, in milliseconds since the Unix epoch. */
  readonly nowMs: number
  readonly topics: TopicView
  /** The maximum number of offsets for this group. Called only when a commit adds a partition. */
  readonly offsetsMax: () => number
  /** The minimum time for which offsets are kept for topics without a subscriber. */
  readonly retentionMs: number
}

export interface Committed {
  readonly records: GroupRecord[]
  /** One result per partition, in request order. */
  readonly results: readonly CommitResult[]
}

export function commitOffsets(state: GroupState, commit: Commit, context: OffsetsContext): Committed {
  const member = committer(state, commit)
  const records = new Map<PartitionKey, GroupRecord>()
  const accepted = state.pending.size === 0 ? undefined : new Map<PartitionKey, number>()
  const results = commit.partitions.map((requested): CommitResult => {
    const { partition } = requested
    try {
      const { key, topic } = checkPartitionCommit(requested, member, commit.memberEpoch, records, context.topics)
      const present = state.offsets.get(key)
      if (present === undefined) checkOffsetLimit(state, records.size, context)
      const value = nextOffset(present, requested, commit.mayGoBack, topic, context)
      if (value !== present) records.set(key, { kind: 'offset', group: state.group, topicId: topicIdOf(key), partition, value })
      accepted?.set(key, requested.offset)
      return { topic, partition, error: undefined, offset: value.offset }
    } catch (error) {
      if (!TidemarkError.is(error)) throw error
      return { topic: requested.topic, partition, error, offset: 0 }
    }
  })
  const dropped = dropPendingOffsets(state, (key, pending) => isSuperseded(pending, accepted?.get(key), commit.mayGoBack))
  return { records: [...groupCreationRecords(state, records.size, context.nowMs), ...records.values(), ...dropped], results }
}

/** Throws unless `member` may commit the offset. `earlier` has the partitions that the request has changed so far. */
export function checkPartitionCommit(
  requested: PartitionCommit,
  member: Member | undefined,
  memberEpoch: number | undefined,
  earlier: { has(key: PartitionKey): boolean },
  topics: TopicView,
): { readonly key: PartitionKey; readonly topic: string } {
  const { topic, partition } = requested
  const known = knownTopic(requested, topics)
  const key = partitionKey(known.topicId, partition)
  if (earlier.has(key)) throw new TidemarkError('INVALID_REQUEST', `${topic}-${partition} appears twice in the request`)
  checkMetadata(requested)
  if (memberEpoch === undefined) checkOwner(known, requested, member)
  else checkKafkaOwner(known, requested, member, memberEpoch)
  return { key, topic: known.name }
}

/**
 * Returns the committed offset of one partition, if any. A request from a member must have the partition's current assignment epoch. If the
 * epochs differ, this coordinator may have been deposed and may lack the latest commits.
 */
export function fetchOffset(
  state: GroupState,
  requested: NamedPartition & { readonly assignedEpoch: number },
  member: Member | undefined,
  topics: TopicView,
): { readonly key: PartitionKey; readonly topic: string; readonly stored: StoredOffset | undefined } {
  const known = knownTopic(requested, topics)
  const key = partitionKey(known.topicId, requested.partition)
  checkOwner(known, requested, member)
  return { key, topic: known.name, stored: state.offsets.get(key) }
}

/**
 * Overwrites committed offsets and fences the partitions' owners. The owners resume from the new offsets, and commits that they sent before
 * the reset are rejected. Throws `UNSTABLE_OFFSET_COMMIT` if one of the partitions has a pending offset. A null offset is deleted.
 */
export function resetOffsets(
  state: GroupState,
  offsets: ReadonlyMap<PartitionKey, { readonly topic: string; readonly offset: number | null; readonly metadata?: string }>,
  { nowMs, topics }: Pick<OffsetsContext, 'nowMs' | 'topics'>,
): GroupRecord[] {
  checkStable(state, offsets)
  const draft = new MembersDraft(state)
  for (const member of draft.members.values()) fence(draft, member, offsets)
  const members = draft.records(nowMs)
  const counts = committedPartitionCounts(state)
  const records = [...offsets].map(([key, { offset, ...position }]) => {
    if (offset === null) return tombstone(state.group, key)
    // Keep the earlier count, so that added partitions outside the reset still count as new.
    const partitionCount = counts.get(topicIdOf(key)) ?? topics.byId(topicIdOf(key))?.partitionCount
    return offsetRecord(state.group, key, { ...position, offset, partitionCount }, nowMs, topics.version)
  })
  return [...(members.length > 0 ? members : groupCreationRecords(state, records.length, nowMs)), ...records]
}

/**
 * Deletes the offsets of deleted topics, and offsets that no member has used for `retentionMs`. Also deletes the group once it has no
 * offsets and has been empty for `retentionMs`. A pending offset keeps the partition's committed offset and the group from expiring.
 */
export function expireOffsets(
  state: GroupState,
  retentionMs: number,
  { nowMs, topics }: Pick<OffsetsContext, 'nowMs' | 'topics'>,
): GroupRecord[] {
  const readers = readersOf(state, topics)
  const read = new Set(readers.flatMap((reader) => (reader.topics ?? []).map(({ topicId }) => topicId)))
  const held = new Set(readers.flatMap((reader) => reader.held))
  // If a classic group's protocol type is not `consumer`, its subscriptions cannot be decoded, so the members may be reading any topic.
  const hasOpaqueSubscription = readers.some((reader) => reader.topics === undefined)
  const expired = [...state.offsets].filter(([key, stored]) => {
    const untilMs = topics.restorableUntilMs(topicIdOf(key))
    if (untilMs !== undefined) return untilMs <= nowMs
    if (isTopicDeleted(key, stored, topics)) return true
    if (hasOpaqueSubscription || read.has(topicIdOf(key)) || held.has(key) || hasPendingOffset(state, key)) return false
    return nowMs - Math.max(stored.commitTimeMs, state.emptySinceMs) >= retentionMs
  })
  const records = expired.map(([key]) => tombstone(state.group, key))
  records.push(...expireFormerSubscriptions(state, nowMs - retentionMs))
  const isUnused = readers.length === 0 && expired.length === state.offsets.size && state.pending.size === 0
  const isGroupExpired = isUnused && nowMs - state.emptySinceMs >= retentionMs
  return isGroupExpired ? [...records, { kind: 'group', group: state.group, value: null }] : records
}

/**
 * Replaces `expireOffsets` for a paused group, and deletes only the offsets of deleted topics. It commits an offset again when half of
 * its retention time has passed, so that it does not expire as soon as the group is resumed.
 */
export function keepOffsets(state: GroupState, retentionMs: number, context: Pick<OffsetsContext, 'nowMs' | 'topics'>): GroupRecord[] {
  const { nowMs } = context
  const renewed = [...state.offsets]
    .filter(([, { commitTimeMs }]) => nowMs - commitTimeMs >= retentionMs / 2)
    .map(
      ([key, stored]): GroupRecord => ({
        kind: 'offset',
        group: state.group,
        topicId: topicIdOf(key),
        partition: partitionOf(key),
        value: { ...stored, commitTimeMs: nowMs },
      }),
    )
  // The tombstones come last, so that they override a renewal.
  return [...renewed, ...expireOffsets(state, Number.POSITIVE_INFINITY, context)]
}

/**
 * Whether the topic of an offset was deleted for good. A missing topic counts as deleted only if this node's metadata is at least as new as
 * the offset. Otherwise the node may not have received the topic yet.
 */
export function isTopicDeleted(key: PartitionKey, { metadataVersion }: Pick<StoredOffset, 'metadataVersion'>, topics: TopicView): boolean {
  const topicId = topicIdOf(key)
  return topics.byId(topicId) === undefined && topics.version >= metadataVersion && topics.restorableUntilMs(topicId) === undefined
}

/** Returns the tombstones that delete a group with its committed and pending offsets. Throws `NON_EMPTY_GROUP` if it has members. */
export function deleteGroup(state: GroupState): GroupRecord[] {
  checkEmpty(state)
  const offsets = [...state.offsets.keys()].map((key) => tombstone(state.group, key))
  return [...dropPendingOffsets(state, () => true), ...offsets, { kind: 'group', group: state.group, value: null }]
}

function checkEmpty({ group, members, classic }: GroupState): void {
  const count = members.size + (classic?.members.length ?? 0)
  if (count > 0) throw new TidemarkError('NON_EMPTY_GROUP', `group ${group} has ${count} members`)
}

/**
 * Returns the tombstone that deletes one committed offset. Throws `GROUP_SUBSCRIBED_TO_TOPIC` if a member reads the offset's topic, or
 * `NON_EMPTY_GROUP` if the members' subscriptions cannot be decoded.
 */
export function deleteOffset(state: GroupState, key: PartitionKey, topics: TopicView): GroupRecord {
  const topicId = topicIdOf(key)
  for (const reader of readersOf(state, topics)) {
    if (reader.topics === undefined) checkEmpty(state)
    const read = reader.topics?.find((topic) => topic.topicId === topicId)
    if (read !== undefined || reader.held.includes(key))
      throw new TidemarkError(
        'GROUP_SUBSCRIBED_TO_TOPIC',
        `member ${reader.memberId} of group ${state.group} is subscribed to ${read?.name ?? 'the topic'}`,
      )
  }
  return tombstone(state.group, key)
}

/**
 * Looks up the topic of a requested partition. Throws `UNKNOWN_TOPIC`, `UNKNOWN_TOPIC_ID` or `UNKNOWN_PARTITION` if the topic or the
 * partition does not exist.
 */
export function knownTopic({ topic, topicId, partition }: NamedPartition, topics: TopicView): KnownTopic {
  const known = topicId === undefined ? topics.byName(topic) : topics.byId(topicId)
  if (known === undefined) {
    if (topicId === undefined) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(topic)}`)
    throw new TidemarkError('UNKNOWN_TOPIC_ID', `no topic has the id ${topicId}`)
  }
  if (partition < 0 || partition >= known.partitionCount)
    throw new TidemarkError(
      'UNKNOWN_PARTITION',
      `topic ${known.name} has no partition ${partition}: it has ${known.partitionCount} partitions`,
    )
  return known
}

/** Returns the committing member, or undefined for a non-member. Non-members may commit only to an empty group. */
export function committer(state: GroupState, commit: Omit<Commit, 'partitions' | 'mayGoBack'>): Member | undefined {
  const { group, members } = state
  const { memberId, instanceId, memberEpoch, isUnfenced = false } = commit
  if (memberId === '') {
    if (members.size === 0 || isUnfenced) return undefined
    throw new TidemarkError('UNKNOWN_MEMBER_ID', `group ${group} has ${members.size} members, so it accepts commits only from members`)
  }
  const member = members.get(memberId)
  if (member !== undefined) return member
  // Kafka consumers get `FENCED_INSTANCE_ID` only in heartbeat responses.
  throw memberEpoch === undefined && instanceId !== '' && state.memberOfInstance(instanceId) !== undefined
    ? fencedInstanceError(group, instanceId)
    : unknownMember(group, memberId)
}

export function checkOffsetLimit({ group, offsets }: GroupState, added: number, { offsetsMax }: Pick<OffsetsContext, 'offsetsMax'>): void {
  const max = offsetsMax()
  if (offsets.size + added >= max)
    throw new TidemarkError('LIMIT_EXCEEDED', `group ${group} would have more than ${max} offsets (limits.group_offsets of its node)`)
}

function checkMetadata({ topic, partition, metadata }: PartitionCommit): void {
  const bytes = Buffer.byteLength(metadata)
  if (bytes <= METADATA_BYTES_MAX) return
  throw new TidemarkError(
    'OFFSET_METADATA_TOO_LARGE',
    `the offset metadata of ${topic}-${partition} has ${bytes} bytes, at most ${METADATA_BYTES_MAX} are allowed`,
  )
}

/** Throws unless the partition was assigned to the member in `assignedEpoch`. Non-members are not checked. */
function checkOwner(
  { name, topicId }: KnownTopic,
  requested: { readonly partition: number; readonly assignedEpoch: number },
  member: Member | undefined,
): void {
  const { partition, assignedEpoch } = requested
  const held = member?.held.get(partitionKey(topicId, partition))
  if (member === undefined || held?.assigned === assignedEpoch) return
  throw new TidemarkError(
    'STALE_MEMBER_EPOCH',
    held === undefined
      ? `${name}-${partition} is not assigned to member ${member.memberId}`
      : `${name}-${partition} was assigned to member ${member.memberId} in epoch ${held.assigned}, not ${assignedEpoch}`,
  )
}

/**
 * Throws `STALE_MEMBER_EPOCH` unless a Kafka consumer may commit to the partition. With its current member epoch it may commit to any
 * partition, and with an older epoch only to partitions that it has owned since that epoch.
 */
function checkKafkaOwner(
  { name, topicId }: KnownTopic,
  { partition }: { readonly partition: number },
  member: Member | undefined,
  memberEpoch: number,
): void {
  if (member === undefined || memberEpoch === member.epoch) return
  const assigned = member.held.get(partitionKey(topicId, partition))?.assigned ?? NEVER
  if (memberEpoch > member.epoch || memberEpoch < assigned)
    throw new TidemarkError(
      'STALE_MEMBER_EPOCH',
      `member ${member.memberId} is at epoch ${member.epoch}, and did not own ${name}-${partition} in epoch ${memberEpoch}`,
    )
}

/** Returns the offset to store for a commit, or `present` if the commit changes nothing. */
export function nextOffset(
  present: StoredOffset | undefined,
  { offset, leaderEpoch, metadata }: Pick<PartitionCommit, 'offset' | 'leaderEpoch' | 'metadata'>,
  mayGoBack: boolean,
  topic: string,
  { nowMs, topics, retentionMs }: Omit<OffsetsContext, 'offsetsMax'>,
): StoredOffset {
  if (present !== undefined) {
    if (offset < present.offset && !mayGoBack) return present
    const isSame = offset === present.offset && leaderEpoch === present.leaderEpoch && metadata === present.metadata
    if (isSame && nowMs - present.commitTimeMs < retentionMs * RENEWAL_FRACTION) return present
  }
  const progressTimeMs = present?.offset === offset ? present.progressTimeMs : nowMs
  const partitionCount = topics.byName(topic)?.partitionCount
  return { offset, leaderEpoch, metadata, commitTimeMs: nowMs, progressTimeMs, metadataVersion: topics.version, topic, partitionCount }
}

/** Returns the record that creates an empty group, if offsets are being committed to a group that does not exist yet. */
export function groupCreationRecords(state: GroupState, changeCount: number, nowMs: number): GroupRecord[] {
  return changeCount > 0 && state.epoch === 0 ? [{ kind: 'group', group: state.group, value: { epoch: 1, emptySinceMs: nowMs } }] : []
}

/**
 * Invalidates the member's assignment epochs for the partitions whose offsets are reset. The member resumes its assigned partitions from
 * the new offsets, and can no longer commit to revoked partitions.
 */
function fence(draft: MembersDraft, member: Member, offsets: ReadonlyMap<PartitionKey, unknown>): void {
  const fenced = [...member.held].filter(([key]) => offsets.has(key))
  if (fenced.length === 0) return
  const held = new Map(member.held)
  for (const [key, { revoked }] of fenced) held.set(key, { assigned: revoked === 0 ? draft.epoch : NEVER, revoked })
  draft.set({ ...member, held, epoch: draft.epoch })
}

function tombstone(group: string, key: PartitionKey): GroupRecord {
  return { kind: 'offset', group, topicId: topicIdOf(key), partition: partitionOf(key), value: null }
}
