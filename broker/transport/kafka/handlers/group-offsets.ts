/** Committed offsets of groups: OffsetCommit, OffsetFetch and OffsetDelete. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import { commitOffsets, deleteOffsets, type FetchOffsetsResult, fetchOffsets } from '../../../groups/operations/groups.ts'
import type { KafkaCall } from '../call.ts'
import { KAFKA_CODE } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { OFFSET_COMMIT, OFFSET_DELETE, OFFSET_FETCH } from '../schemas/groups.ts'
import { groupCodeOf } from './groups.ts'

/** Negative offsets that mean the earliest and the latest offset, as in ListOffsets. kafkajs commits them to reset a group. */
const SENTINEL_OFFSETS: ReadonlyMap<number, 'earliest' | 'latest'> = new Map([
  [-2, 'earliest'],
  [-1, 'latest'],
])

export async function handleOffsetCommit(
  { broker, context }: KafkaCall,
  { groupId, generationIdOrMemberEpoch, memberId, groupInstanceId, topics }: Message<typeof OFFSET_COMMIT.request>,
): Promise<Draft<typeof OFFSET_COMMIT.response>> {
  const requested = topics.flatMap(({ name, partitions }) =>
    partitions.map(({ partitionIndex, committedOffset, committedLeaderEpoch, committedMetadata }) => ({
      topic: name,
      topicId: undefined,
      partition: partitionIndex,
      assignedEpoch: 0,
      offset: SENTINEL_OFFSETS.get(committedOffset) ?? committedOffset,
      leaderEpoch: Math.max(-1, committedLeaderEpoch),
      metadata: committedMetadata ?? '',
    })),
  )
  const codes = (await commit()).values()
  return {
    topics: topics.map(({ name, partitions }) => ({
      name,
      partitions: partitions.map(({ partitionIndex }) => ({ partitionIndex, errorCode: codes.next().value as number })),
    })),
  }

  async function commit(): Promise<number[]> {
    try {
      if (requested.some(({ offset }) => typeof offset === 'number' && offset < 0))
        throw new TidemarkError('INVALID_REQUEST', 'a committed offset must not be negative')
      await broker.lazyGroups.load()
      const results = await commitOffsets(context, broker, {
        group: groupId,
        memberId: memberId || undefined,
        instanceId: groupInstanceId ?? undefined,
        generation: generationIdOrMemberEpoch,
        partitions: requested,
        mayGoBack: true,
      })
      return results.map(({ error }) => (error === undefined ? KAFKA_CODE.none : groupCodeOf(error)))
    } catch (error) {
      return requested.map(() => groupCodeOf(error))
    }
  }
}

/** The first OffsetFetch version in which a request covers several groups. */
const BATCHED_GROUPS_SINCE = 8

/** The first OffsetFetch version with a top-level error code. Earlier versions report an error per partition. */
const TOP_LEVEL_ERROR_SINCE = 2

type RequestedGroup = Message<typeof OFFSET_FETCH.request>['groups'][number]
type Fetched = NonNullable<Draft<typeof OFFSET_FETCH.response>['groups']>[number]

export async function handleOffsetFetch(
  call: KafkaCall,
  { groupId, topics, groups }: Message<typeof OFFSET_FETCH.request>,
): Promise<Draft<typeof OFFSET_FETCH.response>> {
  if (call.version >= BATCHED_GROUPS_SINCE) return { groups: await Promise.all(groups.map((group) => fetchGroup(call, group))) }
  const fetched = await fetchGroup(call, { groupId, topics, memberId: null, memberEpoch: -1 })
  if (fetched.errorCode === KAFKA_CODE.none || call.version >= TOP_LEVEL_ERROR_SINCE) return fetched
  const { errorCode } = fetched
  return {
    topics: (topics ?? []).map(({ name, partitionIndexes }) => ({
      name,
      partitions: partitionIndexes.map((partitionIndex) => ({ ...NO_OFFSET, partitionIndex, errorCode })),
    })),
  }
}

const NO_OFFSET = { committedOffset: -1, committedLeaderEpoch: -1, metadata: '', errorCode: KAFKA_CODE.none } as const

async function fetchGroup({ broker, context }: KafkaCall, { groupId, topics, memberId, memberEpoch }: RequestedGroup): Promise<Fetched> {
  try {
    await broker.lazyGroups.load()
    const requested = (topics ?? []).flatMap(({ name, partitionIndexes }) =>
      partitionIndexes.map((partition) => ({ topic: name, topicId: undefined, partition, assignedEpoch: 0 })),
    )
    const { partitions } = await fetchOffsets(context, broker, {
      group: groupId,
      ...(memberEpoch >= 0 ? { memberId: memberId ?? '', memberEpoch } : { memberId: undefined }),
      partitions: requested,
    })
    // An empty topic list must return no offsets: in Kafka only null means all topics, but `fetchOffsets` returns all partitions for an
    // empty list.
    const results = topics !== null && requested.length === 0 ? [] : partitions
    const byTopic = Map.groupBy(results, ({ topic }) => topic)
    return {
      groupId,
      topics: [...byTopic].map(([name, found]) => ({ name, partitions: found.map(committedOf) })),
      errorCode: KAFKA_CODE.none,
    }
  } catch (error) {
    return { groupId, topics: [], errorCode: groupCodeOf(error) }
  }
}

/**
 * Converts one partition for the OffsetFetch response. A partition that does not exist is reported as having no committed offset, without
 * an error.
 */
function committedOf({ partition, committed, error }: FetchOffsetsResult): Fetched['topics'][number]['partitions'][number] {
  if (error !== undefined && error.code !== 'UNKNOWN_TOPIC' && error.code !== 'UNKNOWN_PARTITION')
    return { ...NO_OFFSET, partitionIndex: partition, errorCode: groupCodeOf(error) }
  if (committed === undefined) return { ...NO_OFFSET, partitionIndex: partition }
  const { offset, leaderEpoch, metadata } = committed
  return { partitionIndex: partition, committedOffset: offset, committedLeaderEpoch: leaderEpoch, metadata, errorCode: KAFKA_CODE.none }
}

export async function handleOffsetDelete(
  { broker, context }: KafkaCall,
  { groupId, topics }: Message<typeof OFFSET_DELETE.request>,
): Promise<Draft<typeof OFFSET_DELETE.response>> {
  try {
    await broker.lazyGroups.load()
    const selection = topics.flatMap(({ name, partitions }) =>
      partitions.length === 0 ? [] : [{ topic: name, partitions: partitions.map(({ partitionIndex }) => partitionIndex) }],
    )
    const deleted = await deleteOffsets(context, broker, { group: groupId, topics: selection })
    return {
      errorCode: KAFKA_CODE.none,
      topics: topics.map(({ name, partitions }) => ({
        name,
        partitions: partitions.map(({ partitionIndex }) => {
          const result = deleted.find(({ topic, partition = partitionIndex }) => topic === name && partition === partitionIndex)
          return { partitionIndex, errorCode: result?.error === undefined ? KAFKA_CODE.none : groupCodeOf(result.error) }
        }),
      })),
    }
  } catch (error) {
    return { errorCode: groupCodeOf(error), topics: [] }
  }
}
