/**
 * Kafka's ConsumerGroupHeartbeat (KIP-848). Requests and responses carry only the fields that changed. These members can share a group with
 * native members.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { AssignedPartitions, HeartbeatResponse } from '../../../protocol/gen/tidemark/v1/groups.ts'
import { validateGroupId } from '../../../protocol/naming/names.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { checkLength } from '../../limits/request-checks.ts'
import { groupConfigOf } from '../group-config.ts'
import { completeHeartbeat, type KafkaHeartbeat } from '../kafka-heartbeat.ts'
import type { LiveGroup } from '../live-group.ts'
import type { Heartbeat } from '../member-changes.ts'
import { applyHeartbeat, authorizeMember, changeMember, type HeartbeatDeps, prepareHeartbeat } from './heartbeat.ts'
import { assignorOf, CLIENT_ID_LENGTH_MAX, type OwnedPartitions, ownedOf, topicsOf } from './heartbeat-request.ts'

/** The maximum length of the group, member, instance and rack ids. */
const ID_LENGTH_MAX = 255

const ID_BYTES = 16

/** The heartbeat interval of a member that is waiting for partitions. It is short because Kafka heartbeats are not long polls. */
const AWAITING_INTERVAL_MS = 500

export interface KafkaHeartbeatRequest extends Omit<KafkaHeartbeat, 'memberId' | 'clientId' | 'assignor' | 'owned'> {
  readonly group: string
  /** The member id. If undefined, the coordinator generates one. */
  readonly memberId: string | undefined
  readonly assignor: string | undefined
  readonly owned: OwnedPartitions | undefined
}

export interface KafkaHeartbeatResult {
  readonly memberId: string
  readonly memberEpoch: number
  readonly heartbeatIntervalMs: number
  /** The member's complete assignment. Undefined if it is unchanged. */
  readonly assignment: readonly AssignedPartitions[] | undefined
}

export async function kafkaHeartbeat(
  context: RequestContext,
  broker: HeartbeatDeps,
  request: KafkaHeartbeatRequest,
): Promise<KafkaHeartbeatResult> {
  broker.checkServing()
  const { group, intent } = request
  authorizeMember(context, request)
  if (group !== '') validateGroupId(group)
  const memberId = request.memberId ?? Buffer.from(broker.runtime.random.bytes(ID_BYTES)).toString('base64url')
  const partial = parseRequest(request, memberId, context.clientId)
  const shard = await prepareHeartbeat(broker, group, partial)
  return changeMember(broker, shard, request, (live) => {
    checkGroupType(live, partial)
    const { consumerSessionTimeoutMs } = groupConfigOf(broker.view.image, group)
    const sessionTimeoutMs = consumerSessionTimeoutMs || broker.config.groups.sessionTimeoutMs
    const beat = completeHeartbeat(live.state, partial, sessionTimeoutMs, live.sessions.possiblyOwned(memberId))
    // Authorize the stored subscription too, because most heartbeats omit the topics. A member that has lost access to one of its topics
    // must not keep its partitions.
    if (intent === 'stay') authorizeMember(context, { group, topics: beat.topics })
    const { records, respond, refresh } = applyHeartbeat(context, broker, live, beat)
    return {
      records,
      respond: () => kafkaResponse(live, partial, beat, respond()),
      refresh: (current) => kafkaResponse(current, partial, beat, refresh(current)),
    }
  })
}

function kafkaResponse(live: LiveGroup, partial: KafkaHeartbeat, beat: Heartbeat, response: HeartbeatResponse): KafkaHeartbeatResult {
  const { memberId, memberEpoch, intent } = partial
  const { assignment, pendingPartitions } = response
  const member = live.state.members.get(memberId)
  if (member !== undefined) live.sessions.recordResponse(member, partial.owned)
  const hasNamesAndPattern = beat.topics.length > 0 && beat.topicPattern !== ''
  const sent = hasNamesAndPattern && memberEpoch === 0 ? namedTopicsFirst(assignment, beat.topics) : assignment
  const isAwaiting = pendingPartitions > 0 || sent.length < assignment.length
  // A member that subscribes both by name and by pattern receives its first assignment in two parts (see `namedTopicsFirst`). Its
  // epoch does not show whether the second part has arrived, so the assignment is sent to it in every response.
  const mayBeNew = response.memberEpoch !== memberEpoch || isFullRequest(partial) || hasNamesAndPattern
  return {
    memberId,
    memberEpoch: response.memberEpoch,
    heartbeatIntervalMs: Math.min(response.heartbeatIntervalMs, isAwaiting ? AWAITING_INTERVAL_MS : Number.POSITIVE_INFINITY),
    assignment: intent === 'stay' && mayBeNew ? sent : undefined,
  }
}

/**
 * Returns the assignment for the join response of a member that subscribes both by name and by pattern: only the named topics, if any are
 * assigned. This imitates Kafka, which resolves patterns asynchronously. The client's first rebalance callback has the named topics, and a
 * second callback adds the topics that match the pattern.
 */
function namedTopicsFirst(assignment: readonly AssignedPartitions[], names: readonly string[]): readonly AssignedPartitions[] {
  const named = assignment.filter(({ topic }) => names.includes(topic))
  return named.length > 0 ? named : assignment
}

/** Validates the request. Throws an error that names the invalid field. */
function parseRequest(request: KafkaHeartbeatRequest, memberId: string, clientId = ''): KafkaHeartbeat {
  const { memberEpoch, intent, instanceId, rackId, topics, topicPattern, assignor, rebalanceTimeoutMs, owned } = request
  const invalid = (problem: string): TidemarkError => new TidemarkError('INVALID_REQUEST', problem)
  for (const [field, id] of Object.entries({ GroupId: request.group, MemberId: memberId, InstanceId: instanceId, RackId: rackId })) {
    if (id === '') throw invalid(`${field} is empty`)
    checkLength(field, id ?? '', ID_LENGTH_MAX)
  }
  if (intent === 'leave-for-a-while' && instanceId === undefined) throw invalid('leaving temporarily requires an InstanceId')
  if (memberEpoch === 0 && intent === 'stay') {
    if (rebalanceTimeoutMs === undefined) throw invalid('a joining member must set RebalanceTimeoutMs')
    if (topics === undefined && topicPattern === undefined)
      throw invalid('a joining member must set SubscribedTopicNames or SubscribedTopicRegex')
    if (owned?.length !== 0) throw invalid('a joining member must send an empty TopicPartitions')
  }
  return {
    memberId,
    memberEpoch,
    intent,
    clientId: clientId.slice(0, CLIENT_ID_LENGTH_MAX),
    instanceId,
    rackId,
    topics: topics && topicsOf(topics),
    topicPattern,
    assignor: assignor === undefined ? undefined : assignorOf(assignor),
    rebalanceTimeoutMs,
    owned: owned && ownedOf(memberId, owned),
  }
}

/** As in Kafka, throws `GROUP_ID_NOT_FOUND` for a classic group, and for a missing group unless the member is joining. */
function checkGroupType({ state, classic, isGone }: LiveGroup, { memberEpoch, intent }: KafkaHeartbeat): void {
  const { group } = state
  if (classic.members.size > 0)
    throw new TidemarkError('GROUP_ID_NOT_FOUND', `group ${group} has members that use Kafka's classic protocol`)
  if (isGone && (memberEpoch !== 0 || intent !== 'stay')) throw new TidemarkError('GROUP_ID_NOT_FOUND', `no group named ${group}`)
}

/** Whether the heartbeat has all its fields set. A client sends such a heartbeat when it may have missed the last response. */
function isFullRequest({ rebalanceTimeoutMs, topics, topicPattern, owned }: KafkaHeartbeat): boolean {
  return rebalanceTimeoutMs !== undefined && (topics ?? topicPattern) !== undefined && owned !== undefined
}
