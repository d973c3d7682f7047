/** Committed offsets of groups: OffsetCommit, OffsetFetch and OffsetDelete. */
import { gapsOf } from '../../../../controller/metadata/archives.ts'
import { TidemarkError } from '../../../../protocol/errors.ts'
import type { CommittedOffset } from '../../../../protocol/gen/tidemark/v1/groups.ts'
import { fromErrorDetail } from '../../../../protocol/grpc/error-wire.ts'
import { type Gaps, skipGap } from '../../../../protocol/records/offset-gaps.ts'
import { commitOffsets, deleteOffsets, fetchOffsets, type UnresolvedCommit } from '../../../groups/operations/groups.ts'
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

type CommittedTopics = Message<typeof OFFSET_COMMIT.request>['topics']
type CommitResponse = Draft<typeof OFFSET_COMMIT.response>

export async function handleOffsetCommit(
  { broker, context }: KafkaCall,
  { groupId, generationIdOrMemberEpoch, memberId, groupInstanceId, topics }: Message<typeof OFFSET_COMMIT.request>,
): Promise<CommitResponse> {
  try {
    const partitions = commitsOf(topics)
    const results = await commitOffsets(context, broker, {
      group: groupId,
      memberId: memberId || undefined,
      instanceId: groupInstanceId ?? undefined,
      generation: generationIdOrMemberEpoch,
      partitions,
      mayGoBack: true,
    })
    return commitResponseOf(topics, (at) => (results[at]?.error === undefined ? KAFKA_CODE.none : groupCodeOf(results[at].error)))
  } catch (error) {
    return commitResponseOf(topics, () => groupCodeOf(error))
  }
}

/** Converts the offsets of an OffsetCommit or TxnOffsetCommit request. Throws if one is negative. */
export function commitsOf(topics: CommittedTopics): UnresolvedCommit[] {
  return topics.flatMap(({ name, partitions }) =>
    partitions.map(({ partitionIndex, committedOffset, committedLeaderEpoch, committedMetadata }) => {
      const offset = SENTINEL_OFFSETS.get(committedOffset) ?? committedOffset
      if (typeof offset === 'number' && offset < 0) throw new TidemarkError('INVALID_REQUEST', 'a committed offset must not be negative')
      return {
        topic: name,
        topicId: undefined,
        partition: partitionIndex,
        assignedEpoch: 0,
        offset,
        leaderEpoch: Math.max(-1, committedLeaderEpoch),
        metadata: committedMetadata ?? '',
      }
    }),
  )
}

/** Builds the response to either request. `codeAt` receives the position of a partition in the request. */
export function commitResponseOf(topics: CommittedTopics, codeAt: (at: number) => number): CommitResponse {
  let at = 0
  return {
    topics: topics.map(({ name, partitions }) => ({
      name,
      partitions: partitions.map(({ partitionIndex }) => ({ partitionIndex, errorCode: codeAt(at++) })),
    })),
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
  { groupId, topics, groups, requireStable }: Message<typeof OFFSET_FETCH.request>,
): Promise<Draft<typeof OFFSET_FETCH.response>> {
  if (call.version >= BATCHED_GROUPS_SINCE)
    return { groups: await Promise.all(groups.map((group) => fetchGroup(call, group, requireStable))) }
  const fetched = await fetchGroup(call, { groupId, topics, memberId: null, memberEpoch: -1 }, requireStable)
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

async function fetchGroup(
  { broker, context }: KafkaCall,
  { groupId, topics, memberId, memberEpoch }: RequestedGroup,
  requireStable: boolean,
): Promise<Fetched> {
  try {
    const requested = (topics ?? []).flatMap(({ name, partitionIndexes }) =>
      partitionIndexes.map((partition) => ({ topic: name, topicId: Buffer.alloc(0), partition, assignedEpoch: 0 })),
    )
    const { partitions } = await fetchOffsets(context, broker, {
      group: groupId,
      ...(memberEpoch >= 0 ? { memberId: memberId ?? '', memberEpoch } : { memberId: '' }),
      partitions: requested,
      requireStable,
    })
    // An empty topic list must return no offsets: in Kafka only null means all topics, but `fetchOffsets` returns all partitions for an
    // empty list.
    const results = topics !== null && requested.length === 0 ? [] : partitions
    const byTopic = Map.groupBy(results, ({ topic }) => topic)
    return {
      groupId,
      topics: [...byTopic].map(([name, found]) => ({
        name,
        partitions: found.map((one) => committedOf(one, gapsOf(broker.view.image.topics.get(name), one.partition))),
      })),
      errorCode: KAFKA_CODE.none,
    }
  } catch (error) {
    return { groupId, topics: [], errorCode: groupCodeOf(error) }
  }
}

/**
 * Converts one partition for the OffsetFetch response. A partition that does not exist is reported as having no committed offset, without
 * an error. An offset that a restore has skipped is reported as the end of its gap, because Kafka's tools subtract it to compute the lag.
 */
function committedOf(committed: CommittedOffset, gaps: Gaps): Fetched['topics'][number]['partitions'][number] {
  const { partition, error, metadata } = committed
  if (error !== undefined && error.code !== 'UNKNOWN_TOPIC' && error.code !== 'UNKNOWN_PARTITION')
    return { ...NO_OFFSET, partitionIndex: partition, errorCode: groupCodeOf(fromErrorDetail(error)) }
  if (committed.offset === undefined) return { ...NO_OFFSET, partitionIndex: partition }
  const offset = skipGap(gaps, committed.offset)
  const leaderEpoch = offset === committed.offset ? committed.leaderEpochPlusOne - 1 : NO_OFFSET.committedLeaderEpoch
  return { partitionIndex: partition, committedOffset: offset, committedLeaderEpoch: leaderEpoch, metadata, errorCode: KAFKA_CODE.none }
}

export async function handleOffsetDelete(
  { broker, context }: KafkaCall,
  { groupId, topics }: Message<typeof OFFSET_DELETE.request>,
): Promise<Draft<typeof OFFSET_DELETE.response>> {
  try {
    const selection = topics.flatMap(({ name, partitions }) =>
      partitions.length === 0 ? [] : [{ topic: name, partitions: partitions.map(({ partitionIndex }) => partitionIndex) }],
    )
    const { partitions: deleted } = await deleteOffsets(context, broker, { group: groupId, topics: selection })
    return {
      errorCode: KAFKA_CODE.none,
      topics: topics.map(({ name, partitions }) => ({
        name,
        partitions: partitions.map(({ partitionIndex }) => {
          const result = deleted.find(({ topic, partition }) => topic === name && (partition < 0 || partition === partitionIndex))
          return { partitionIndex, errorCode: result?.error === undefined ? KAFKA_CODE.none : groupCodeOf(fromErrorDetail(result.error)) }
        }),
      })),
    }
  } catch (error) {
    return { errorCode: groupCodeOf(error), topics: [] }
  }
}
