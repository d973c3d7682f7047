/** The heartbeat and describe operations of Kafka's share groups. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { validateGroupId } from '../../../protocol/naming/names.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { type TopicFilter, visibleTo } from '../../access/topic-visibility.ts'
import { type AssignedPartitions, bundlesOf } from '../../groups/assigned-partitions.ts'
import type { GroupCoordinator } from '../../groups/coordinator.ts'
import { GROUPS_PER_REQUEST_MAX } from '../../groups/operations/groups.ts'
import { authorizeMember } from '../../groups/operations/heartbeat.ts'
import { CLIENT_ID_LENGTH_MAX, topicsOf } from '../../groups/operations/heartbeat-request.ts'
import { checkCount, checkLength } from '../../limits/request-checks.ts'
import type { NodeServices } from '../../membership/services.ts'
import type { ShareGroup, ShareGroups, ShareMember } from '../shares/share-groups.ts'
import type { DescribeQueuesDeps } from './describe-queues.ts'
import { describeQueues } from './describe-queues.ts'

export type ShareGroupOperationDeps = DescribeQueuesDeps &
  Pick<NodeServices, 'stateMemory'> & { readonly groups: GroupCoordinator; readonly shares: ShareGroups }

/** Maximum length of a member id or rack id. */
const ID_LENGTH_MAX = 255

/** The heartbeat interval while the group's assignment is deferred. */
const AWAITING_INTERVAL_MS = 500

export interface ShareHeartbeatRequest {
  readonly group: string
  readonly memberId: string
  /** The member epoch, or 0 to join the group. */
  readonly memberEpoch: number
  readonly isLeaving: boolean
  /** For this field and the next, undefined means unchanged. */
  readonly rackId: string | undefined
  readonly topics: readonly string[] | undefined
}

export interface ShareHeartbeatResult {
  readonly memberEpoch: number
  readonly heartbeatIntervalMs: number
  /** The member's full assignment. Undefined if it is unchanged. */
  readonly assignment: readonly AssignedPartitions[] | undefined
}

export async function shareHeartbeat(
  context: RequestContext,
  broker: ShareGroupOperationDeps,
  request: ShareHeartbeatRequest,
): Promise<ShareHeartbeatResult> {
  broker.checkServing()
  const { group, memberId, memberEpoch, isLeaving, rackId, topics } = request
  authorizeMember(context, request)
  validateGroupId(group)
  for (const [field, id] of Object.entries({ MemberId: memberId, RackId: rackId })) {
    if (id === '') throw new TidemarkError('INVALID_REQUEST', `${field} is empty`)
    checkLength(field, id ?? '', ID_LENGTH_MAX)
  }
  if (memberEpoch === 0 && !isLeaving && topics === undefined)
    throw new TidemarkError('INVALID_REQUEST', 'a member that joins a share group must send its subscribed topics')
  // Update the metadata, so that a joining member is assigned topics that were just created.
  if (memberEpoch === 0 && !isLeaving) await broker.catchUp.sync()
  const shard = await broker.groups.shardOf(group)
  // Respond only if the coordinator has loaded its log. Nothing is written, because share group assignments are kept only in memory.
  await shard.committed(group)
  // Most heartbeats omit the topics, so authorize the member's stored subscription instead.
  if (!isLeaving && topics === undefined)
    authorizeMember(context, { group, topics: broker.shares.find(group, shard)?.members.get(memberId)?.topics })
  const heartbeat = { memberId, memberEpoch, isLeaving, rackId, topics: topics && topicsOf(topics) }
  const caller = { clientId: (context.clientId ?? '').slice(0, CLIENT_ID_LENGTH_MAX), peer: context.peer }
  const apply = async (): Promise<ShareMember | undefined> => {
    shard.checkActive()
    if (!isLeaving && topics !== undefined && broker.shares.find(group, shard)?.members.has(memberId) !== true)
      broker.stateMemory.checkNeeded(`add a member to group ${group}`)
    return broker.shares.heartbeat(group, shard, { ...heartbeat, ...caller }, broker.groups.topics)
  }
  const member = await (memberEpoch === 0 ? broker.groups.slices.run(apply) : apply())
  const isAwaiting = member?.assigned.size === 0 && broker.shares.find(group, shard)?.isAssignmentDeferred === true
  const isNew = member !== undefined && (member.epoch !== memberEpoch || topics !== undefined)
  return {
    memberEpoch: member?.epoch ?? memberEpoch,
    heartbeatIntervalMs: Math.min(broker.config.groups.heartbeatIntervalMs, isAwaiting ? AWAITING_INTERVAL_MS : Number.POSITIVE_INFINITY),
    assignment: isNew ? assignmentOf(broker, member) : undefined,
  }
}

export interface ShareMemberDescription extends Pick<ShareMember, 'memberId' | 'clientId' | 'peer' | 'rackId' | 'topics'> {
  readonly memberEpoch: number
  readonly assignment: readonly AssignedPartitions[]
}

export interface ShareGroupDescription {
  readonly group: string
  readonly error: TidemarkError | undefined
  readonly groupEpoch: number
  readonly members: readonly ShareMemberDescription[]
}

/**
 * Returns one description per share group, in request order. A queue that only native tidemark workers use appears as a share group without
 * members.
 */
export async function describeShareGroups(
  context: RequestContext,
  broker: ShareGroupOperationDeps,
  groups: readonly string[],
): Promise<ShareGroupDescription[]> {
  broker.checkServing()
  checkCount('groups', groups.length, GROUPS_PER_REQUEST_MAX)
  const isVisible = visibleTo(context.access)
  return Promise.all(
    groups.map(async (group) => {
      try {
        context.access.check('describe', 'group', group)
        validateGroupId(group)
        const shard = await broker.groups.shardOf(group)
        shard.checkActive()
        const found = broker.shares.find(group, shard)
        if (found === undefined) await checkHasQueue(context, broker, group)
        return { group, error: undefined, ...membersOf(broker, found, isVisible) }
      } catch (error) {
        return { group, error: TidemarkError.from(error), ...membersOf(broker, undefined, isVisible) }
      }
    }),
  )
}

/** Throws `GROUP_ID_NOT_FOUND` if the group has no queue. */
async function checkHasQueue(context: RequestContext, broker: ShareGroupOperationDeps, group: string): Promise<void> {
  if ((await describeQueues(context, broker, { group, topic: '' })).length > 0) return
  throw new TidemarkError('GROUP_ID_NOT_FOUND', `no share group named ${JSON.stringify(group)}`)
}

function membersOf(
  broker: ShareGroupOperationDeps,
  found: ShareGroup | undefined,
  isVisible: TopicFilter,
): Pick<ShareGroupDescription, 'groupEpoch' | 'members'> {
  const members = [...(found?.members.values() ?? [])].map((member) => {
    const { memberId, clientId, peer, rackId, topics, epoch } = member
    const assignment = assignmentOf(broker, member).filter(({ topic }) => isVisible(topic))
    return { memberId, clientId, peer, rackId, topics: topics.filter(isVisible), memberEpoch: epoch, assignment }
  })
  return { groupEpoch: found?.epoch ?? 0, members }
}

function assignmentOf({ groups }: ShareGroupOperationDeps, { assigned }: ShareMember): AssignedPartitions[] {
  return bundlesOf(
    [...assigned].map((key) => [key, 0]),
    groups.topics,
  )
}
