/** Translates a mirror's requests about records and groups to the Kafka protocol. */
import type { TopicPartition } from '../../../../protocol/naming/ids.ts'
import type { FetchLimits, GroupOffset, SourceBroker, SourceFetch, SourceOffset, SourcePartition } from '../../../mirrors/source.ts'
import { NO_ID } from '../schema.ts'
import { DESCRIBE_LOG_DIRS } from '../schemas/admin.ts'
import { FETCH, LIST_OFFSETS, OFFSET_FOR_LEADER_EPOCH } from '../schemas/data.ts'
import { LIST_GROUPS, OFFSET_FETCH } from '../schemas/groups.ts'
import { DESCRIBE_SHARE_GROUP_OFFSETS } from '../schemas/share.ts'
import { checkCode, errorNameOf, type SourceConnection } from './connection.ts'

const [FETCHED_TOPIC] = FETCH.response.responses

/** Unlike tidemark, Kafka can send null instead of empty records. */
const SOURCE_FETCH = {
  ...FETCH,
  response: { ...FETCH.response, responses: [{ ...FETCHED_TOPIC, partitions: [{ ...FETCHED_TOPIC.partitions[0], records: 'records?' }] }] },
} as const

const CONSUMER = -1
/** The timestamps that ListOffsets takes for positions. `local` is the first offset that is not only in tiered storage. */
const TIMESTAMPS = { end: -1, stable: -1, start: -2, local: -4 } as const
const LOCAL_START_SINCE = 8
const PARTITION_BYTES_MAX = 4 * 1024 * 1024
const PARTITIONS_PER_PACING_MS = 10
const PACING_MAX_MS = 400
const GROUP_ABSENT = ['NOT_COORDINATOR', 'COORDINATOR_NOT_AVAILABLE', 'GROUP_ID_NOT_FOUND']
const NO_RECORDS = Buffer.alloc(0)
const OMITTED = { error: 'no result', offset: -1, startOffset: -1, endOffset: -1, records: NO_RECORDS }

export class KafkaBroker implements SourceBroker {
  readonly #connection: SourceConnection

  constructor(connection: SourceConnection) {
    this.#connection = connection
  }

  offsets(partitions: readonly SourcePartition[], which: 'start' | 'stable' | 'end'): Promise<SourceOffset[]> {
    return this.#listOffsets(partitions, which)
  }

  async #listOffsets(
    partitions: readonly (TopicPartition & { readonly epoch?: number })[],
    which: keyof typeof TIMESTAMPS,
  ): Promise<SourceOffset[]> {
    const timestamp = TIMESTAMPS[which]
    const { topics } = await this.#connection.call(LIST_OFFSETS, [4, LOCAL_START_SINCE], {
      replicaId: CONSUMER,
      isolationLevel: which === 'stable' ? 1 : 0,
      timeoutMs: 0,
      topics: byTopic(partitions, ({ partition, epoch }) => ({ partitionIndex: partition, currentLeaderEpoch: epoch, timestamp })),
    })
    const results = topics.flatMap(({ name: topic, partitions: found }) =>
      found.map(({ partitionIndex: partition, errorCode, offset }) => ({
        topic,
        partition,
        offset,
        error: errorNameOf(errorCode) ?? (offset < 0 ? 'no offset' : undefined),
      })),
    )
    return inOrder(partitions, results)
  }

  async epochEnds(partitions: readonly (SourcePartition & { readonly earlierEpoch: number })[]): Promise<SourceOffset[]> {
    const { topics } = await this.#connection.call(OFFSET_FOR_LEADER_EPOCH, [3, 4], {
      replicaId: CONSUMER,
      topics: byTopic(partitions, ({ partition, epoch, earlierEpoch }) => ({
        partition,
        currentLeaderEpoch: epoch,
        leaderEpoch: earlierEpoch,
      })),
    })
    const results = topics.flatMap(({ topic, partitions: found }) =>
      found.map(({ partition, errorCode, endOffset }) => ({ topic, partition, error: errorNameOf(errorCode), offset: endOffset })),
    )
    return inOrder(partitions, results)
  }

  async fetch(partitions: readonly (SourcePartition & { readonly offset: number })[], limits: FetchLimits): Promise<SourceFetch> {
    const names = new Map(partitions.map(({ topicId, topic }) => [topicId, topic]))
    const partitionMaxBytes = Math.min(limits.maxBytes, PARTITION_BYTES_MAX)
    // Version 13 identifies topics by id.
    const { errorCode, responses, throttleTimeMs } = await this.#connection.call(SOURCE_FETCH, [11, names.has('') ? 12 : 13], {
      ...limits,
      minBytes: 1,
      isolationLevel: limits.isReadCommitted ? 1 : 0,
      sessionId: 0,
      // The broker fills the response in request order, which grouping by topic would change.
      topics: partitions.map(({ topic, topicId, partition, epoch, offset }) => ({
        topic,
        topicId: topicId || NO_ID,
        partitions: [{ partition, currentLeaderEpoch: epoch, fetchOffset: offset, partitionMaxBytes }],
      })),
      forgottenTopicsData: [],
      rackId: '',
    })
    checkCode(errorCode, 'fetch')
    const results = responses.flatMap(({ topic, topicId, partitions: found }) =>
      found.map((one) => ({
        topic: names.get(topicId) ?? topic,
        partition: one.partitionIndex,
        error: errorNameOf(one.errorCode),
        startOffset: one.logStartOffset,
        endOffset: one.highWatermark,
        stableOffset: one.lastStableOffset,
        records: one.records ?? NO_RECORDS,
        ...(one.abortedTransactions && { aborted: one.abortedTransactions }),
      })),
    )
    const bytes = results.reduce((sum, { records }) => sum + records.length, 0)
    const throttleMs = Math.max(throttleTimeMs, bytes > 0 && bytes < limits.maxBytes / 8 ? pacingMs(partitions.length) : 0)
    // Kafka responds without partitions while it throttles a client.
    return { throttleMs, partitions: results.length === 0 && throttleTimeMs > 0 ? [] : inOrder(partitions, results) }
  }

  /** A broker reports the size of its own files, so that of a partition with records only in tiered storage is unknown. */
  async sizes(partitions: readonly TopicPartition[]): Promise<(number | undefined)[]> {
    const { results } = await this.#connection.call(DESCRIBE_LOG_DIRS, [1, 4], {
      topics: byTopic(partitions, ({ partition }) => partition),
    })
    const sizes = results
      .flatMap(({ topics }) => topics)
      .flatMap(({ name, partitions: found }) =>
        found.map((one) => ({ topic: name, partition: one.partitionIndex, bytes: one.partitionSize })),
      )
    const locals = this.#connection.supports(LIST_OFFSETS, LOCAL_START_SINCE) ? await this.#listOffsets(partitions, 'local') : []
    const [starts, ends] = [await this.#listOffsets(partitions, 'start'), await this.#listOffsets(partitions, 'end')]
    // Redpanda lists tiered storage as another directory. The largest size is the last one, which `inOrder` keeps.
    return inOrder(
      partitions,
      sizes.toSorted((a, b) => a.bytes - b.bytes),
    ).map((one, at) => {
      const [start = -1, local = -1, end = -1] = [starts, locals, ends].map((offsets) => offsets[at]?.offset)
      // An older broker does not report the local start offset, but its files are empty once all records are tiered.
      return !('bytes' in one) || local > start || (one.bytes <= 0 && end > start) ? undefined : Math.max(0, one.bytes)
    })
  }

  async groups(): ReturnType<SourceBroker['groups']> {
    const { errorCode, groups } = await this.#connection.call(LIST_GROUPS, [2, 4], {})
    checkCode(errorCode, 'list the groups')
    return groups.map(({ groupId, protocolType }) => ({ group: groupId, protocol: protocolType }))
  }

  async groupOffsets(group: string, requireStable: boolean): Promise<GroupOffset[]> {
    const { errorCode, topics } = await this.#connection.call(OFFSET_FETCH, [5, 7], { groupId: group, topics: null, requireStable })
    checkCode(errorCode, `read the offsets of group ${group}`)
    return topics.flatMap(({ name, partitions }) =>
      partitions.map((one) => ({
        topic: name,
        partition: one.partitionIndex,
        offset: one.committedOffset,
        metadata: one.metadata ?? '',
        error: errorNameOf(one.errorCode),
      })),
    )
  }

  async queueOffsets(group: string): Promise<(SourceOffset & TopicPartition)[]> {
    const { groups } = await this.#connection.call(DESCRIBE_SHARE_GROUP_OFFSETS, [0, 1], { groups: [{ groupId: group, topics: null }] })
    return groups.flatMap(({ errorCode, topics }) => {
      checkCode(errorCode, `read the offsets of share group ${group}`)
      return topics.flatMap(({ topicName: topic, partitions }) =>
        partitions.map((one) => ({ topic, partition: one.partitionIndex, offset: one.startOffset, error: errorNameOf(one.errorCode) })),
      )
    })
  }

  async isGroupDenied(group: string): Promise<boolean> {
    const { errorCode } = await this.#connection.call(OFFSET_FETCH, [5, 7], { groupId: group, topics: null, requireStable: false })
    const error = errorNameOf(errorCode) ?? ''
    if (error === 'GROUP_AUTHORIZATION_FAILED') return true
    if (!GROUP_ABSENT.includes(error)) checkCode(errorCode, `read the offsets of group ${group}`)
    return false
  }

  close(): void {
    this.#connection.close()
  }
}

/**
 * The pause after a small response. Each fetch lists all partitions, so without it one busy partition among thousands would keep a core of
 * both clusters busy.
 */
function pacingMs(partitionCount: number): number {
  return Math.min(PACING_MAX_MS, Math.floor(partitionCount / PARTITIONS_PER_PACING_MS))
}

/** Some requests call the topic's field `name`, and others `topic`. */
function byTopic<Entry extends TopicPartition, Wire>(entries: readonly Entry[], encode: (entry: Entry) => Wire) {
  return [...Map.groupBy(entries, ({ topic }) => topic)].map(([topic, ofTopic]) => ({
    topic,
    name: topic,
    partitions: ofTopic.map(encode),
  }))
}

function inOrder<Result extends TopicPartition>(
  requested: readonly TopicPartition[],
  results: readonly Result[],
): (Result | typeof OMITTED)[] {
  const byKey = new Map(results.map((result) => [`${result.partition} ${result.topic}`, result]))
  return requested.map(({ topic, partition }) => byKey.get(`${partition} ${topic}`) ?? OMITTED)
}
