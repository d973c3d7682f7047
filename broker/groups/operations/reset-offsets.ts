/**
 * Sets a group to other places. The logs are asked first. Then everything is decided at once, against the group as it is at that moment, so
 * that the previous offset in a result is the one that was replaced.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import { validateGroupId } from '../../../protocol/names.ts'
import type { Broker } from '../../broker.ts'
import type { GroupState } from '../group-state.ts'
import type { LogPosition } from '../lag.ts'
import { resetOffsets as decideReset } from '../offsets.ts'
import { type PartitionKey, partitionKey, partitionOf, topicIdOf } from '../partition-keys.ts'
import { holdersOf } from '../readers.ts'
import { filteredTopics, type TopicView } from '../topic-view.ts'
import { partitionsOf } from './group-lag.ts'
import { checkKnown, fetchOffsets, PARTITIONS_PER_REQUEST_MAX, type TopicSelection } from './groups.ts'
import { checkRoom } from './heartbeat.ts'
import { askPositions } from '../../records/log-positions.ts'
import { checkCount, type OffsetTarget } from '../../records/operations/logs.ts'
import type { RequestContext } from '../../access/request-context.ts'

const ASK_TIMEOUT_MS = 5000

/** Where a group shall go on. */
export type ResetTarget =
  | { readonly kind: 'earliest' | 'latest' }
  /** The first record whose timestamp is this or later; the end where there is none. */
  | { readonly kind: 'timestamp'; readonly timestampMs: number }
  /** So many records forward from what is committed, or back when negative; from the log start where nothing is. */
  | { readonly kind: 'shift'; readonly by: number }
  | { readonly kind: 'offsets'; readonly partitions: readonly ExplicitOffset[] }
  /** What another group has committed. */
  | { readonly kind: 'group'; readonly group: string }

export interface ExplicitOffset {
  readonly topic: string
  readonly partition: number
  readonly offset: number
}

export interface ResetOffsetsRequest {
  readonly group: string
  /** Empty: all partitions that the group has offsets of or is assigned. Not looked at when the target names offsets. */
  readonly topics: readonly TopicSelection[]
  readonly target: ResetTarget
  /** Everything is worked out, and nothing changed. */
  readonly isDryRun: boolean
  /** Refused when the group was changed since. Undefined: the group as it is. */
  readonly asOfVersion: number | undefined
}

export interface ResetOffsetsResult {
  readonly topic: string
  /** Undefined: the partition does not exist. */
  readonly topicId: string | undefined
  readonly partition: number
  readonly error: TidemarkError | undefined
  /** What was committed before. */
  readonly previousOffset: number | undefined
  /** Where the group goes on. Undefined with an error. */
  readonly offset: number | undefined
  /** The target lay outside the log, and the offset is the log's start or end instead. */
  readonly isClamped: boolean
  /** The member that held the partition, and is fenced. */
  readonly memberId: string | undefined
}

/** A partition to reset. */
interface Place {
  readonly topic: string
  readonly key: PartitionKey
  /** Named by the request, or committed by another group. Undefined: it follows from the log. */
  readonly explicit: number | undefined
}

/** A partition that can be reset, or the result that says why it cannot. */
type Selected = Place | ResetOffsetsResult

/** One result per partition, by topic and partition. */
export async function resetOffsets(context: RequestContext, broker: Broker, request: ResetOffsetsRequest): Promise<ResetOffsetsResult[]> {
  broker.checkServing()
  const { group, target } = request
  context.access.check('read', 'group', group)
  validateGroupId(group)
  // With stale metadata, a reset of whole topics would skip their newest partitions.
  await broker.catchUp.requirePresent()
  const shard = await broker.groups.shardOf(group)
  shard.checkActive()
  const selected = (await select(context, broker, request, shard.entities.get(group)?.state)).map((one) => {
    const refusal = context.access.refusal('read', 'topic', one.topic)
    return refusal === undefined ? one : refuse(one.topic, 'key' in one ? partitionOf(one.key) : one.partition, refusal)
  })
  const places = selected.filter((one): one is Place => 'key' in one)
  const positions = await askPositions(
    broker,
    places.map(({ topic, key }) => ({ topic, partition: partitionOf(key), target: lookupFor(target) })),
  )
  return shard.change(group, (live) => {
    live.checkUnchanged(request.asOfVersion)
    const { state } = live
    if (state.epoch === 0) checkRoom(broker)
    live.checkMayReset()
    const owners = holdersOf(state, broker.groups.topics)
    const results = places.map((place, index) => resultOf(place, positions[index], target, state, owners))
    const offsets = new Map(
      places.flatMap(({ topic, key }, index) => {
        const offset = results[index]?.offset
        return offset === undefined ? [] : [[key, { topic, offset }] as const]
      }),
    )
    const now = { nowMs: broker.time.atMost(), topics: broker.groups.topics }
    const refused = selected.filter((one): one is ResetOffsetsResult => !('key' in one))
    return {
      records: request.isDryRun ? [] : decideReset(state, offsets, now),
      answer: () => [...results, ...refused].sort(byPlace),
    }
  })
}

async function select(
  context: RequestContext,
  broker: Broker,
  { group, topics: selection, target }: ResetOffsetsRequest,
  state: GroupState | undefined,
): Promise<Selected[]> {
  // Topics that the caller may neither read nor describe are treated as absent, so that the results reveal nothing about them.
  const { access } = context
  const topics = filteredTopics(
    broker.groups.topics,
    (topic) => access.allows('read', 'topic', topic) || access.allows('describe', 'topic', topic),
  )
  if (target.kind === 'offsets') {
    checkCount('partitions', target.partitions.length, PARTITIONS_PER_REQUEST_MAX)
    const selected = target.partitions.map(({ topic, partition, offset }) => placeOf(topics, topic, partition, offset))
    checkOnce(selected)
    return selected
  }
  const selected = selection.length > 0 ? selectNamed(topics, selection) : selectKnown(topics, state, group)
  checkOnce(selected)
  if (target.kind !== 'group') return selected
  const offsets = await offsetsOfOther(context, broker, target.group)
  return selected.map((one) => {
    if (!('key' in one)) return one
    const explicit = offsets.get(one.key)
    if (explicit !== undefined) return { ...one, explicit }
    const partition = partitionOf(one.key)
    const detail = `group ${target.group} has committed no offset of ${one.topic}-${partition}`
    return refuse(one.topic, partition, new TidemarkError('OFFSET_OUT_OF_RANGE', detail))
  })
}

function selectNamed(topics: TopicView, selection: readonly TopicSelection[]): Selected[] {
  return selection.flatMap(({ topic, partitions }) => {
    const count = topics.byName(topic)?.partitionCount ?? 1
    const numbers = partitions.length > 0 ? partitions : Array.from({ length: count }, (_, number) => number)
    return numbers.map((partition) => placeOf(topics, topic, partition, undefined))
  })
}

/** Partitions of topics that still exist. Throws `GROUP_ID_NOT_FOUND`. */
function selectKnown(topics: TopicView, state: GroupState | undefined, group: string): Selected[] {
  checkKnown(state, group)
  return partitionsOf(state, topics).flatMap((key) => {
    const topic = topics.byId(topicIdOf(key))?.name
    return topic === undefined ? [] : [{ topic, key, explicit: undefined }]
  })
}

function placeOf(topics: TopicView, topic: string, partition: number, explicit: number | undefined): Selected {
  const known = topics.byName(topic)
  if (known === undefined) return refuse(topic, partition, new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(topic)}`))
  if (partition < 0 || partition >= known.partitionCount)
    return refuse(
      topic,
      partition,
      new TidemarkError('UNKNOWN_PARTITION', `topic ${topic} has ${known.partitionCount} partitions, there is no ${partition}`),
    )
  return { topic, key: partitionKey(known.topicId, partition), explicit }
}

function checkOnce(selected: readonly Selected[]): void {
  const keys = selected.flatMap((one) => ('key' in one ? [one.key] : []))
  if (new Set(keys).size < keys.length) throw new TidemarkError('INVALID_REQUEST', 'a partition is named twice in one request')
}

/** What another group has committed, whichever node coordinates it. */
async function offsetsOfOther(context: RequestContext, broker: Broker, group: string): Promise<ReadonlyMap<PartitionKey, number>> {
  const { topic } = broker.groups
  const coordinator = { topic: topic.name, partition: topic.partitionOf(group)?.number ?? 0 }
  const request = { group, partitions: [], memberId: undefined }
  const { partitions } = await broker.router.toLeader(context, coordinator, {
    kind: 'read',
    permissions: [['describe', 'group', group]],
    timeoutMs: ASK_TIMEOUT_MS,
    local: () => fetchOffsets(context, broker, request),
    remote: (node) => node.fetchOffsets(request),
  })
  return new Map(
    partitions.flatMap(({ topicId, partition, committed }) =>
      topicId === undefined || committed === undefined ? [] : [[partitionKey(topicId, partition), committed.offset] as const],
    ),
  )
}

function lookupFor(target: ResetTarget): OffsetTarget {
  return target.kind === 'timestamp' ? target : { kind: 'latest' }
}

function resultOf(
  { topic, key, explicit }: Place,
  position: LogPosition | TidemarkError | undefined,
  target: ResetTarget,
  state: GroupState,
  owners: ReadonlyMap<PartitionKey, string>,
): ResetOffsetsResult {
  const previousOffset = state.offsets.get(key)?.offset
  const place = { topic, topicId: topicIdOf(key), partition: partitionOf(key), previousOffset, memberId: owners.get(key) }
  if (position === undefined || TidemarkError.is(position))
    return { ...place, error: position ?? new TidemarkError('INTERNAL', 'nobody was asked'), offset: undefined, isClamped: false }
  const wanted = explicit ?? offsetWanted(target, position, previousOffset)
  const offset = Math.min(Math.max(wanted, position.logStartOffset), position.highWatermark)
  return { ...place, error: undefined, offset, isClamped: offset !== wanted }
}

function offsetWanted(target: ResetTarget, { logStartOffset, highWatermark, found }: LogPosition, previous: number | undefined): number {
  switch (target.kind) {
    case 'earliest':
      return logStartOffset
    case 'latest':
      return highWatermark
    case 'timestamp':
      return found?.offset ?? highWatermark
    case 'shift':
      return (previous ?? logStartOffset) + target.by
    case 'offsets':
    case 'group':
      throw new TidemarkError('INTERNAL', 'the offset was named')
  }
}

function refuse(topic: string, partition: number, error: TidemarkError): ResetOffsetsResult {
  return {
    topic,
    topicId: undefined,
    partition,
    error,
    previousOffset: undefined,
    offset: undefined,
    isClamped: false,
    memberId: undefined,
  }
}

function byPlace(a: ResetOffsetsResult, b: ResetOffsetsResult): number {
  return a.topic === b.topic ? a.partition - b.partition : a.topic < b.topic ? -1 : 1
}
