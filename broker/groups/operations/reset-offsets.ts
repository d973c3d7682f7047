/**
 * Resets the committed offsets of a group. Log offsets are requested from the partition leaders first. The reset is then computed and
 * written in one step against the current group state, so each result's previous offset is the one that was replaced.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type {
  ResetOffsetsRequest,
  ResetOffsetsResponse,
  ResetPartitionResult,
  TopicSelection,
} from '../../../protocol/gen/tidemark/v1/groups.ts'
import { OffsetPosition } from '../../../protocol/gen/tidemark/v1/log.ts'
import { toErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { validateGroupId } from '../../../protocol/naming/names.ts'
import { skipGap, stepBack, stepForward } from '../../../protocol/records/offset-gaps.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { checkCount, invalidRequest } from '../../limits/request-checks.ts'
import type { LogPosition } from '../../records/log-position.ts'
import { lookUpPositions } from '../../records/log-positions.ts'
import type { OffsetTarget } from '../../records/operations/logs.ts'
import { type CommittedOffsetsDeps, loadCommitted } from '../committed-offsets.ts'
import type { GroupState } from '../group-state.ts'
import type { LiveGroup } from '../live-group.ts'
import { resetOffsets as decideReset } from '../offsets.ts'
import { encodeTopicId, type PartitionKey, partitionKey, partitionOf, topicIdOf } from '../partition-keys.ts'
import { checkStable, hasPendingOffset } from '../pending-offsets.ts'
import { holdersOf } from '../readers.ts'
import { checkNotRouteGroup, checkRouteReset } from '../route-groups.ts'
import { filteredTopics, type TopicView } from '../topic-view.ts'
import { partitionsOf } from './group-lag.ts'
import { checkGroupLimit } from './group-limit.ts'
import { byTopicAndPartition, checkKnown, type GroupsDeps, PARTITIONS_PER_REQUEST_MAX, waitForPendingOffsets } from './groups.ts'

export type ResetOffsetsDeps = CommittedOffsetsDeps & GroupsDeps

const FETCH_OFFSETS_TIMEOUT_MS = 5000

const NO_RESULT = { topicId: encodeTopicId(), error: undefined, offset: 0, clamped: false, memberId: '' }

type ResetTarget = NonNullable<ResetOffsetsRequest['target']>

interface PartitionToReset {
  readonly topic: string
  readonly key: PartitionKey
  /** The new offset, if it is stated or copied from another group. Undefined if it must be derived from the log, null to delete it. */
  readonly explicit: number | null | undefined
}

/** A partition to reset, or the error result for one that cannot be reset. */
type Selected = PartitionToReset | ResetPartitionResult

/** Resets a group's committed offsets. Returns one result per partition, sorted by topic and partition. */
export async function resetOffsets(
  context: RequestContext,
  broker: ResetOffsetsDeps,
  request: ResetOffsetsRequest,
): Promise<ResetOffsetsResponse> {
  broker.checkServing()
  const { group, target } = request
  if (target === undefined) throw invalidRequest('a reset needs a target: an offset, a time, a shift or another group')
  if (target.$case === 'position' && target.value !== OffsetPosition.EARLIEST && target.value !== OffsetPosition.LATEST)
    throw invalidRequest('the position of a reset must be earliest or latest')
  context.access.check('read', 'group', group)
  validateGroupId(group)
  // Refresh the metadata first. With stale metadata, a reset of whole topics would skip their newest partitions.
  await broker.catchUp.requireSync()
  const shard = await broker.groups.shardOf(group)
  shard.checkActive()
  const selected = (await select(context, broker, request, shard.entities.get(group)?.state)).map((one) => {
    const denial = context.access.refusal('read', 'topic', one.topic)
    return denial === undefined ? one : errorResult(one.topic, 'key' in one ? partitionOf(one.key) : one.partition, denial)
  })
  const toReset = selected.filter((one): one is PartitionToReset => 'key' in one)
  if (toReset.some(({ explicit }) => explicit === null)) checkNotRouteGroup(broker.view.image, group)
  // Clients apply the result of a shift's dry run, so it must not start from an offset that a transaction is about to replace.
  const needsStableOffsets = !request.dryRun || target.$case === 'shift'
  const positions = await lookUpPositions(
    broker,
    toReset.map(({ topic, key }) => ({ topic, partition: partitionOf(key), target: lookupFor(target) })),
  )
  if (needsStableOffsets) await waitForTransactions(broker, shard.entities.get(group), toReset)
  return shard.change(group, (live) => {
    live.checkUnchanged(request.asOfVersion)
    const { state } = live
    if (state.epoch === 0) checkGroupLimit(broker, group)
    live.checkMayReset()
    if (!request.dryRun) checkRouteReset(broker.view.image, context.access, group)
    const owners = holdersOf(state, broker.groups.topics)
    const results = toReset.map((partitionInfo, index) =>
      resultOf(partitionInfo, positions[index] as LogPosition | TidemarkError, target, state, owners),
    )
    const offsets = new Map(
      toReset.flatMap(({ topic, key, explicit }, index) => {
        const result = results[index] as ResetPartitionResult
        // A route keeps its counters in the metadata.
        const metadata = broker.view.image.routes.has(group) ? (state.offsets.get(key)?.metadata ?? '') : ''
        return result.error !== undefined ? [] : [[key, { topic, offset: explicit === null ? null : result.offset, metadata }] as const]
      }),
    )
    if (request.dryRun && needsStableOffsets) checkStable(state, offsets)
    const now = { nowMs: broker.time.atMost(), topics: broker.groups.topics }
    const failed = selected.filter((one): one is ResetPartitionResult => !('key' in one))
    return {
      records: request.dryRun ? [] : decideReset(state, offsets, now),
      respond: () => ({ partitions: [...results, ...failed].sort(byTopicAndPartition) }),
    }
  })
}

/** Waits briefly until the partitions have no pending offsets. New transactions are held back, or a busy group would always have some. */
async function waitForTransactions(
  broker: GroupsDeps,
  live: LiveGroup | undefined,
  partitions: readonly PartitionToReset[],
): Promise<void> {
  if (live === undefined) return
  live.waitingResetCount++
  await waitForPendingOffsets(broker, live, ({ state }) => partitions.some(({ key }) => hasPendingOffset(state, key)))
  live.waitingResetCount--
}

async function select(
  context: RequestContext,
  broker: ResetOffsetsDeps,
  { group, topics: selection, target }: ResetOffsetsRequest,
  state: GroupState | undefined,
): Promise<Selected[]> {
  // Topics that the caller may neither read nor describe are treated as absent, so that the results reveal nothing about them.
  const { access } = context
  const topics = filteredTopics(
    broker.groups.topics,
    (topic) => access.allows('read', 'topic', topic) || access.allows('describe', 'topic', topic),
  )
  if (target?.$case === 'offsets' || target?.$case === 'previous') {
    const { partitions } = target.value
    checkCount('partitions', partitions.length, PARTITIONS_PER_REQUEST_MAX)
    const selected = partitions.map(({ topic, partition, offset }) => selectPartition(topics, topic, partition, offset ?? null))
    checkNoDuplicates(selected)
    return selected
  }
  const selected = selection.length > 0 ? selectNamed(topics, selection) : selectKnown(topics, state, group)
  checkNoDuplicates(selected)
  if (target?.$case !== 'fromGroup') return selected
  const offsets = await loadCommitted(context, broker, target.value, FETCH_OFFSETS_TIMEOUT_MS)
  return selected.map((one) => {
    if (!('key' in one)) return one
    const explicit = offsets.get(one.key)?.offset
    if (explicit !== undefined) return { ...one, explicit }
    const partition = partitionOf(one.key)
    const detail = `group ${target.value} has no committed offset for ${one.topic}-${partition}`
    return errorResult(one.topic, partition, new TidemarkError('OFFSET_OUT_OF_RANGE', detail))
  })
}

function selectNamed(topics: TopicView, selection: readonly TopicSelection[]): Selected[] {
  return selection.flatMap(({ topic, partitions }) => {
    const count = topics.byName(topic)?.partitionCount ?? 1
    const numbers = partitions.length > 0 ? partitions : Array.from({ length: count }, (_, number) => number)
    return numbers.map((partition) => selectPartition(topics, topic, partition, undefined))
  })
}

/**
 * Selects the partitions that the group owns or has offsets for, omitting deleted topics. Throws `GROUP_ID_NOT_FOUND` if the group does not
 * exist.
 */
function selectKnown(topics: TopicView, state: GroupState | undefined, group: string): Selected[] {
  checkKnown(state, group)
  return partitionsOf(state, topics).flatMap((key) => {
    const topic = topics.byId(topicIdOf(key))?.name
    return topic === undefined ? [] : [{ topic, key, explicit: undefined }]
  })
}

function selectPartition(topics: TopicView, topic: string, partition: number, explicit: PartitionToReset['explicit']): Selected {
  const known = topics.byName(topic)
  if (known === undefined)
    return errorResult(topic, partition, new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(topic)}`))
  if (partition < 0 || partition >= known.partitionCount)
    return errorResult(
      topic,
      partition,
      new TidemarkError('UNKNOWN_PARTITION', `topic ${topic} has no partition ${partition}: it has ${known.partitionCount} partitions`),
    )
  return { topic, key: partitionKey(known.topicId, partition), explicit }
}

function checkNoDuplicates(selected: readonly Selected[]): void {
  const keys = selected.flatMap((one) => ('key' in one ? [one.key] : []))
  if (new Set(keys).size < keys.length) throw new TidemarkError('INVALID_REQUEST', 'a partition appears twice in the request')
}

function lookupFor(target: ResetTarget): OffsetTarget {
  return target.$case === 'timestampMs' ? { kind: 'timestamp', timestampMs: target.value } : { kind: 'latest' }
}

function resultOf(
  { topic, key, explicit }: PartitionToReset,
  position: LogPosition | TidemarkError,
  target: ResetTarget,
  state: GroupState,
  owners: ReadonlyMap<PartitionKey, string>,
): ResetPartitionResult {
  const previousOffset = state.offsets.get(key)?.offset
  const result = {
    ...NO_RESULT,
    topic,
    topicId: encodeTopicId(topicIdOf(key)),
    partition: partitionOf(key),
    previousOffset,
    memberId: owners.get(key) ?? '',
  }
  if (explicit === null) return result
  if (TidemarkError.is(position)) return { ...result, error: toErrorDetail(position) }
  const unclamped = explicit ?? resolveTarget(target, position, previousOffset)
  const offset = Math.min(Math.max(unclamped, position.logStartOffset), position.highWatermark)
  const { gaps } = position
  return { ...result, offset, gaps, clamped: skipGap(gaps, offset) !== skipGap(gaps, unclamped) }
}

function resolveTarget(
  target: ResetTarget,
  { logStartOffset, stableOffset, found, gaps }: LogPosition,
  previous: number | undefined,
): number {
  switch (target.$case) {
    case 'position':
      return target.value === OffsetPosition.EARLIEST ? logStartOffset : stableOffset
    case 'timestampMs':
      return found?.offset ?? stableOffset
    case 'shift':
      return (target.value < 0 ? stepBack : stepForward)(gaps, previous ?? logStartOffset, Math.abs(target.value))
    default:
      throw new TidemarkError('INTERNAL', 'an explicit reset target has no offset')
  }
}

function errorResult(topic: string, partition: number, error: TidemarkError): ResetPartitionResult {
  return { ...NO_RESULT, topic, partition, error: toErrorDetail(error) }
}
