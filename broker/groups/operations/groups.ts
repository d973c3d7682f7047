/** Group operations other than heartbeats: finding coordinators, committing and fetching offsets, listing, and deletion. */
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import * as wire from '../../../protocol/gen/tidemark/v1/groups.ts'
import { toErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import type { TopicPartition } from '../../../protocol/naming/ids.ts'
import { CONSUMER_OFFSETS_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { validateGroupId } from '../../../protocol/naming/names.ts'
import { waitAtMost } from '../../../protocol/retry.ts'
import type { Access, AclOperation } from '../../access/access.ts'
import { audited } from '../../access/audit/audited.ts'
import { onlyAllowed } from '../../access/only-allowed.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { indirectRefusal, type TopicFilter, visibleTo } from '../../access/topic-visibility.ts'
import { checkCount } from '../../limits/request-checks.ts'
import type { LogPosition } from '../../records/log-position.ts'
import type { LogPositionsDeps } from '../../records/log-positions.ts'
import { lookUpPositions } from '../../records/log-positions.ts'
import type { Sent } from '../../records/method.ts'
import { addressedFor } from '../../topics/operations/topics.ts'
import { GROUP_DELETION, OFFSET_DELETION } from '../audit-changes.ts'
import { groupConfigOf } from '../group-config.ts'
import { type GroupState, type Member, pendingOf, type StoredOffset } from '../group-state.ts'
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
  type OffsetsContext,
  type PartitionCommit,
} from '../offsets.ts'
import {
  decodeOptionalTopicId,
  decodeTopicId,
  encodeTopicId,
  type PartitionKey,
  partitionKey,
  partitionOf,
  topicIdOf,
} from '../partition-keys.ts'
import { dropPendingOffsets, hasPendingOffset, unstableOffsetError } from '../pending-offsets.ts'
import { readersOf } from '../readers.ts'
import { checkNotRouteGroup } from '../route-groups.ts'
import { liveOffsets, type TopicView } from '../topic-view.ts'
import { checkGroupGrowth, checkGroupLimit, nodeOffsetLimit } from './group-limit.ts'
import type { HeartbeatDeps } from './heartbeat.ts'

export type GroupsDeps = HeartbeatDeps & LogPositionsDeps

export const GROUPS_PER_REQUEST_MAX = 1000
export const PARTITIONS_PER_REQUEST_MAX = 10_000

/** How long a request waits for pending offsets to be committed or aborted. */
const PENDING_WAIT_MS = 1000

const NO_OFFSET = { offset: undefined, leaderEpochPlusOne: 0, metadata: '', commitTimeMs: 0 }

/** An offset commit in which `earliest` and `latest` have not been resolved to log offsets yet. */
export interface UnresolvedCommit extends Omit<PartitionCommit, 'offset'> {
  readonly offset: number | 'earliest' | 'latest'
}

export interface CommitOffsetsRequest {
  readonly group: string
  /** The id of the committing member. Undefined for a commit by a non-member. */
  readonly memberId: string | undefined
  readonly instanceId: string | undefined
  /** A Kafka consumer's generation or member epoch. Negative if it has not joined. */
  readonly generation?: number | undefined
  readonly partitions: readonly UnresolvedCommit[]
  readonly mayGoBack: boolean
}

/** The fields that only Kafka's OffsetFetch has. */
interface KafkaFetchOptions {
  /** The member epoch of a consumer. If it is set, `memberId` must name a member even if it is empty. */
  readonly memberEpoch?: number | undefined
  /** A partition that has a pending offset gets `UNSTABLE_OFFSET_COMMIT` instead of its committed offset. */
  readonly requireStable?: boolean
}

export type CommittedOffset = Pick<StoredOffset, 'offset' | 'leaderEpoch' | 'metadata' | 'commitTimeMs'>

/** The state of a group in more detail than `GroupState`: `joining` and `syncing` are the rebalance phases of the classic protocol. */
export type GroupPhase = 'empty' | 'stable' | 'reconciling' | 'joining' | 'syncing'

/** The fields of a group that only the Kafka protocol reports. */
export interface KafkaGroupFields {
  readonly phase: GroupPhase
  readonly type: GroupType
  /** The protocol type of a classic group. Undefined if the group has no classic members. */
  readonly protocolType: string | undefined
}

type GroupSummary = wire.GroupSummary & KafkaGroupFields

export interface GroupResult {
  readonly group: string
  readonly error: TidemarkError | undefined
}

/** Finds the coordinator node of each group. Returns one result per group, in request order. */
export async function findCoordinators(
  context: RequestContext,
  broker: GroupsDeps,
  { groups }: Sent<wire.FindCoordinatorsRequest>,
): Promise<wire.FindCoordinatorsResponse> {
  broker.checkServing()
  checkCount('groups', groups.length, GROUPS_PER_REQUEST_MAX)
  await broker.groups.topic.ensure()
  const describe = addressedFor(broker, context)
  const coordinators = groups.map((group) => {
    try {
      context.access.check('describe', 'group', group)
      validateGroupId(group)
      const keyPartition = broker.groups.topic.partitionOf(group)
      const node = keyPartition && broker.view.image.nodes.get(keyPartition.metadata.leader)
      if (keyPartition === undefined || node === undefined) {
        const message = `partition ${keyPartition?.number} of ${CONSUMER_OFFSETS_TOPIC} has no leader`
        throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', message, { retryAfterMs: 50 })
      }
      const { nodeId, host, port } = describe(node)
      return { group, error: undefined, partition: keyPartition.number, nodeId, host, port }
    } catch (error) {
      return { group, error: toErrorDetail(TidemarkError.from(error)), partition: -1, nodeId: -1, host: '', port: 0 }
    }
  })
  return { coordinators }
}

/** Commits offsets for a group. Returns one result per partition, in request order. */
export async function commitOffsets(
  context: RequestContext,
  broker: GroupsDeps,
  request: CommitOffsetsRequest,
): Promise<readonly CommitResult[]> {
  return onlyAllowed(
    request.partitions,
    await authorizeCommit(context, broker, request),
    (allowed) => commitAllowed(broker, { ...request, partitions: allowed }),
    ({ topic, partition }, error) => ({ topic, partition, error, offset: 0 }),
  )
}

/** Throws unless the caller may commit offsets for the group. Returns a function that gives the authorization error of a partition. */
export async function authorizeCommit(
  { access }: RequestContext,
  broker: GroupsDeps,
  { group, partitions }: Pick<CommitOffsetsRequest, 'group' | 'partitions'>,
): Promise<(commit: NamedPartition) => TidemarkError | undefined> {
  broker.checkServing()
  access.check('read', 'group', group)
  validateGroupId(group)
  checkNotRouteGroup(broker.view.image, group)
  checkCount('partitions', partitions.length, PARTITIONS_PER_REQUEST_MAX)
  await refreshMetadataFor(broker, access, 'read', partitions)
  return (commit) => topicAuthorizationError(access, 'read', commit, broker.groups.topics)
}

/**
 * Refreshes stale metadata, so that an existing partition is not reported as unknown. Call it before `topicAuthorizationError`, which has
 * to resolve topic ids. Topic names that the caller is not authorized for are skipped, so that a failure does not reveal whether they
 * exist.
 */
function refreshMetadataFor(
  { catchUp }: GroupsDeps,
  access: Access,
  operation: AclOperation,
  partitions: readonly NamedPartition[],
): Promise<void> {
  return catchUp.ensureAll(partitions.filter(({ topic, topicId }) => topicId !== undefined || access.allows(operation, 'topic', topic)))
}

/**
 * Returns an error if the caller may not perform `operation` on the partition's topic. The topic id in the request takes precedence over
 * the name.
 */
function topicAuthorizationError(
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
  broker: GroupsDeps,
  { group, partitions: requested, mayGoBack, ...sender }: CommitOffsetsRequest,
): Promise<readonly CommitResult[]> {
  const partitions = await resolveOffsets(broker, requested)
  const shard = await broker.groups.shardOf(group)
  return shard.change(group, ({ state, classic }) => {
    // As in Kafka, a consumer that assigns its own partitions may commit to an empty group under any member id. librdkafka sends a made-up
    // id in that case.
    const isStandalone = (sender.generation ?? 0) < 0 && state.members.size + classic.members.size === 0
    const { memberId = '', instanceId = '', generation } = isStandalone ? {} : sender
    const isClassic = generation !== undefined && state.members.size === 0
    if (isClassic || memberId === '')
      classic.checkCommit(isClassic ? { memberId, instanceId, generation } : undefined, broker.runtime.clock.monotonic())
    const commit: Commit = isClassic
      ? { memberId: '', instanceId: '', partitions, mayGoBack }
      : { memberId, instanceId, memberEpoch: generation, partitions, mayGoBack }
    if (state.epoch === 0) checkGroupLimit(broker, group)
    const committed = decideCommit(state, commit, offsetsContext(broker, state))
    checkGroupGrowth(broker, state, committed.records)
    return {
      records: committed.records,
      respond: () => committed.results,
      isProgress: memberId !== '' && (generation !== undefined || !mayGoBack),
    }
  })
}

/** The time, topics and limits for one change to the group's offsets. */
export function offsetsContext(broker: GroupsDeps, state: GroupState): OffsetsContext {
  let capacity: number | undefined
  return {
    nowMs: broker.time.atMost(),
    topics: broker.groups.topics,
    offsetsMax: () => state.offsets.size + (capacity ??= Math.max(0, nodeOffsetLimit(broker, state.group) - broker.groups.offsetCount)),
    retentionMs: broker.groups.offsetIdleMs,
  }
}

/** Replaces `earliest` and `latest` with log offsets. */
export async function resolveOffsets(broker: GroupsDeps, commits: readonly UnresolvedCommit[]): Promise<PartitionCommit[]> {
  const queries = commits.flatMap(({ topic, partition, offset }) =>
    typeof offset === 'number' ? [] : [{ topic, partition, target: { kind: offset } }],
  )
  const positions = (queries.length === 0 ? [] : await lookUpPositions(broker, queries)).values()
  return commits.map(({ offset, ...commit }) => {
    if (typeof offset === 'number') return { ...commit, offset }
    const position = positions.next().value as LogPosition | TidemarkError
    if (TidemarkError.is(position)) {
      // If the partition does not exist, report that instead of the missing leader.
      knownTopic(commit, broker.groups.topics)
      throw position
    }
    return { ...commit, offset: offset === 'earliest' ? position.logStartOffset : position.stableOffset }
  })
}

/**
 * Returns a group's committed offsets, in request order. If the request lists no partitions, returns all offsets, sorted by topic and
 * partition.
 *
 * A member of the client library must not start before a pending offset. Its request waits briefly for the transaction to end, and then
 * fails as a whole, because the library does not retry the error of a single partition.
 */
export async function fetchOffsets(
  { access }: RequestContext,
  broker: GroupsDeps,
  { group, memberId, memberEpoch, partitions: requested, requireStable = false }: wire.FetchOffsetsRequest & KafkaFetchOptions,
): Promise<wire.FetchOffsetsResponse> {
  broker.checkServing()
  access.check('describe', 'group', group)
  validateGroupId(group)
  checkCount('partitions', requested.length, PARTITIONS_PER_REQUEST_MAX)
  const partitions = requested.map((one) => ({ ...one, topicId: decodeOptionalTopicId(one.topicId) }))
  await refreshMetadataFor(broker, access, 'describe', partitions)
  const shard = await broker.groups.shardOf(group)
  const isNativeMember = memberEpoch === undefined && memberId !== ''
  const read = (state: GroupState, member: Member | undefined): wire.CommittedOffset[] => {
    const { topics } = broker.groups
    return partitions.length === 0
      ? allOffsets(state, topics).filter(({ topic }) => access.allows('describe', 'topic', topic))
      : partitions.map((selected) => fetchOneOffset(state, selected, member, topics, access))
  }
  if (isNativeMember) {
    await waitForPendingOffsets(broker, shard.entities.get(group), ({ state }) =>
      read(state, state.members.get(memberId)).some((result) => isUnstable(state, result)),
    )
  }
  return shard.change(group, ({ state, type, changedOffset }) => {
    if (memberEpoch !== undefined && type === 'consumer') checkEpoch(memberOf(state, memberId), memberEpoch)
    const member = isNativeMember ? memberOf(state, memberId) : undefined
    const results = read(state, member).map((result) => {
      if ((member === undefined && !requireStable) || !isUnstable(state, result)) return result
      const error = unstableOffsetError(group, result.topic, result.partition)
      if (member !== undefined) throw error
      return { ...result, ...NO_OFFSET, error: toErrorDetail(error) }
    })
    return { records: [], respond: () => ({ partitions: results, version: changedOffset }) }
  })
}

/** Waits until `isBlocked` returns false for the group's pending offsets, but at most `PENDING_WAIT_MS`. */
export async function waitForPendingOffsets(
  { runtime: { clock, timers } }: GroupsDeps,
  live: LiveGroup | undefined,
  isBlocked: (live: LiveGroup) => boolean,
): Promise<void> {
  if (live === undefined) return
  const deadlineMs = clock.monotonic() + PENDING_WAIT_MS
  while (live.state.pending.size > 0 && isBlocked(live) && clock.monotonic() < deadlineMs && !live.isClosed)
    await waitAtMost(timers, Math.ceil(deadlineMs - clock.monotonic()), live.whenPendingChanges())
}

function isUnstable(state: GroupState, { topicId, partition, error }: wire.CommittedOffset): boolean {
  return state.pending.size > 0 && error === undefined && hasPendingOffset(state, partitionKey(decodeTopicId(topicId), partition))
}

/** Lists the groups that this node coordinates, sorted by id. An empty `states` matches all groups, and an unknown state matches none. */
export async function listGroups(
  { access }: RequestContext,
  broker: GroupsDeps,
  { states }: wire.ListGroupsRequest,
): Promise<{ groups: GroupSummary[]; loadingPartitions: number[] }> {
  broker.checkServing()
  // The caller may have learned before this node that it has become a coordinator.
  await broker.catchUp.sync()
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

/** Deletes groups, and returns one result per group, in request order. A group that has changed since its `asOfVersion` is not deleted. */
export async function deleteGroups(context: RequestContext, broker: GroupsDeps, groups: readonly GroupDeletion[]): Promise<GroupResult[]> {
  broker.checkServing()
  checkCount('groups', groups.length, GROUPS_PER_REQUEST_MAX)
  return Promise.all(
    groups.map((selected) =>
      deleteOneGroup(context, broker, selected).then(
        () => ({ group: selected.group, error: undefined }),
        (error: unknown) => ({ group: selected.group, error: TidemarkError.from(error) }),
      ),
    ),
  )
}

const deleteOneGroup = audited(
  async (context: RequestContext, broker: GroupsDeps, { group, asOfVersion }: GroupDeletion): Promise<void> => {
    context.access.check('delete', 'group', group)
    validateGroupId(group)
    checkNotRouteGroup(broker.view.image, group)
    const shard = broker.groups.existingShardOf(group)
    shard.checkActive()
    checkKnown(shard.entities.get(group), group)
    let knownVersion = asOfVersion
    await shard.changeInPieces(group, (live) => {
      live.checkUnchanged(knownVersion)
      // Check the version only for the first batch of tombstones, because writing that batch changes the version.
      knownVersion = undefined
      live.classic.checkEmpty()
      return deleteGroup(live.state)
    })
  },
  GROUP_DELETION,
)

/** Deletes committed offsets. Returns one result per selected offset, and one per topic that failed as a whole. */
export const deleteOffsets = audited(deleteSelectedOffsets, OFFSET_DELETION)

async function deleteSelectedOffsets(
  context: RequestContext,
  broker: GroupsDeps,
  { group, topics: selection, asOfVersion }: wire.DeleteOffsetsRequest,
): Promise<wire.DeleteOffsetsResponse> {
  const { access } = context
  broker.checkServing()
  access.check('delete', 'group', group)
  validateGroupId(group)
  await broker.catchUp.requireSync()
  checkNotRouteGroup(broker.view.image, group)
  const shard = broker.groups.existingShardOf(group)
  return shard.change(group, (live) => {
    live.checkUnchanged(asOfVersion)
    checkKnown(live, group)
    const { state } = live
    const { topics } = broker.groups
    const results: wire.DeletedOffset[] = []
    const deleted = new Set<PartitionKey>()
    const records = selection.flatMap((selected) => {
      const { topic } = selected
      const denial = access.refusal('read', 'topic', topic)
      if (denial !== undefined) {
        results.push({ topic, partition: -1, error: toErrorDetail(denial), offset: 0 })
        return []
      }
      const offsets = selectedOffsets(state, selected, topics)
      if (offsets.length === 0 && topics.byName(topic) === undefined) {
        const error = new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(topic)}`)
        results.push({ topic, partition: -1, error: toErrorDetail(error), offset: 0 })
      }
      return offsets.flatMap(({ key, offset = 0 }) => {
        const partition = partitionOf(key)
        try {
          const record = deleteOffset(state, key, topics)
          deleted.add(key)
          results.push({ topic, partition, error: undefined, offset })
          return [record]
        } catch (error) {
          results.push({ topic, partition, error: toErrorDetail(TidemarkError.from(error)), offset })
          return []
        }
      })
    })
    return { records: [...records, ...dropPendingOffsets(state, (key) => deleted.has(key))], respond: () => ({ partitions: results }) }
  })
}

/** Throws `GROUP_ID_NOT_FOUND` if the group does not exist. */
export function checkKnown<Known extends { readonly isGone: boolean }>(known: Known | undefined, group: string): asserts known is Known {
  if (known === undefined || known.isGone) throw new TidemarkError('GROUP_ID_NOT_FOUND', `no group named ${JSON.stringify(group)}`)
}

/** The state of a group, for both protocols. */
export function statusOf(live: LiveGroup): KafkaGroupFields & Pick<wire.GroupSummary, 'state'> {
  const { type, classic } = live
  const phase = phaseOf(live)
  const state = phase === 'empty' ? wire.GroupState.EMPTY : phase === 'stable' ? wire.GroupState.STABLE : wire.GroupState.RECONCILING
  return { state, phase, type, protocolType: classic.members.size === 0 ? undefined : classic.state.protocolType }
}

function phaseOf({ state: { members }, classic }: LiveGroup): GroupPhase {
  if (members.size === 0) return classic.state.phase
  const isSettled = [...members.values()].every((member) => pendingOf(member).length === 0 && member.held.size === member.target.size)
  return isSettled ? 'stable' : 'reconciling'
}

function allOffsets(state: GroupState, topics: TopicView): wire.CommittedOffset[] {
  return liveOffsets(state, topics)
    .map(([key, stored]) => offsetResult(topics.byId(topicIdOf(key))?.name ?? stored.topic, key, stored))
    .sort(byTopicAndPartition)
}

export function byTopicAndPartition(a: TopicPartition, b: TopicPartition): number {
  return a.topic === b.topic ? a.partition - b.partition : a.topic < b.topic ? -1 : 1
}

function fetchOneOffset(
  state: GroupState,
  selected: NamedPartition & { readonly assignedEpoch: number },
  member: Member | undefined,
  topics: TopicView,
  access: Access,
): wire.CommittedOffset {
  try {
    const denial = topicAuthorizationError(access, 'describe', selected, topics)
    if (denial !== undefined) throw denial
    const { topic, key, stored } = fetchOffset(state, selected, member, topics)
    return offsetResult(topic, key, stored)
  } catch (error) {
    const { topic, topicId, partition } = selected
    return { ...NO_OFFSET, topic, topicId: encodeTopicId(topicId), partition, error: toErrorDetail(TidemarkError.from(error)) }
  }
}

function offsetResult(topic: string, key: PartitionKey, stored: StoredOffset | undefined): wire.CommittedOffset {
  const { offset, leaderEpoch = -1, metadata = '', commitTimeMs = 0 } = stored ?? {}
  const topicId = encodeTopicId(topicIdOf(key))
  return {
    topic,
    topicId,
    partition: partitionOf(key),
    error: undefined,
    offset,
    leaderEpochPlusOne: leaderEpoch + 1,
    metadata,
    commitTimeMs,
  }
}

/** Throws `UNKNOWN_MEMBER_ID` if the member is not in the group. */
function memberOf({ group, members }: GroupState, memberId: string): Member {
  const member = members.get(memberId)
  if (member === undefined) throw unknownMember(group, memberId)
  return member
}

/**
 * Throws `STALE_MEMBER_EPOCH` if the request's epoch is not the member's. Either the member is out of date, or this coordinator has been
 * deposed and may lack the latest commits.
 */
function checkEpoch(member: Member, memberEpoch: number): void {
  if (member.epoch === memberEpoch) return
  throw new TidemarkError('STALE_MEMBER_EPOCH', `member ${member.memberId} is at epoch ${member.epoch}, not ${memberEpoch}`)
}

function summaryOf(live: LiveGroup, topics: TopicView, image: MetadataImage, isVisible: TopicFilter): GroupSummary {
  const { state, classic } = live
  const readers = readersOf(state, topics)
  const read = readers.flatMap((reader) => (reader.topics ?? []).map(({ name }) => name))
  const committed = liveOffsets(state, topics)
    .map(([key, stored]) => topics.byId(topicIdOf(key))?.name ?? stored.topic)
    .filter(isVisible)
  return {
    group: state.group,
    ...statusOf(live),
    memberCount: state.members.size + classic.members.size,
    offsetCount: committed.length,
    idleMemberCount:
      state.classic === undefined
        ? [...state.members.values()].filter(({ target }) => target.size === 0).length
        : readers.filter((reader) => reader.topics !== undefined && reader.held.length === 0).length,
    topics: [...new Set([...read.filter(isVisible), ...committed])].sort(),
    paused: groupConfigOf(image, state.group).paused,
  }
}

/** Returns the selected partitions that have a committed or pending offset, even if the topic was deleted. `offset` is the committed one. */
function selectedOffsets(
  state: GroupState,
  { topic, partitions }: wire.TopicSelection,
  topics: TopicView,
): { readonly key: PartitionKey; readonly offset: number | undefined }[] {
  const topicId = topics.byName(topic)?.topicId
  const pending = [...state.pending.values()].flatMap(({ offsets }) => [...offsets])
  return [...new Map<PartitionKey, Pick<StoredOffset, 'topic'>>([...state.offsets, ...pending])].flatMap(([key, stored]) => {
    const offset = state.offsets.get(key)?.offset
    const isOfTopic = topicId === undefined ? stored.topic === topic : topicIdOf(key) === topicId
    return isOfTopic && (partitions.length === 0 || partitions.includes(partitionOf(key))) ? [{ key, offset }] : []
  })
}
