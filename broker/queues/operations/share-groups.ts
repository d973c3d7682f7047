/** Members of share groups, whose consumers take records as jobs of a queue: their heartbeats, and the groups as tools see them. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { validateGroupId } from '../../../protocol/names.ts'
import { type TopicFilter, visibleTo } from '../../access/topic-visibility.ts'
import type { Broker } from '../../broker.ts'
import { describeQueues } from './describe-queues.ts'
import type { ShareGroup, ShareMember } from '../shares/share-groups.ts'
import { type AssignedPartitions, bundlesOf, checkMember, CLIENT_ID_LENGTH_MAX, topicsOf } from '../../groups/operations/heartbeat.ts'
import { GROUPS_PER_REQUEST_MAX } from '../../groups/operations/groups.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { checkCount, checkLength } from '../../limits/request-checks.ts'

/** Of the ids that Kafka's clients give themselves, and of what they say of the place where they run. */
const ID_LENGTH_MAX = 255

export interface ShareHeartbeatRequest {
  readonly group: string
  readonly memberId: string
  /** 0: the member joins. */
  readonly memberEpoch: number
  readonly isLeaving: boolean
  /** Undefined, as in the next: the same as before. */
  readonly rackId: string | undefined
  readonly topics: readonly string[] | undefined
}

export interface ShareHeartbeatResult {
  readonly memberEpoch: number
  readonly heartbeatIntervalMs: number
  /** All partitions that the member is to take records from. Undefined: the same as before. */
  readonly assignment: readonly AssignedPartitions[] | undefined
}

export async function shareHeartbeat(
  context: RequestContext,
  broker: Broker,
  request: ShareHeartbeatRequest,
): Promise<ShareHeartbeatResult> {
  broker.checkServing()
  const { group, memberId, memberEpoch, isLeaving, rackId, topics } = request
  checkMember(context, request)
  validateGroupId(group)
  for (const [field, id] of Object.entries({ MemberId: memberId, RackId: rackId })) {
    if (id === '') throw new TidemarkError('INVALID_REQUEST', `${field} is empty`)
    checkLength(field, id ?? '', ID_LENGTH_MAX)
  }
  if (memberEpoch === 0 && !isLeaving && topics === undefined)
    throw new TidemarkError('INVALID_REQUEST', 'a member that joins says what it subscribes to')
  // Who joins wants the partitions of topics that were made just now.
  if (memberEpoch === 0 && !isLeaving) await broker.catchUp.present()
  const shard = await broker.groups.shardOf(group)
  // A new coordinator reads its log first. What members are told is not in it.
  await shard.change(group, () => ({ records: [], answer: () => undefined }))
  // Most heartbeats omit the subscription, which has to be authorized all the same.
  if (!isLeaving && topics === undefined)
    checkMember(context, { group, topics: broker.shares.find(group, shard)?.members.get(memberId)?.topics })
  const said = { memberId, memberEpoch, isLeaving, rackId, topics: topics && topicsOf(topics) }
  const caller = { clientId: (context.clientId ?? '').slice(0, CLIENT_ID_LENGTH_MAX), peer: context.peer }
  const member = broker.shares.beat(group, shard, { ...said, ...caller }, broker.groups.topics)
  const isNew = member !== undefined && (member.epoch !== memberEpoch || topics !== undefined)
  return {
    memberEpoch: member?.epoch ?? memberEpoch,
    heartbeatIntervalMs: broker.config.groups.heartbeatIntervalMs,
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

/** One description per group, in order. A queue on which only tidemark's workers have worked is a group without members. */
export async function describeShareGroups(
  context: RequestContext,
  broker: Broker,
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
        if (found === undefined) await checkWorkedOn(context, broker, group)
        return { group, error: undefined, ...membersOf(broker, found, isVisible) }
      } catch (error) {
        return { group, error: TidemarkError.from(error), ...membersOf(broker, undefined, isVisible) }
      }
    }),
  )
}

/** Throws `GROUP_ID_NOT_FOUND` when the group has done nothing yet. */
async function checkWorkedOn(context: RequestContext, broker: Broker, group: string): Promise<void> {
  if ((await describeQueues(context, broker, { group, topic: '' })).length > 0) return
  throw new TidemarkError('GROUP_ID_NOT_FOUND', `no share group named ${JSON.stringify(group)}`)
}

function membersOf(
  broker: Broker,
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

function assignmentOf({ groups }: Broker, { assigned }: ShareMember): AssignedPartitions[] {
  return bundlesOf(
    [...assigned].map((key) => [key, 0]),
    groups.topics,
  )
}
