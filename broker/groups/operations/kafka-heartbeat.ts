/** Heartbeats of Kafka consumers in groups that they may share with tidemark's own. They say, and are told, only what has changed. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { validateGroupId } from '../../../protocol/names.ts'
import type { Broker } from '../../broker.ts'
import { groupConfigOf } from '../group-config.ts'
import { completed, type KafkaHeartbeat } from '../kafka-heartbeat.ts'
import type { LiveGroup } from '../live-group.ts'
import {
  type AssignedPartitions,
  assignorOf,
  checkLength,
  checkMember,
  CLIENT_ID_LENGTH_MAX,
  decide,
  type HeartbeatRequest,
  ownedOf,
  shardFor,
  topicsOf,
} from './heartbeat.ts'
import type { RequestContext } from '../../access/request-context.ts'

/** Of the ids that Kafka's clients give themselves, and of what they say of the place where they run. */
const ID_LENGTH_MAX = 255

const ID_BYTES = 16

/** A member that waits for partitions of others asks again so soon, because nothing can be told it unasked. */
const AWAITING_INTERVAL_MS = 500

export interface KafkaHeartbeatRequest extends Omit<KafkaHeartbeat, 'memberId' | 'clientId' | 'assignor' | 'owned'> {
  readonly group: string
  /** Undefined: it has none yet, and is given one. */
  readonly memberId: string | undefined
  readonly assignor: string | undefined
  readonly owned: HeartbeatRequest['owned'] | undefined
}

export interface KafkaHeartbeatResult {
  readonly memberId: string
  readonly memberEpoch: number
  readonly heartbeatIntervalMs: number
  /** All partitions that the member is to have. Undefined: the same as before. */
  readonly assignment: readonly AssignedPartitions[] | undefined
}

export async function kafkaHeartbeat(
  context: RequestContext,
  broker: Broker,
  request: KafkaHeartbeatRequest,
): Promise<KafkaHeartbeatResult> {
  broker.checkServing()
  const { group, memberEpoch, intent } = request
  checkMember(context, request)
  if (group !== '') validateGroupId(group)
  const memberId = request.memberId ?? Buffer.from(broker.runtime.random.bytes(ID_BYTES)).toString('base64url')
  const said = saidIn(request, memberId, context.clientId)
  const shard = await shardFor(broker, group, said)
  return shard.change(group, (live) => {
    checkKind(live, said)
    const { consumerSessionTimeoutMs } = groupConfigOf(broker.view.image, group)
    const sessionTimeoutMs = consumerSessionTimeoutMs || broker.config.groups.sessionTimeoutMs
    const beat = completed(live.state, said, sessionTimeoutMs, live.sessions.possiblyOwned(memberId))
    // Most heartbeats omit the subscription. A member that has lost access to one of its topics must not keep its partitions.
    if (intent === 'stay') checkMember(context, { group, topics: beat.topics })
    const { records, answer } = decide(context, broker, live, beat)
    return {
      records,
      answer: () => {
        const { assignment, pendingCount, ...told } = answer()
        const member = live.state.members.get(memberId)
        if (member !== undefined) live.sessions.responded(member, said.owned)
        const hasNamesAndPattern = beat.topics.length > 0 && beat.topicPattern !== ''
        const sent = hasNamesAndPattern && memberEpoch === 0 ? namedTopicsFirst(assignment, beat.topics) : assignment
        const isAwaiting = pendingCount > 0 || sent.length < assignment.length
        // The epoch does not show whether a member has received the second part of its assignment, so such members always get all of it.
        const mayBeNew = told.memberEpoch !== memberEpoch || isWhole(said) || hasNamesAndPattern
        return {
          memberId,
          memberEpoch: told.memberEpoch,
          heartbeatIntervalMs: Math.min(told.heartbeatIntervalMs, isAwaiting ? AWAITING_INTERVAL_MS : Number.POSITIVE_INFINITY),
          assignment: intent === 'stay' && mayBeNew ? sent : undefined,
        }
      },
    }
  })
}

/**
 * The assignment in the join response of a member that subscribes both by name and by pattern. Kafka resolves patterns asynchronously, so
 * the client's first rebalance callback has only the named topics, and the matched ones follow in a second.
 */
function namedTopicsFirst(assignment: readonly AssignedPartitions[], names: readonly string[]): readonly AssignedPartitions[] {
  const named = assignment.filter(({ topic }) => names.includes(topic))
  return named.length > 0 ? named : assignment
}

/** Throws an error that says what is wrong with the request. */
function saidIn(request: KafkaHeartbeatRequest, memberId: string, clientId = ''): KafkaHeartbeat {
  const { memberEpoch, intent, instanceId, rackId, topics, topicPattern, assignor, rebalanceTimeoutMs, owned } = request
  const wrong = (problem: string): TidemarkError => new TidemarkError('INVALID_REQUEST', problem)
  for (const [field, id] of Object.entries({ GroupId: request.group, MemberId: memberId, InstanceId: instanceId, RackId: rackId })) {
    if (id === '') throw wrong(`${field} is empty`)
    checkLength(field, id ?? '', ID_LENGTH_MAX)
  }
  if (intent === 'leave-for-a-while' && instanceId === undefined) throw wrong('only a member with an InstanceId can leave for a while')
  if (memberEpoch === 0 && intent === 'stay') {
    if (rebalanceTimeoutMs === undefined) throw wrong('a member that joins says its RebalanceTimeoutMs')
    if (topics === undefined && topicPattern === undefined) throw wrong('a member that joins says what it subscribes to')
    if (owned?.length !== 0) throw wrong('a member that joins says that it has no TopicPartitions')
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

/** Throws `GROUP_ID_NOT_FOUND` when there is no group that the member can belong to, as Kafka does. */
function checkKind({ state, classic, isGone }: LiveGroup, { memberEpoch, intent }: KafkaHeartbeat): void {
  const { group } = state
  if (classic.members.size > 0)
    throw new TidemarkError('GROUP_ID_NOT_FOUND', `group ${group} has members that speak Kafka's classic protocol`)
  if (isGone && (memberEpoch !== 0 || intent !== 'stay')) throw new TidemarkError('GROUP_ID_NOT_FOUND', `no group named ${group}`)
}

/** It says everything: it may not have heard the last answer. */
function isWhole({ rebalanceTimeoutMs, topics, topicPattern, owned }: KafkaHeartbeat): boolean {
  return rebalanceTimeoutMs !== undefined && (topics ?? topicPattern) !== undefined && owned !== undefined
}
