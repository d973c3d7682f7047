/** Validates a heartbeat request and fills in the node's defaults. The field parsers are shared with Kafka's heartbeats. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { HeartbeatIntent, type HeartbeatRequest } from '../../../protocol/gen/tidemark/v1/groups.ts'
import { TOPIC_NAME_MAX_LENGTH } from '../../../protocol/naming/names.ts'
import type { GroupSettings } from '../../config/node-config.ts'
import { checkLength } from '../../limits/request-checks.ts'
import { ASSIGNOR_NAMES, type AssignorName } from '../assignor.ts'
import type { Heartbeat } from '../member-changes.ts'
import { decodeTopicId, type PartitionKey, partitionKey } from '../partition-keys.ts'

export const MEMBER_ID_LENGTH_MAX = 64
export const CLIENT_ID_LENGTH_MAX = 255
const TOPICS_MAX = 1000
/** The maximum number of owned partitions in one heartbeat: the partition count of the largest supported cluster. */
const OWNED_MAX = 100_000

const INTENTS: Readonly<Record<number, Heartbeat['intent']>> = {
  [HeartbeatIntent.STAY]: 'stay',
  [HeartbeatIntent.LEAVE]: 'leave',
  [HeartbeatIntent.LEAVE_FOR_A_WHILE]: 'leave-for-a-while',
}

/** The partitions that a member currently owns. */
export type OwnedPartitions = readonly { readonly topicId: string; readonly partitions: readonly number[] }[]

/** Validates a heartbeat request and applies the node's defaults. Throws an error that names the invalid field. */
export function parseHeartbeat(request: HeartbeatRequest, settings: GroupSettings): Heartbeat {
  const { memberId, memberEpoch, instanceId, clientId, topicPattern } = request
  const intent = INTENTS[request.intent]
  if (intent === undefined) throw new TidemarkError('INVALID_REQUEST', `unknown intent ${request.intent}`)
  const owned = request.owned.map(({ topicId, partitions }) => ({ topicId: decodeTopicId(topicId), partitions }))
  if (memberId === '') throw new TidemarkError('INVALID_REQUEST', 'member_id is empty')
  checkLength('member_id', memberId, MEMBER_ID_LENGTH_MAX)
  checkLength('instance_id', instanceId, MEMBER_ID_LENGTH_MAX)
  checkLength('client_id', clientId, CLIENT_ID_LENGTH_MAX)
  if (intent === 'stay' && request.topics.length === 0 && topicPattern === '')
    throw new TidemarkError('INVALID_REQUEST', `member ${memberId} must subscribe to at least one topic or pattern`)
  const { sessionTimeoutMinMs, sessionTimeoutMaxMs, rebalanceTimeoutMaxMs } = settings
  return {
    memberId,
    memberEpoch,
    intent,
    instanceId,
    clientId,
    topics: topicsOf(request.topics),
    topicPattern,
    assignor: assignorOf(request.assignor || 'uniform'),
    sessionTimeoutMs: checkedTimeout(
      'session_timeout_ms',
      request.sessionTimeoutMs || settings.sessionTimeoutMs,
      sessionTimeoutMinMs,
      sessionTimeoutMaxMs,
    ),
    rebalanceTimeoutMs: checkedTimeout(
      'rebalance_timeout_ms',
      request.rebalanceTimeoutMs || settings.rebalanceTimeoutMs,
      1,
      rebalanceTimeoutMaxMs,
    ),
    kafka: false,
    rackId: '',
    owned: ownedOf(memberId, owned),
    filterHash: request.filterHash,
  }
}

/** Validates subscribed topic names, and returns them sorted and without duplicates. */
export function topicsOf(names: readonly string[]): string[] {
  if (names.length > TOPICS_MAX)
    throw new TidemarkError('LIMIT_EXCEEDED', `${names.length} topics in one subscription, at most ${TOPICS_MAX} are allowed`)
  for (const name of names) checkLength('a topic name', name, TOPIC_NAME_MAX_LENGTH)
  return [...new Set(names)].sort()
}

export function ownedOf(memberId: string, owned: OwnedPartitions): ReadonlySet<PartitionKey> {
  const count = owned.reduce((sum, { partitions }) => sum + partitions.length, 0)
  if (count > OWNED_MAX)
    throw new TidemarkError('LIMIT_EXCEEDED', `member ${memberId} reported ${count} partitions, at most ${OWNED_MAX} are allowed`)
  return new Set(owned.flatMap(({ topicId, partitions }) => partitions.map((partition) => partitionKey(topicId, partition))))
}

export function assignorOf(text: string): AssignorName {
  const name = ASSIGNOR_NAMES.find((known) => known === text)
  if (name === undefined)
    throw new TidemarkError(
      'UNSUPPORTED_ASSIGNOR',
      `unknown assignor ${JSON.stringify(text.slice(0, 80))}, expected one of ${ASSIGNOR_NAMES.join(', ')}`,
    )
  return name
}

function checkedTimeout(field: string, value: number, min: number, max: number): number {
  if (value < min || value > max)
    throw new TidemarkError('INVALID_SESSION_TIMEOUT', `${field} is ${value}, this node allows ${min} to ${max}`)
  return value
}
