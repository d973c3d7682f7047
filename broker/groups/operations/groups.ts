/** What is asked of groups beside heartbeats: their coordinators, offsets, lists, deletion. */
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { CONSUMER_OFFSETS_TOPIC } from '../../../protocol/internal-topics.ts'
import { validateGroupId } from '../../../protocol/names.ts'
import type { Access, AclOperation } from '../../access/access.ts'
import { onlyAllowed } from '../../access/only-allowed.ts'
import { indirectRefusal, type TopicFilter, visibleTo } from '../../access/topic-visibility.ts'
import { audited } from '../../access/audit/audited.ts'
import { GROUP_DELETION, OFFSET_DELETION } from '../../queues/audit-changes.ts'
import type { Broker } from '../../broker.ts'
import { groupConfigOf } from '../group-config.ts'
import { type GroupState, type Member, pendingOf, type StoredOffset } from '../group-state.ts'
import type { LogPosition } from '../lag.ts'
import type { GroupType, LiveGroup } from '../live-group.ts'
import { unknownMember } from '../member-changes.ts'
import {
  type Commit,
  type CommitResult,
  commitOffsets as decideCommit,
  deleteGroup,
  deleteOffset,
  fetchOffset,
  knownTopic,
  type NamedPartition,
  type WantedCommit,
} from '../offsets.ts'
import { type PartitionKey, partitionOf, topicIdOf } from '../partition-keys.ts'
import { readersOf } from '../readers.ts'
import type { TopicView } from '../topic-view.ts'
import { checkRoom } from './heartbeat.ts'
import { askPositions } from '../../records/log-positions.ts'
import { checkCount } from '../../records/operations/logs.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { addressedFor } from '../../topics/operations/topics.ts'

export const GROUPS_PER_REQUEST_MAX = 1000
export const PARTITIONS_PER_REQUEST_MAX = 10_000

export interface GroupCoordinator {
  readonly group: string
  readonly error: TidemarkError | undefined
  /** Undefined with an error. `partition` is that of `__consumer_offsets` which the group belongs to. */
  readonly node: { readonly partition: number; readonly nodeId: number; readonly host: string; readonly port: number } | undefined
}

/** A commit that may name an end of the log instead of an offset: that of this moment is meant. */
export interface PlacedCommit extends Omit<WantedCommit, 'offset'> {
  readonly offset: number | 'earliest' | 'latest'
}

export interface CommitOffsetsRequest {
  readonly group: string
  /** Undefined: no member commits. */
  readonly memberId: string | undefined
  readonly instanceId: string | undefined
  /** A Kafka consumer's generation or member epoch. Negative if it has not joined. */
  readonly generation?: number | undefined
  readonly partitions: readonly PlacedCommit[]
  readonly mayGoBack: boolean
}

/** `assignedEpoch`: that with which the member was given the partition. */
export type WantedOffset = NamedPartition & { readonly assignedEpoch: number }

export interface FetchOffsetsRequest {
  readonly group: string
  /** A member that asks where to begin. Undefined: somebody else wants to know. */
  readonly memberId: string | undefined
  /** The epoch that a Kafka consumer knows. */
  readonly memberEpoch?: number | undefined
  /** Empty: every partition that the group has an offset of. */
  readonly partitions: readonly WantedOffset[]
}

export type CommittedOffset = Pick<StoredOffset, 'offset' | 'leaderEpoch' | 'metadata' | 'commitTimeMs'>

export interface FetchOffsetsResult {
  readonly topic: string
  /** Undefined with an error, when the request named none. */
  readonly topicId: string | undefined
  readonly partition: number
  readonly error: TidemarkError | undefined
  /** Undefined: nothing was committed. */
  readonly committed: CommittedOffset | undefined
}

export interface CommittedOffsets {
  readonly partitions: readonly FetchOffsetsResult[]
  /** Of the group, for requests that change it only as it is known. */
  readonly version: number | undefined
}

/**
 * `stable`: every member holds what it is meant to. `reconciling`: partitions are on their way from one member to another. `joining`,
 * `syncing`: Kafka consumers gather, and divide the work.
 */
export type GroupStateName = 'empty' | 'stable' | 'reconciling' | 'joining' | 'syncing'

export interface GroupSummary {
  readonly group: string
  readonly state: GroupStateName
  readonly type: GroupType
  /** What its members use it for, where they speak Kafka's classic protocol. Undefined: it has no such members. */
  readonly protocolType: string | undefined
  readonly memberCount: number
  readonly offsetCount: number
  readonly idleMemberCount: number
  /** Topics that it reads or has offsets of, by name. */
  readonly topics: readonly string[]
  /** It stands still on purpose. */
  readonly isPaused: boolean
}

export interface GroupList {
  readonly groups: readonly GroupSummary[]
  /** Partitions of `__consumer_offsets` that this node is still reading: their groups are missing. */
  readonly loadingPartitions: readonly number[]
}

export interface GroupResult {
  readonly group: string
  readonly error: TidemarkError | undefined
}

export interface TopicSelection {
  readonly topic: string
  /** Empty: all of them. */
  readonly partitions: readonly number[]
}

export interface DeleteOffsetsRequest {
  readonly group: string
  readonly topics: readonly TopicSelection[]
  /** Refused when the group was changed since. Undefined: the group as it is. */
  readonly asOfVersion?: number | undefined
}

export interface DeletedOffset {
  readonly topic: string
  /** Undefined: the whole topic. */
  readonly partition: number | undefined
  readonly error: TidemarkError | undefined
  /** What was committed; undefined: nothing. */
  readonly offset: number | undefined
}

/** One result per group, in order. */
export async function findCoordinators(context: RequestContext, broker: Broker, groups: readonly string[]): Promise<GroupCoordinator[]> {
  broker.checkServing()
  checkCount('groups', groups.length, GROUPS_PER_REQUEST_MAX)
  await broker.groups.topic.ensure()
  const describe = addressedFor(broker, context)
  return groups.map((group) => {
    try {
      context.access.check('describe', 'group', group)
      validateGroupId(group)
      const place = broker.groups.topic.partitionOf(group)
      const node = place && broker.view.image.nodes.get(place.metadata.leader)
      if (place === undefined || node === undefined)
        throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', `partition ${place?.number} of ${CONSUMER_OFFSETS_TOPIC} has no leader`, {
          retryAfterMs: 50,
        })
      const { nodeId, host, port } = describe(node)
      return { group, error: undefined, node: { partition: place.number, nodeId, host, port } }
    } catch (error) {
      return { group, error: TidemarkError.from(error), node: undefined }
    }
  })
}

/** One result per partition, in order. */
export async function commitOffsets(
  { access }: RequestContext,
  broker: Broker,
  request: CommitOffsetsRequest,
): Promise<readonly CommitResult[]> {
  const { group, partitions } = request
  broker.checkServing()
  access.check('read', 'group', group)
  validateGroupId(group)
  checkCount('partitions', partitions.length, PARTITIONS_PER_REQUEST_MAX)
  await catchUpOn(broker, access, 'read', partitions)
  return onlyAllowed(
    partitions,
    (commit) => topicRefusal(access, 'read', commit, broker.groups.topics),
    (allowed) => commitAllowed(broker, { ...request, partitions: allowed }),
    ({ topic, partition }, error) => ({ topic, partition, error, offset: 0 }),
  )
}

/**
 * Updates stale metadata before a partition is reported as unknown. This precedes `topicRefusal`, which has to resolve topic ids. Names that
 * the caller may not use are skipped, so that a failure does not reveal whether they exist.
 */
function catchUpOn({ catchUp }: Broker, access: Access, operation: AclOperation, partitions: readonly NamedPartition[]): Promise<void> {
  return catchUp.knowingAll(partitions.filter(({ topic, topicId }) => topicId !== undefined || access.allows(operation, 'topic', topic)))
}

/** Authorizes the topic of a partition. Its id takes precedence over the name in the request. */
function topicRefusal(
  access: Access,
  operation: AclOperation,
  { topic, topicId }: NamedPartition,
  topics: TopicView,
): TidemarkError | undefined {
  const name = (topicId === undefined ? undefined : topics.byId(topicId)?.name) ?? topic
  return name === topic
    ? access.refusal(operation, 'topic', name)
    : indirectRefusal(access, operation, name, `the topic with id ${topicId}`)
}

async function commitAllowed(
  broker: Broker,
  { group, partitions: placed, mayGoBack, ...sender }: CommitOffsetsRequest,
): Promise<readonly CommitResult[]> {
  const partitions = await withOffsets(broker, placed)
  const shard = await broker.groups.shardOf(group)
  return shard.change(group, ({ state, classic }) => {
    // As in Kafka, a consumer that assigns its own partitions may commit to an empty group under any member id. librdkafka invents one.
    const isStandalone = (sender.generation ?? 0) < 0 && state.members.size + classic.members.size === 0
    const { memberId = '', instanceId = '', generation } = isStandalone ? {} : sender
    const isClassic = generation !== undefined && state.members.size === 0
    if (isClassic || memberId === '')
      classic.checkCommit(isClassic ? { memberId, instanceId, generation } : undefined, broker.runtime.clock.monotonic())
    const commit: Commit = isClassic
      ? { memberId: '', instanceId: '', partitions, mayGoBack }
      : { memberId, instanceId, memberEpoch: generation, partitions, mayGoBack }
    if (state.epoch === 0) checkRoom(broker)
    let room: number | undefined
    const committed = decideCommit(state, commit, {
      nowMs: broker.time.atMost(),
      topics: broker.groups.topics,
      offsetsMax: () => state.offsets.size + (room ??= roomForOffsets(broker)),
      retentionMs: broker.config.groups.offsetsRetentionMs,
    })
    return {
      records: committed.records,
      answer: () => committed.results,
      isProgress: memberId !== '' && (generation !== undefined || !mayGoBack),
    }
  })
}

async function withOffsets(broker: Broker, commits: readonly PlacedCommit[]): Promise<WantedCommit[]> {
  const asked = commits.flatMap(({ topic, partition, offset }) =>
    typeof offset === 'number' ? [] : [{ topic, partition, target: { kind: offset } }],
  )
  const positions = (asked.length === 0 ? [] : await askPositions(broker, asked)).values()
  return commits.map(({ offset, ...commit }) => {
    if (typeof offset === 'number') return { ...commit, offset }
    const position = positions.next().value as LogPosition | TidemarkError
    if (TidemarkError.is(position)) {
      // No leader is known of what does not exist.
      knownTopic(commit, broker.groups.topics)
      throw position
    }
    return { ...commit, offset: offset === 'earliest' ? position.logStartOffset : position.highWatermark }
  })
}

/** In the order of the request, or by topic and partition. */
export async function fetchOffsets(
  { access }: RequestContext,
  broker: Broker,
  { group, memberId, memberEpoch, partitions }: FetchOffsetsRequest,
): Promise<CommittedOffsets> {
  broker.checkServing()
  access.check('describe', 'group', group)
  validateGroupId(group)
  checkCount('partitions', partitions.length, PARTITIONS_PER_REQUEST_MAX)
  await catchUpOn(broker, access, 'describe', partitions)
  const shard = await broker.groups.shardOf(group)
  return shard.change(group, ({ state, type, changedOffset }) => {
    const { topics } = broker.groups
    const isKafka = memberEpoch !== undefined
    if (isKafka && type === 'consumer') checkEpoch(memberOf(state, memberId), memberEpoch)
    const member = isKafka ? undefined : memberOf(state, memberId)
    const offsets = (): FetchOffsetsResult[] =>
      partitions.length === 0
        ? allOffsets(state, topics).filter(({ topic }) => access.allows('describe', 'topic', topic))
        : partitions.map((wanted) => wantedOffset(state, wanted, member, topics, access))
    return { records: [], answer: () => ({ partitions: offsets(), version: changedOffset }) }
  })
}

/** The groups that this node coordinates, by id. A state that is not known is that of no group; no state at all is that of any. */
export async function listGroups({ access }: RequestContext, broker: Broker, states: readonly string[]): Promise<GroupList> {
  broker.checkServing()
  const { topics } = broker.groups
  const isVisible = visibleTo(access)
  const groups = broker.groups
    .shards()
    .flatMap((shard) => [...shard.entities.values()].map((live) => summaryOf(live, topics, broker.view.image, isVisible)))
    .filter(({ state, group }) => (states.length === 0 || states.includes(state)) && access.allows('describe', 'group', group))
    .sort((a, b) => (a.group < b.group ? -1 : 1))
  return { groups, loadingPartitions: broker.groups.loadingPartitions() }
}

interface GroupDeletion {
  readonly group: string
  readonly asOfVersion: number | undefined
}

/** One result per group, in order. A group that was changed after its `asOfVersion` is not deleted. */
export async function deleteGroups(context: RequestContext, broker: Broker, groups: readonly GroupDeletion[]): Promise<GroupResult[]> {
  broker.checkServing()
  checkCount('groups', groups.length, GROUPS_PER_REQUEST_MAX)
  return Promise.all(
    groups.map((wanted) =>
      deleteOneGroup(context, broker, wanted).then(
        () => ({ group: wanted.group, error: undefined }),
        (error: unknown) => ({ group: wanted.group, error: TidemarkError.from(error) }),
      ),
    ),
  )
}

const deleteOneGroup = audited(async (context: RequestContext, broker: Broker, { group, asOfVersion }: GroupDeletion): Promise<void> => {
  context.access.check('delete', 'group', group)
  validateGroupId(group)
  const shard = broker.groups.presentShardOf(group)
  shard.checkActive()
  checkKnown(shard.entities.get(group), group)
  let knownVersion = asOfVersion
  await shard.changeInPieces(group, (live) => {
    live.checkUnchanged(knownVersion)
    // The pieces after the first find the group as this deletion has changed it.
    knownVersion = undefined
    live.classic.checkNobody()
    return deleteGroup(live.state)
  })
}, GROUP_DELETION)

/** One result per offset that was there, and per topic that could not be worked on. */
export const deleteOffsets = audited(deleteSelectedOffsets, OFFSET_DELETION)

async function deleteSelectedOffsets(
  context: RequestContext,
  broker: Broker,
  { group, topics: selection, asOfVersion }: DeleteOffsetsRequest,
): Promise<DeletedOffset[]> {
  const { access } = context
  broker.checkServing()
  access.check('delete', 'group', group)
  validateGroupId(group)
  await broker.catchUp.requirePresent()
  const shard = broker.groups.presentShardOf(group)
  return shard.change(group, (live) => {
    live.checkUnchanged(asOfVersion)
    checkKnown(live, group)
    const { state } = live
    const { topics } = broker.groups
    const results: DeletedOffset[] = []
    const records = selection.flatMap((selected) => {
      const { topic } = selected
      const refusal = access.refusal('read', 'topic', topic)
      if (refusal !== undefined) {
        results.push({ topic, partition: undefined, error: refusal, offset: undefined })
        return []
      }
      const offsets = selectedOffsets(state, selected, topics)
      if (offsets.length === 0 && topics.byName(topic) === undefined) {
        const error = new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(topic)}`)
        results.push({ topic, partition: undefined, error, offset: undefined })
      }
      return offsets.flatMap(({ key, stored: { offset } }) => {
        const partition = partitionOf(key)
        try {
          const record = deleteOffset(state, key, topics)
          results.push({ topic, partition, error: undefined, offset })
          return [record]
        } catch (error) {
          results.push({ topic, partition, error: TidemarkError.from(error), offset })
          return []
        }
      })
    })
    return { records, answer: () => results }
  })
}

/** Throws `GROUP_ID_NOT_FOUND`. */
export function checkKnown<Known extends { readonly isGone: boolean }>(known: Known | undefined, group: string): asserts known is Known {
  if (known === undefined || known.isGone) throw new TidemarkError('GROUP_ID_NOT_FOUND', `no group named ${JSON.stringify(group)}`)
}

export function stateNameOf({ state: { members }, classic }: LiveGroup): GroupStateName {
  if (members.size === 0) return classic.state.phase
  const isSettled = [...members.values()].every((member) => pendingOf(member).length === 0 && member.held.size === member.target.size)
  return isSettled ? 'stable' : 'reconciling'
}

/** Offsets that this node may still take. */
function roomForOffsets({ groups, config }: Broker): number {
  let count = 0
  for (const shard of groups.shards()) for (const { state } of shard.entities.values()) count += state.offsets.size
  return Math.max(0, config.limits.groupOffsetsMax - count)
}

function allOffsets(state: GroupState, topics: TopicView): FetchOffsetsResult[] {
  return [...state.offsets]
    .map(([key, stored]) => offsetResult(topics.byId(topicIdOf(key))?.name ?? stored.topic, key, stored))
    .sort((a, b) => (a.topic === b.topic ? a.partition - b.partition : a.topic < b.topic ? -1 : 1))
}

function wantedOffset(
  state: GroupState,
  wanted: WantedOffset,
  member: Member | undefined,
  topics: TopicView,
  access: Access,
): FetchOffsetsResult {
  try {
    const refusal = topicRefusal(access, 'describe', wanted, topics)
    if (refusal !== undefined) throw refusal
    const { topic, key, stored } = fetchOffset(state, wanted, member, topics)
    return offsetResult(topic, key, stored)
  } catch (error) {
    const { topic, topicId, partition } = wanted
    return { topic, topicId, partition, error: TidemarkError.from(error), committed: undefined }
  }
}

function offsetResult(topic: string, key: PartitionKey, committed: StoredOffset | undefined): FetchOffsetsResult {
  return { topic, topicId: topicIdOf(key), partition: partitionOf(key), error: undefined, committed }
}

/** Throws `UNKNOWN_MEMBER_ID`. */
function memberOf({ group, members }: GroupState, memberId: string | undefined): Member | undefined {
  if (memberId === undefined) return undefined
  const member = members.get(memberId)
  if (member === undefined) throw unknownMember(group, memberId)
  return member
}

/** Whoever knows another epoch than the coordinator is behind, or asks one that was deposed and does not know the latest commits. */
function checkEpoch(member: Member | undefined, memberEpoch: number): void {
  if (member === undefined || member.epoch === memberEpoch) return
  throw new TidemarkError('STALE_MEMBER_EPOCH', `member ${member.memberId} is at epoch ${member.epoch}, not ${memberEpoch}`)
}

function summaryOf(live: LiveGroup, topics: TopicView, image: MetadataImage, isVisible: TopicFilter): GroupSummary {
  const { state, classic } = live
  const readers = readersOf(state, topics)
  const read = readers.flatMap((reader) => (reader.topics ?? []).map(({ name }) => name))
  const committed = [...state.offsets].map(([key, stored]) => topics.byId(topicIdOf(key))?.name ?? stored.topic).filter(isVisible)
  return {
    group: state.group,
    state: stateNameOf(live),
    type: live.type,
    protocolType: classic.members.size === 0 ? undefined : classic.state.protocolType,
    memberCount: state.members.size + classic.members.size,
    offsetCount: committed.length,
    idleMemberCount:
      state.classic === undefined
        ? [...state.members.values()].filter(({ target }) => target.size === 0).length
        : readers.filter((reader) => reader.topics !== undefined && reader.held.length === 0).length,
    topics: [...new Set([...read.filter(isVisible), ...committed])].sort(),
    isPaused: groupConfigOf(image, state.group).paused,
  }
}

/** The offsets of a topic, which may have been deleted. */
function selectedOffsets(
  state: GroupState,
  { topic, partitions }: TopicSelection,
  topics: TopicView,
): { readonly key: PartitionKey; readonly stored: StoredOffset }[] {
  const topicId = topics.byName(topic)?.topicId
  return [...state.offsets].flatMap(([key, stored]) => {
    const isOfTopic = topicId === undefined ? stored.topic === topic : topicIdOf(key) === topicId
    return isOfTopic && (partitions.length === 0 || partitions.includes(partitionOf(key))) ? [{ key, stored }] : []
  })
}
