/**
 * Heartbeats of group members. Checks the request and has the group decide. Answers at once, or when there is something new for the member.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import { TOPIC_NAME_MAX_LENGTH, validateGroupId } from '../../../protocol/names.ts'
import { hostOf } from '../../access/access.ts'
import type { Broker } from '../../broker.ts'
import { ASSIGNOR_NAMES, type AssignorName } from '../assignor.ts'
import type { Decision } from '../../coordinator/shard.ts'
import type { GroupShard } from '../coordinator.ts'
import { type GroupRecord, type Member, pendingOf } from '../group-state.ts'
import type { LiveGroup } from '../live-group.ts'
import { type Heartbeat, unknownMember } from '../member-changes.ts'
import { type PartitionKey, partitionKey, partitionOf, topicIdOf } from '../partition-keys.ts'
import type { GroupSettings } from '../../config/config.ts'
import { groupConfigOf } from '../group-config.ts'
import type { TopicView } from '../topic-view.ts'
import type { RequestContext } from '../../access/request-context.ts'

export const MEMBER_ID_LENGTH_MAX = 64
export const CLIENT_ID_LENGTH_MAX = 255
const TOPICS_MAX = 1000
/** How many partitions a member may say that it has: as many as the largest cluster has. */
const OWNED_MAX = 100_000

/** A session is long enough for at least this many heartbeats. */
const BEATS_PER_SESSION = 4

export interface HeartbeatRequest {
  readonly group: string
  readonly memberId: string
  /** 0: the member joins. */
  readonly memberEpoch: number
  readonly intent: Heartbeat['intent']
  /** Undefined: not a static member. */
  readonly instanceId: string | undefined
  readonly clientId: string | undefined
  readonly topics: readonly string[]
  readonly topicPattern: string | undefined
  /** Undefined: uniform. */
  readonly assignor: string | undefined
  /** Undefined: the setting of the node. */
  readonly sessionTimeoutMs: number | undefined
  readonly rebalanceTimeoutMs: number | undefined
  /** The partitions that the member has now. */
  readonly owned: readonly { readonly topicId: string; readonly partitions: readonly number[] }[]
  /** How long the heartbeat may be parked until something changes for the member. 0: it is answered at once. */
  readonly maxWaitMs: number
  /** Whether the member believes that the group is paused. Undefined: it does not heed that. */
  readonly knowsPaused: boolean | undefined
}

/** Partitions of one topic that a member was given at the same moment. */
export interface AssignedPartitions {
  readonly topic: string
  readonly topicId: string
  readonly assignedEpoch: number
  readonly partitions: readonly number[]
}

export interface HeartbeatResult {
  readonly memberEpoch: number
  /** The member sends its next heartbeat this long after the answer, or earlier. */
  readonly heartbeatIntervalMs: number
  readonly sessionTimeoutMs: number
  readonly rebalanceTimeoutMs: number
  /** All partitions that the member is to have. */
  readonly assignment: readonly AssignedPartitions[]
  /** No partition is meant for the member. */
  readonly isIdle: boolean
  /** How many partitions are meant for the member, and still with other members. */
  readonly pendingCount: number
  readonly unknownTopics: readonly string[]
  /** The member begins no more records for now. */
  readonly isPaused: boolean
}

export async function heartbeat(context: RequestContext, broker: Broker, request: HeartbeatRequest): Promise<HeartbeatResult> {
  broker.checkServing()
  checkMember(context, request)
  validateGroupId(request.group)
  const { runtime, config } = broker
  const beat = heartbeatOf(request, config.groups)
  const shard = await shardFor(broker, request.group, beat)
  const answer = await shard.change(request.group, (group) => decide(context, broker, group, beat))
  const waitMs = Math.min(request.maxWaitMs, answer.heartbeatIntervalMs)
  const hasNews = answer.memberEpoch !== beat.memberEpoch || answer.isPaused !== (request.knowsPaused ?? answer.isPaused)
  if (beat.intent !== 'stay' || hasNews || waitMs === 0) return answer
  await shard.entities.get(request.group)?.park(beat.memberId, beat.memberEpoch, { signal: context.signal, waitMs, timers: runtime.timers })
  return shard.change(request.group, (group) => ({
    records: [],
    answer: () => answerTo(group, beat, group.state.members.get(beat.memberId), broker),
  }))
}

/** A member needs rights to its group, and to the topics it names. A pattern matches only topics that it may consume. */
export function checkMember(
  { access }: RequestContext,
  { group, topics = [] }: { readonly group: string; readonly topics?: readonly string[] | undefined },
): void {
  access.check('read', 'group', group)
  for (const topic of topics) access.check('describe', 'topic', topic)
}

/** The shard of the group, once all is known that is needed to decide about the heartbeat. Throws `INVALID_REGULAR_EXPRESSION`. */
export async function shardFor(
  { groups, catchUp }: Broker,
  group: string,
  { memberEpoch, intent, topicPattern = '' }: Pick<Heartbeat, 'memberEpoch' | 'intent'> & { readonly topicPattern: string | undefined },
): Promise<GroupShard> {
  if (topicPattern !== '') {
    await groups.patterns.load()
    groups.patterns.check(topicPattern)
  }
  // A partition that is new to a group is read from its start. So the node must know all partitions when a member joins. Otherwise an older
  // one would later seem new.
  if (memberEpoch === 0 && intent === 'stay') await catchUp.present()
  return groups.shardOf(group)
}

export function decide(context: RequestContext, broker: Broker, group: LiveGroup, beat: Heartbeat): Decision<GroupRecord, HeartbeatResult> {
  const { groups, runtime, time, config } = broker
  const hasIdentity = beat.topicPattern !== '' && broker.guard !== undefined
  const identified = hasIdentity ? { ...beat, principal: context.access.principal, host: hostOf(context.peer) } : beat
  const { records, answer } = group.beat(identified, {
    nowMs: time.atMost(),
    monotonicMs: runtime.clock.monotonic(),
    topics: groups.topics,
    membersMax: config.limits.groupMembersMax,
    peer: context.peer,
  })
  if (records.length > 0 && group.state.epoch === 0) checkRoom(broker)
  return { records, answer: () => answerTo(group, beat, answer(), broker) }
}

/** Throws an error that says what is wrong with the request. */
function heartbeatOf(request: HeartbeatRequest, settings: GroupSettings): Heartbeat {
  const { memberId, memberEpoch, intent, instanceId = '', clientId = '', topicPattern = '' } = request
  if (memberId === '') throw new TidemarkError('INVALID_REQUEST', 'a member needs an id')
  checkLength('member_id', memberId, MEMBER_ID_LENGTH_MAX)
  checkLength('instance_id', instanceId, MEMBER_ID_LENGTH_MAX)
  checkLength('client_id', clientId, CLIENT_ID_LENGTH_MAX)
  if (intent === 'stay' && request.topics.length === 0 && topicPattern === '')
    throw new TidemarkError('INVALID_REQUEST', `member ${memberId} subscribes to nothing`)
  const { sessionTimeoutMinMs, sessionTimeoutMaxMs, rebalanceTimeoutMaxMs } = settings
  return {
    memberId,
    memberEpoch,
    intent,
    instanceId,
    clientId,
    topics: topicsOf(request.topics),
    topicPattern,
    assignor: assignorOf(request.assignor),
    sessionTimeoutMs: within(
      'session_timeout_ms',
      request.sessionTimeoutMs ?? settings.sessionTimeoutMs,
      sessionTimeoutMinMs,
      sessionTimeoutMaxMs,
    ),
    rebalanceTimeoutMs: within('rebalance_timeout_ms', request.rebalanceTimeoutMs ?? settings.rebalanceTimeoutMs, 1, rebalanceTimeoutMaxMs),
    kafka: false,
    rackId: '',
    owned: ownedOf(memberId, request.owned),
  }
}

/** In order, each once. */
export function topicsOf(names: readonly string[]): string[] {
  if (names.length > TOPICS_MAX)
    throw new TidemarkError('LIMIT_EXCEEDED', `${names.length} topics in one subscription, at most ${TOPICS_MAX} are allowed`)
  for (const name of names) checkLength('a topic name', name, TOPIC_NAME_MAX_LENGTH)
  return [...new Set(names)].sort()
}

export function ownedOf(memberId: string, owned: HeartbeatRequest['owned']): ReadonlySet<PartitionKey> {
  const count = owned.reduce((sum, { partitions }) => sum + partitions.length, 0)
  if (count > OWNED_MAX)
    throw new TidemarkError('LIMIT_EXCEEDED', `member ${memberId} holds ${count} partitions, at most ${OWNED_MAX} are allowed`)
  return new Set(owned.flatMap(({ topicId, partitions }) => partitions.map((partition) => partitionKey(topicId, partition))))
}

export function assignorOf(text = 'uniform'): AssignorName {
  const name = ASSIGNOR_NAMES.find((known) => known === text)
  if (name === undefined)
    throw new TidemarkError('UNSUPPORTED_ASSIGNOR', `assignor ${JSON.stringify(text.slice(0, 80))}, known are ${ASSIGNOR_NAMES.join(', ')}`)
  return name
}

function within(field: string, value: number, min: number, max: number): number {
  if (value < min || value > max)
    throw new TidemarkError('INVALID_SESSION_TIMEOUT', `${field} is ${value}, this node allows ${min} to ${max}`)
  return value
}

export function checkLength(field: string, text: string, max: number): void {
  if (text.length > max) throw new TidemarkError('INVALID_REQUEST', `${field} has ${text.length} characters, at most ${max} are allowed`)
}

/** Throws when the node already coordinates as many groups as it may. */
export function checkRoom({ groups, config }: Broker): void {
  const count = groups.shards().reduce((sum, shard) => sum + shard.entities.size, 0)
  if (count >= config.limits.groupsMax)
    throw new TidemarkError('LIMIT_EXCEEDED', `this node coordinates ${count} groups, at most ${config.limits.groupsMax} are allowed`)
}

function answerTo({ state }: LiveGroup, beat: Heartbeat, member: Member | undefined, { config, groups, view }: Broker): HeartbeatResult {
  if (beat.intent !== 'stay') return answer(state.epoch, beat, config.groups)
  if (member === undefined) throw unknownMember(state.group, beat.memberId)
  const { topics } = groups
  const { paused, consumerHeartbeatIntervalMs } = groupConfigOf(view.image, state.group)
  const heartbeatIntervalMs = (member.kafka && consumerHeartbeatIntervalMs) || config.groups.heartbeatIntervalMs
  return {
    ...answer(member.epoch, member, { heartbeatIntervalMs }),
    assignment: assignmentOf(member, topics),
    isIdle: member.target.size === 0,
    pendingCount: pendingOf(member).length,
    unknownTopics: member.topics.filter((name) => topics.byName(name) === undefined),
    isPaused: paused,
  }
}

function answer(
  memberEpoch: number,
  { sessionTimeoutMs, rebalanceTimeoutMs }: Pick<Member, 'sessionTimeoutMs' | 'rebalanceTimeoutMs'>,
  { heartbeatIntervalMs }: Pick<GroupSettings, 'heartbeatIntervalMs'>,
): HeartbeatResult {
  return {
    memberEpoch,
    heartbeatIntervalMs: Math.max(1, Math.min(heartbeatIntervalMs, Math.floor(sessionTimeoutMs / BEATS_PER_SESSION))),
    sessionTimeoutMs,
    assignment: [],
    isIdle: false,
    pendingCount: 0,
    unknownTopics: [],
    isPaused: false,
    rebalanceTimeoutMs,
  }
}

/**
 * What the member holds and keeps, or with `isRevoking` what it was told to let go of: by topic and epoch, without topics that are gone.
 */
export function assignmentOf({ held }: Member, topics: TopicView, isRevoking = false): AssignedPartitions[] {
  return bundlesOf(
    [...held].flatMap(([key, { assigned, revoked }]) => ((revoked !== 0) === isRevoking ? [[key, assigned] as const] : [])),
    topics,
  )
}

/** `partitions`: with the epoch since when each was assigned. */
export function bundlesOf(partitions: Iterable<readonly [PartitionKey, number]>, topics: TopicView): AssignedPartitions[] {
  const bundles = new Map<string, AssignedPartitions & { readonly partitions: number[] }>()
  for (const [key, assigned] of partitions) {
    const topic = topics.byId(topicIdOf(key))
    if (topic === undefined) continue
    const { name, topicId } = topic
    const bundle = bundles.get(`${topicId} ${assigned}`) ?? { topic: name, topicId, assignedEpoch: assigned, partitions: [] }
    bundle.partitions.push(partitionOf(key))
    bundles.set(`${topicId} ${assigned}`, bundle)
  }
  const all = [...bundles.values()]
  for (const { partitions } of all) partitions.sort((a, b) => a - b)
  return all
}
